"""The interfaces that a dispatcher uses: topics, a group that commits offsets, and a clock."""

import asyncio
from collections.abc import Awaitable, Sequence
from typing import NamedTuple, Protocol

from ottla.errors import ErrorCode, OttlaError
from ottla.records.record import Header, Record


class RecordGoneError(OttlaError):
    """The record at an offset was deleted."""

    code = ErrorCode.OFFSET_OUT_OF_RANGE


class FencedError(OttlaError):
    """Another member has claimed the partition."""

    code = ErrorCode.FENCED_INSTANCE_ID


_RECORD_ERRORS = {
    ErrorCode.MESSAGE_TOO_LARGE,
    ErrorCode.RECORD_LIST_TOO_LARGE,
    ErrorCode.INVALID_RECORD,
    ErrorCode.INVALID_TIMESTAMP,
    ErrorCode.POLICY_VIOLATION,
}


def refuses_record(error: OttlaError) -> bool:
    """Return whether the cluster refuses this record, while it may accept others."""
    return error.code in _RECORD_ERRORS


class NewRecord(NamedTuple):
    """A record to append. timestamp_ms: None for now."""

    key: bytes | None
    value: bytes | None
    headers: Sequence[Header]
    timestamp_ms: int | None = None
    topic_id: str = ""
    """The append fails if the topic has another id; "" for any."""


class LogReader(Protocol):
    """Reads a partition continuously."""

    async def read(self) -> Sequence[Record]:
        """Wait for the next records and return them."""
        ...

    def close(self) -> None:
        """Stop reading."""
        ...


class Logs(Protocol):
    """Access to topics. An append is complete when all in-sync replicas have the record."""

    async def send(self, topic: str, partition: int, record: NewRecord) -> Awaitable[int]:
        """Begin to append a record; a partition's records have the order of the calls. The awaitable returns the
        offset.
        """
        ...

    async def read(self, topic: str, partition: int, offset: int, max_bytes: int = 1 << 20) -> Sequence[Record]:
        """Read from an offset on, at least one record; none at the end. Raises RecordGoneError."""
        ...

    async def topic_id(self, topic: str) -> str:
        """Return a topic's id. Raises an error with the code UNKNOWN_TOPIC_OR_PARTITION if there is no such topic."""
        ...

    async def start(self, topic: str, partition: int) -> int:
        """Return the log start offset."""
        ...

    async def end(self, topic: str, partition: int) -> int:
        """Return the log end offset."""
        ...

    def follow(self, topic: str, partition: int, start: int | None = None) -> LogReader:
        """Read a partition from an offset on, or from its first record. Only one reader per partition is allowed
        here.
        """
        ...

    async def delete_before(self, topic: str, partition: int, offset: int) -> None:
        """Delete the records before an offset."""
        ...


class OffsetCommits(Protocol):
    """Commits a group's offsets in the partition of a dispatcher."""

    async def commit(self, position: tuple[int, str]) -> bool:
        """Commit an offset and its metadata. Returns False if it was refused, because another member owns the partition
        by now.
        """
        ...


class DueClock(Protocol):
    """The clock for due times. It is the wall clock, since a later owner of the partition uses the same times."""

    def now_ms(self) -> int:
        """Return milliseconds since the epoch."""
        ...

    async def wait(self, event: asyncio.Event, until_ms: int) -> None:
        """Wait until the event is set or the time has come."""
        ...
