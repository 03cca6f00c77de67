"""Invariants of consumer groups."""

from collections import Counter
from collections.abc import Sequence
from typing import Protocol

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
