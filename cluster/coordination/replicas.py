"""The interface between coordinators and the replicas of their broker."""

from collections.abc import Mapping
from typing import Protocol

from ottla.cluster.replication.partition import Partition, TopicIdPartition


class Replicas(Protocol):
    """Holds the partitions of a broker and flushes what is appended to them."""

    @property
    def partitions(self) -> Mapping[TopicIdPartition, Partition]:
        """Return all partitions on this broker, whichever node leads them."""
        ...

    def request_flush(self, partition: Partition) -> None:
        """Flush appended records with the next group commit."""
        ...


class ServablePartitions(Protocol):
    """Finds the partitions that this broker may currently serve."""

    @property
    def has_lease(self) -> bool:
        """Whether this broker may serve any partition now."""
        ...

    def serve(self, topic: str, index: int, /) -> Partition:
        """Return a partition of this broker. Raises OttlaError."""
        ...
