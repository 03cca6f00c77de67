"""Invariants of consumer groups."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Protocol

from ottla.cluster.coordination.batches import stored_records
from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.groups.classic.group import ClassicGroupState
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.offset_loader import OffsetLoader, is_offset_key
from ottla.cluster.groups.offsets import CommittedOffsets
from ottla.cluster.node.broker import Broker
from ottla.errors import OttlaError
from ottla.records.stream import end_offset
from ottla.records.transactions import Marker
from ottla.storage.disk_reads import BLOCKING


class OffsetInvariant(Protocol):
    """A client's guarantee about the offsets that it commits."""

    def check_offsets(self, offsets: CommittedOffsets, brokers: Sequence[Broker]) -> None:
        """Check the offsets of one coordinator against all running brokers. Raises AssertionError."""
        ...


def check_groups(broker: Broker) -> None:
    """Check that no partition belongs to two members of a KIP-848 group. Raises AssertionError."""
    for shard in broker.coordinators.all_shards():
        for name, group in shard.machine.groups.consumer.groups.items():
            owners = Counter(partition for member in group.committed.members.values() for partition in member.owned)
            twice = sorted(partition for partition, count in owners.items() if count > 1)
            assert not twice, f"two members of group {name} on node {broker.node_id} own {twice[0]}"


class ClassicGroupInvariant:
    """Checks that each generation of a classic group has one assignment, also on a later coordinator."""

    def __init__(self) -> None:
        self._assignments: dict[tuple[str, int, str | None], list[bytes]] = {}

    def check_generations(self, broker: Broker) -> None:
        """Compare the stable groups of a node with everything seen so far. Raises AssertionError."""
        for shard in broker.coordinators.all_shards():
            for name, group in shard.machine.groups.classic.groups.items():
                if group.state is ClassicGroupState.STABLE:
                    assignments = sorted(member.assignment for member in group.members.values())
                    # A group that was deleted starts again with the first generation, and with another leader.
                    before = self._assignments.setdefault((name, group.generation, group.leader_id), assignments)
                    assert assignments == before, (
                        f"generation {group.generation} of group {name} has two assignments on node {broker.node_id}"
                    )


class OffsetReplayInvariant:
    """Compares the offsets of each coordinator with a replay of the committed records of its log."""

    def __init__(self) -> None:
        # The offsets that result from the records before a position.
        self._replayed: dict[CoordinatorShard[Coordinator], tuple[CommittedOffsets, OffsetLoader, int]] = {}

    def replay_problems(self, broker: Broker) -> Iterator[str]:
        """Yield the groups whose offsets differ."""
        for shard in broker.coordinators.all_shards():
            try:
                offsets, expected = shard.require_loaded().offsets, self._replay(shard)
            except OttlaError:
                # The coordinator is loading, or its log cannot be read.
                continue
            for group in sorted({*offsets.groups(), *expected.groups()}):
                if offsets.of(group) != expected.of(group):
                    yield (
                        f"group {group} on node {broker.node_id} has the offsets {offsets.of(group)}, but its log has "
                        f"{expected.of(group)} (A3)"
                    )

    def _replay(self, shard: CoordinatorShard[Coordinator]) -> CommittedOffsets:
        log, committed = shard.partition.log, shard.partition.high_watermark
        offsets, loader, position = self._replayed.get(shard) or (
            CommittedOffsets(),
            OffsetLoader(),
            log.local_start_offset,
        )
        while position < committed and len(
            batches := log.read(position, 1 << 20, end_offset=committed, reads=BLOCKING)
        ):
            for producer_id, record in stored_records(batches):
                if isinstance(record, Marker):
                    loader.load_marker(record)
                elif producer_id >= 0 and record.key and record.value:
                    loader.load_pending(producer_id, record.key, record.value)
                elif record.key is not None and is_offset_key(record.key):
                    loader.load_record(record.key, record.value)
            position = end_offset(batches)
        list(loader.replay(offsets))
        self._replayed[shard] = offsets, loader, position
        return offsets
