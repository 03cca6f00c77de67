"""Invariants of consumer groups."""

from collections import Counter
from collections.abc import Sequence
from typing import Protocol

from ottla.cluster.groups.classic.group import ClassicGroupState
from ottla.cluster.groups.offsets import CommittedOffsets
from ottla.cluster.node.broker import Broker


class OffsetInvariant(Protocol):
    """A client's guarantee about the offsets that it commits."""

    def check_offsets(self, offsets: CommittedOffsets, brokers: Sequence[Broker]) -> None:
        """Check the offsets of one coordinator. brokers: all that run. Raises AssertionError."""
        ...


def check_groups(broker: Broker) -> None:
    """Check that no partition belongs to two members of a KIP-848 group. Raises AssertionError."""
    for shard in broker.coordinators.all_shards():
        for name, group in shard.machine.groups.consumer.groups.items():
            owners = Counter(each for one in group.committed.members.values() for each in one.has)
            twice = sorted(each for each, count in owners.items() if count > 1)
            assert not twice, f"two members of group {name} on node {broker.node_id} own {twice[0]}"


class ClassicGroupInvariant:
    """Checks that each generation of a classic group has one assignment, also on a later coordinator."""

    def __init__(self) -> None:
        self._assignments: dict[tuple[str, int, str | None], list[bytes]] = {}

    def check_generations(self, broker: Broker) -> None:
        """Compare the stable groups of a node with everything seen so far. Raises AssertionError."""
        for shard in broker.coordinators.all_shards():
            for name, group in shard.machine.groups.classic.items():
                if group.state is ClassicGroupState.STABLE:
                    found = sorted(each.assignment for each in group.members.values())
                    # A group that was deleted starts again with the first generation, and with another leader.
                    before = self._assignments.setdefault((name, group.generation, group.leader_id), found)
                    assert found == before, (
                        f"generation {group.generation} of group {name} has two assignments on node {broker.node_id}"
                    )
