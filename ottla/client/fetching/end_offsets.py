"""Tells when a consumer has read what its partitions had at one moment.

Transaction markers and aborted records have offsets, too, so the last record may lie far before the end. Only the
consumer's position shows that it has passed them.
"""

from collections.abc import Iterable, Mapping
from typing import Protocol, Self

from ottla.client.offsets import OffsetAndTime, OffsetSpec
from ottla.client.records import OffsetAndMetadata, TopicPartition

END_POLL_S = 0.05
"""A poll that reaches the end over markers or aborted records returns only after this time."""


class Reader(Protocol):
    """What this module needs of `Consumer`."""

    @property
    def subscription(self) -> list[str]: ...

    @property
    def assignment(self) -> list[TopicPartition]: ...

    @property
    def paused(self) -> list[TopicPartition]: ...

    def position(self, partition: TopicPartition) -> int | None:
        """Return the offset of the next record."""

    async def partitions_of(self, topic: str) -> list[TopicPartition]:
        """Return all partitions of a topic."""

    async def offsets(self, queries: Mapping[tuple[str, int], OffsetSpec | int]) -> dict[TopicPartition, OffsetAndTime]:
        """Look up offsets at the leaders."""

    async def committed(self, partitions: list[TopicPartition]) -> dict[TopicPartition, OffsetAndMetadata | None]:
        """Return the group's offsets."""


class EndOffsets:
    """The ends that a consumer, or its group, has not reached yet."""

    def __init__(self, consumer: Reader, ends: dict[TopicPartition, int]) -> None:
        self._consumer = consumer
        self._ends = ends

    @classmethod
    async def of(cls, consumer: Reader) -> Self:
        """Look up the ends of the assigned partitions, or of all subscribed topics. Raises ClientError."""
        partitions = [partition for topic in consumer.subscription for partition in await consumer.partitions_of(topic)]
        starts = await offsets_of(consumer, partitions or consumer.assignment, OffsetSpec.EARLIEST)
        ends = await offsets_of(consumer, starts, OffsetSpec.LATEST)
        return cls(consumer, {partition: end for partition, end in ends.items() if end > starts[partition]})

    async def are_reached(self) -> bool:
        """Return whether nothing is left. A partition of another member counts when the group has committed its end."""
        consumer, assigned = self._consumer, set(self._consumer.assignment)
        for partition in assigned.intersection(self._ends):
            if (consumer.position(partition) or 0) >= self._ends[partition]:
                del self._ends[partition]
        if not assigned.difference(consumer.paused).isdisjoint(self._ends):
            return False
        others = self._ends.keys() - assigned
        if not others or not consumer.subscription:
            return True
        committed = await consumer.committed(sorted(others))
        return all(at is not None and at.offset >= self._ends[partition] for partition, at in committed.items())


async def offsets_of(
    consumer: Reader, partitions: Iterable[TopicPartition], spec: OffsetSpec | int
) -> dict[TopicPartition, int]:
    """Look up the same kind of offset in several partitions. Raises ClientError."""
    return {partition: at.offset for partition, at in (await consumer.offsets(dict.fromkeys(partitions, spec))).items()}
