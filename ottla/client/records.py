"""The types that consumers return and accept, and the checks of a new record's parts."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from ottla.records.record import Header
from ottla.retries.core.dead_letter_records import RecordOrigin
from ottla.retries.core.message_id import message_id

BYTES = (bytes, bytearray, memoryview)
HEADER_OVERHEAD = 10
"""The maximum overhead of a header in bytes."""


class TopicPartition(NamedTuple):
    """A partition of a topic."""

    topic: str
    partition: int


class ConsumerRecord(NamedTuple):
    """A record. value None is a tombstone. topic_id: changes when the topic is recreated, "" if unknown."""

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: tuple[Header, ...]
    topic_id: str = ""

    @property
    def id(self) -> str:
        """The message's permanent id, like `ottla.Message.id`."""
        position = RecordOrigin(self.topic, self.partition, self.offset, self.timestamp_ms, "", self.topic_id)
        return message_id(position, self.headers)


class OffsetAndMetadata(NamedTuple):
    """A committed offset, that of the next record to read. leader_epoch -1: unknown. commit_timestamp_ms -1: not
    reported.
    """

    offset: int
    metadata: str = ""
    leader_epoch: int = -1
    commit_timestamp_ms: int = -1


Positions = Mapping[tuple[str, int], int | OffsetAndMetadata] | Mapping[TopicPartition, int | OffsetAndMetadata]
"""Offsets to commit by partition. Type checkers need one key type per mapping, so there are two."""


def no_bytes(what: str, found: object) -> TypeError:
    """Return the error for a part of a record that is not bytes."""
    hint = "; use encode() to convert a str" if isinstance(found, str) else ""
    return TypeError(f"the {what} {found!r:.60} is {type(found).__name__}, not bytes or None{hint}")


def checked_headers_size(headers: Sequence[Header]) -> int:
    """Return the maximum size of headers in bytes. Raises TypeError unless each is a str with bytes or None."""
    if hasattr(headers, "__next__"):
        raise TypeError("the headers are an iterator, which can be read only once: pass list(headers)")
    size = 0
    for each in headers:
        if not (isinstance(each, tuple | list) and len(each) == 2 and isinstance(each[0], str)):
            raise TypeError(f"the header {each!r:.60} is not a pair of a name (str) and a value (bytes or None)")
        if not (each[1] is None or isinstance(each[1], BYTES)):
            raise no_bytes(f"value of the header {each[0]}:", each[1])
        size += len(each[0]) + len(each[1] or b"") + HEADER_OVERHEAD
    return size
