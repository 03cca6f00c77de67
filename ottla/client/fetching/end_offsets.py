"""Tells when a consumer has read what its partitions had at one moment.

Transaction markers and aborted records have offsets, too, so the last record may lie far before the end. Only the
consumer's position shows that it has passed them. The ends lie behind open transactions; see `open_transactions`.
"""

import logging
import math
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Protocol, Self

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import ClientError, NoBrokerError
from ottla.client.offsets import IsolationLevel, OffsetAndTime, OffsetSpec, find_offsets
from ottla.client.open_transactions import OpenTransactions
from ottla.client.records import OffsetAndMetadata, TopicPartition

log = logging.getLogger("ottla")

END_POLL_S = 0.05
"""A poll that reaches the end over markers or aborted records returns only after this time."""


class Reader(Protocol):
    """What this module needs of `Consumer`."""

    @property
    def view(self) -> ClusterView: ...

    @property
    def isolation_level(self) -> IsolationLevel: ...

    @property
    def subscription(self) -> list[str]: ...

    @property
    def assignment(self) -> list[TopicPartition]: ...

    @property
    def paused(self) -> list[TopicPartition]: ...

    def position(self, partition: TopicPartition) -> int | None:
        """Return the offset of the next record."""

    def position_in_topic(self, partition: TopicPartition, topic_id: str) -> int:
        """Return the offset of the next record, or -1 if it is unknown or belongs to another topic."""

    def check_has_source(self) -> None:
        """Raise ClientError if there is neither a subscription nor an assignment."""

    async def partitions_of(self, topic: str) -> list[TopicPartition]:
        """Return all partitions of a topic."""

    async def offsets(self, queries: Mapping[tuple[str, int], OffsetSpec | int]) -> dict[TopicPartition, OffsetAndTime]:
        """Look up offsets at the leaders."""

    async def committed(self, partitions: list[TopicPartition]) -> dict[TopicPartition, OffsetAndMetadata | None]:
        """Return the group's offsets."""


class EndOffsets:
    """The ends that a consumer, or its group, has not reached yet."""

    def __init__(
        self, consumer: Reader, ends: dict[TopicPartition, int], transactions: OpenTransactions | None = None
    ) -> None:
        self._consumer = consumer
        self._ends = ends
        self._transactions = transactions
        self._topic_ids = {topic: consumer.view.topic_id(topic) for topic, _ in ends}

    @classmethod
    async def of(cls, consumer: Reader, on_wait: Callable[[str], None] = log.warning) -> Self:
        """Look up the ends of the assigned partitions, or of all subscribed topics. Raises ClientError.

        Args:
            on_wait: Is told of a wait for an open transaction.
        """
        consumer.check_has_source()
        partitions = [partition for topic in consumer.subscription for partition in await consumer.partitions_of(topic)]
        if not partitions and (partitions := consumer.assignment):
            # The topics may have been created again since the last fetch.
            await consumer.view.refresh(sorted({topic for topic, _ in partitions}))
        starts = await offsets_of(consumer, partitions, OffsetSpec.EARLIEST)
        ends = {each: end for each, end in (await log_ends(consumer.view, partitions)).items() if end > starts[each]}
        if consumer.isolation_level == "read_uncommitted":
            return cls(consumer, ends)
        return cls(consumer, ends, await OpenTransactions.before(consumer.view, ends, on_wait))

    async def are_reached(self) -> bool:
        """Return whether nothing is left. A partition of another member counts when the group has committed its end.

        Raises ClientError if an end cannot be reached.
        """
        self._check_topics()
        consumer, assigned = self._consumer, set(self._consumer.assignment)
        for partition in assigned.intersection(self._ends):
            if consumer.position_in_topic(partition, self._topic_ids[partition.topic]) >= self._ends[partition]:
                del self._ends[partition]
        if own := assigned.difference(consumer.paused).intersection(self._ends):
            await self._check_transactions((each, consumer.position(each) or 0) for each in own)
            return False
        others = self._ends.keys() - assigned
        if not others or not consumer.subscription:
            return True
        committed = {each: at.offset if at else 0 for each, at in (await consumer.committed(sorted(others))).items()}
        if behind := [(each, offset) for each, offset in committed.items() if offset < self._ends[each]]:
            await self._check_transactions(behind)
            # Without a fetch, nothing else would notice a deleted topic.
            with suppress(NoBrokerError):
                await consumer.view.refresh_if_changed()
        return not behind

    async def _check_transactions(self, positions: Iterable[tuple[TopicPartition, int]]) -> None:
        """Report and limit the wait, once there is nothing else to read."""
        transactions = self._transactions
        if transactions and all(offset >= transactions.first_offsets.get(each, math.inf) for each, offset in positions):
            await transactions.check()

    def _check_topics(self) -> None:
        for topic, topic_id in self._topic_ids.items():
            if self._consumer.view.topic_id(topic) != topic_id and any(each.topic == topic for each in self._ends):
                raise ClientError(f"{topic} was deleted before it was read to its end")


async def log_ends(view: ClusterView, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
    """Look up the high watermarks, which lie behind open transactions. Raises ClientError."""
    ends = await find_offsets(view, dict.fromkeys(partitions, OffsetSpec.LATEST))
    return {TopicPartition(*partition): end.offset for partition, end in ends.items()}


async def offsets_of(
    consumer: Reader, partitions: Iterable[TopicPartition], spec: OffsetSpec | int
) -> dict[TopicPartition, int]:
    """Look up the same kind of offset in several partitions. Raises ClientError."""
    return {partition: at.offset for partition, at in (await consumer.offsets(dict.fromkeys(partitions, spec))).items()}
