"""The interface to a client library for the topics of an app. All methods raise ClientError."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

from ottla.client.records import ConsumerRecord, TopicPartition

Acknowledgement = Callable[[], Awaitable[tuple[int, int]]]
"""Waits until a record is acknowledged, and returns its partition and offset."""


class AppProducer(Protocol):
    """Sends idempotently, and chooses the partition by the key as Java's producer does."""

    async def send_record(
        self, topic: str, key: bytes, value: bytes, headers: Sequence[tuple[str, bytes]]
    ) -> Acknowledgement:
        """Queue a record behind the earlier ones."""
        ...


class AppReader(Protocol):
    """Reads with read_committed, and joins no group."""

    async def high_watermarks(self, partitions: Sequence[TopicPartition]) -> dict[TopicPartition, int]:
        """Return the ends of partitions, which lie behind their open transactions."""
        ...

    def assign(self, offsets: dict[TopicPartition, int]) -> None:
        """Read these partitions from these offsets."""
        ...

    async def poll_records(self) -> list[ConsumerRecord]:
        """Return the next records, or none after a while."""
        ...

    def position(self, partition: TopicPartition) -> int:
        """Return the offset behind all that the polls have returned or skipped, or a negative number before that."""
        ...

    async def groups(self) -> list[str]:
        """Return the names of the cluster's groups."""
        ...

    async def members(self, group: str) -> set[str]:
        """Return the member ids of a group."""
        ...

    async def committed(self, group: str, partitions: Sequence[TopicPartition]) -> dict[int, int]:
        """Return the offsets of a group, for those partitions of one topic that have one."""
        ...
