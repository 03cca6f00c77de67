"""The types that consumers return and accept, and the checks of a new record's parts."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from ottla.records.record import Header
from ottla.retries.core.dead_letter_records import RecordOrigin
from ottla.retries.core.forwarded_headers import without_forwarded
from ottla.retries.core.message_id import message_id

BUFFERS = (bytearray, memoryview)
"""Bytes that the program can change after it has sent them."""
BYTES = (bytes, *BUFFERS)
HEADER_OVERHEAD = 10
"""The maximum overhead of a header in bytes."""


class TopicPartition(NamedTuple):
    """A partition of a topic."""

    topic: str
    partition: int


class ConsumerRecord(NamedTuple):
    """A record that a consumer has read."""

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    """None is a tombstone."""
    headers: tuple[Header, ...]
    topic_id: str = ""
    """It changes when the topic is recreated; "" if unknown."""

    @property
    def id(self) -> str:
        """The message's permanent id, like `ottla.Message.id`."""
        position = RecordOrigin(self.topic, self.partition, self.offset, self.timestamp_ms, "", self.topic_id)
        return message_id(position, self.headers)


class OffsetAndMetadata(NamedTuple):
    """A committed position of a group."""

    offset: int
    """The offset of the next record to read."""
    metadata: str = ""
    leader_epoch: int = -1
    """It is -1 if unknown."""
    commit_timestamp_ms: int = -1
    """It is -1 if not reported."""
    complete_count: int = 0
    """In a share group, `offset` is the start offset, and this many records after it are never delivered again."""


Positions = Mapping[tuple[str, int], int | OffsetAndMetadata] | Mapping[TopicPartition, int | OffsetAndMetadata]
"""Offsets to commit by partition. Type checkers need one key type per mapping, so there are two."""


def no_bytes(what: str, value: object) -> TypeError:
    """Return the error for a part of a record that is not bytes."""
    hint = "; use encode() to convert a str" if isinstance(value, str) else ""
    return TypeError(f"the {what} {value!r:.60} is {type(value).__name__}, not bytes or None{hint}")


def checked_headers_size(headers: Sequence[Header]) -> int:
    """Return the maximum size of headers in bytes. Raises TypeError unless each is a str with bytes or None."""
    if hasattr(headers, "__next__"):
        raise TypeError("the headers are an iterator, which can be read only once: pass list(headers)")
    size = 0
    for header in headers:
        if not (isinstance(header, tuple | list) and len(header) == 2 and isinstance(header[0], str)):
            raise TypeError(f"the header {header!r:.60} is not a pair of a name (str) and a value (bytes or None)")
        if not (header[1] is None or isinstance(header[1], BYTES)):
            raise no_bytes(f"value of the header {header[0]}:", header[1])
        size += len(header[0]) + len(header[1] or b"") + HEADER_OVERHEAD
    return size


def copied_parts(
    key: bytes | None, value: bytes | None, headers: Sequence[Header], keep_ottla_headers: bool
) -> tuple[bytes | None, bytes | None, Sequence[Header]]:
    """Return the parts of a record as they are now, because a batch is encoded later. Raises TypeError for headers."""
    if headers:
        checked_headers_size(headers)
        if not keep_ottla_headers:
            headers = without_forwarded(headers)
    return (
        key if type(key) is bytes else _copied(key),
        value if type(value) is bytes else _copied(value),
        [(name, data if type(data) is bytes else _copied(data)) for name, data in headers] if headers else (),
    )


def _copied(data: Any) -> Any:
    return bytes(data) if isinstance(data, BUFFERS) else data
