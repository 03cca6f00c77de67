"""Chooses partitions for records without a key, in equal shares (KIP-794)."""

import random
from typing import Protocol

from ottla.client.cluster_view import TopicView

SHARE_BYTES = 16 << 10


class Queues(Protocol):
    """The batches that wait to be sent."""

    def waiting(self, topic: str, partition: int) -> int:
        """Return the number of waiting batches of a partition."""


class _Share:
    """The bytes that the current partition has received."""

    __slots__ = ("partition", "size")

    def __init__(self, partition: int) -> None:
        self.partition = partition
        self.size = 0


class StickyPartitioner:
    """Sends records without a key to one partition until it has received its share, then to another random one. A
    partition with more waiting batches is chosen less often (KIP-794).

    A share is a full batch, or SHARE_BYTES if records arrive too slowly to fill one.
    """

    def __init__(self, queues: Queues, rng: random.Random) -> None:
        self._queues = queues
        self._rng = rng
        self._shares: dict[str, _Share] = {}

    def partition(self, topic: str, view: TopicView) -> int:
        """Return the partition for the next record, if possible one with a leader."""
        share = self._shares.get(topic)
        if share is None or self._is_over(topic, share, view):
            share = self._shares[topic] = _Share(self._choice(topic, view.available))
        return share.partition

    def took(self, topic: str, size: int, *, full: bool) -> None:
        """Count a record for the current partition, and whether it filled a batch."""
        if full:
            self._shares.pop(topic, None)
        else:
            self._shares[topic].size += size

    def _is_over(self, topic: str, share: _Share, view: TopicView) -> bool:
        if share.partition >= len(view.leaders) or view.leaders[share.partition].node_id < 0:
            return True
        # A switch in the middle of a batch would only create a second small batch.
        return share.size >= SHARE_BYTES and not self._queues.waiting(topic, share.partition)

    def _choice(self, topic: str, available: list[int]) -> int:
        loads = [self._queues.waiting(topic, partition) for partition in available]
        most = max(loads)
        return self._rng.choices(available, [most + 1 - load for load in loads])[0]
