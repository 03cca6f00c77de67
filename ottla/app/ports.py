"""Interfaces between an app and a cluster: group membership and topics. Tests use an in-memory implementation."""

import asyncio
from collections.abc import Awaitable, Iterable, Mapping, Sequence
from re import Pattern
from typing import Protocol

from ottla.app.large_values import LargeValues
from ottla.client.delayed.due import DeliveryTime
from ottla.client.group_controls import MemberControls
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.records.record import Record
from ottla.retries.ports import DueClock, Logs, NewRecord


class ConsumerPort(Protocol):
    """A member of a consumer group: the methods of `ottla.Consumer` that an app uses."""

    @property
    def member_id(self) -> str:
        """The member id that the coordinator has assigned."""
        ...

    @property
    def is_connected(self) -> bool:
        """Whether the coordinator has confirmed the membership within the session timeout."""
        ...

    @property
    def controls(self) -> MemberControls:
        """The pause and the purges of the group. It is the same object until they change."""
        ...

    async def subscribe(self, topics: Sequence[str] | Pattern[str], *, listener: object | None = None) -> None:
        """Subscribe to topics."""
        ...

    async def unsubscribe(self) -> None:
        """Leave the group."""
        ...

    async def stop(self, *, commit: bool) -> None:
        """Close the consumer."""
        ...

    async def poll_partitions(
        self, timeout_s: float, max_records: int
    ) -> Sequence[tuple[TopicPartition, Sequence[Record]]]:
        """Return the next records of some partitions. A partition may occur several times."""
        ...

    async def commit(self, offsets: Mapping[TopicPartition, OffsetAndMetadata]) -> None:
        """Commit offsets."""
        ...

    async def committed(
        self, partitions: Iterable[tuple[str, int]]
    ) -> Mapping[TopicPartition, OffsetAndMetadata | None]:
        """Return the committed offsets."""
        ...

    def position(self, where: tuple[str, int]) -> int | None:
        """Return the offset at which the next poll continues, or None while it is not known."""
        ...

    def seek(self, where: tuple[str, int], offset: int) -> None:
        """Continue at another offset."""
        ...

    def pause(self, where: tuple[str, int]) -> None:
        """Return no records of a partition until `resume`."""
        ...

    def resume(self, where: tuple[str, int]) -> None:
        """Return records of the partition again."""
        ...


class AppClock(DueClock, Protocol):
    """The clock of an app."""

    async def wait_for_run(self, event: asyncio.Event, until_ms: int) -> None:
        """Do the same as `wait`, for the next run of a scheduled function. `TestApp.settle` does not wait for it,
        because there is always a next one.
        """
        ...


class ClusterPort(Protocol):
    """Topics, groups and a clock. Call `open` first and `close` last."""

    @property
    def logs(self) -> Logs:
        """The partitions, for appending and reading."""
        ...

    @property
    def clock(self) -> AppClock:
        """The clock for retries and schedules."""
        ...

    @property
    def large_values(self) -> LargeValues:
        """Resolves claim checks."""
        ...

    async def open(self) -> None:
        """Connect. Raises an error if the cluster cannot be reached; it may then be called again."""
        ...

    async def close(self) -> None:
        """Deliver pending records, and disconnect."""
        ...

    async def join(self, group: str, topics: Sequence[str] | Pattern[str]) -> ConsumerPort:
        """Create a member of a group, which has not subscribed yet.

        Raises AppError if another program uses the group for other topics.

        Args:
            topics: The topics that it will subscribe to.
        """
        ...

    async def publish(
        self, topic: str, record: NewRecord, partition: int | None = None, due: DeliveryTime | None = None
    ) -> Awaitable[object]:
        """Queue a record, for the partition of its key unless one is given.

        The result completes when all in-sync replicas have the record.

        Args:
            due: When consumers get it, None for at once.
        """
        ...

    async def make_topic(self, name: str, like: str | None) -> None:
        """Create a topic without retention limits unless it exists. Raises AppError if an existing topic is unsuitable.

        Args:
            like: A topic whose partition count and maximum record size it copies; None: one partition.
        """
        ...

    async def topic_id(self, topic: str) -> str:
        """Return the topic's id, which changes when the topic is recreated."""
        ...

    async def ends(self, partitions: Sequence[TopicPartition]) -> Mapping[TopicPartition, int]:
        """Return the offsets after the last records."""
        ...

    async def start_position(self, topic_partition: TopicPartition) -> int:
        """Return the start position for a group without a committed offset."""
        ...
