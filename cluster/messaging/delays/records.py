"""Records of `__delayed_records`: a request's records for one partition, until they are appended there. Pure."""

from typing import NamedTuple, Self
from uuid import UUID

import msgspec

from ottla.common import formats
from ottla.errors import ErrorCode, OttlaError
from ottla.records.batch import HEADER_BYTES, compression_and_count
from ottla.records.buffer import Buffer


class DelayTarget(NamedTuple):
    """The partition to which records will be appended. One coordinator stores all records for it."""

    topic: str
    partition: int

    def __str__(self) -> str:
        """Return the key that identifies the coordinator of its delays."""
        return f"{self.topic}/{self.partition}"


class DelayKey(NamedTuple):
    """Identifies a stored batch."""

    target: DelayTarget
    request: int
    """The producer id in the batch (storage/producers/request_ids)."""

    def __str__(self) -> str:
        """Return the key in the log."""
        return f"{self.target}/{self.request:016x}"

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse the result of `str`."""
        topic, partition, request = text.rsplit("/", 2)
        return cls(DelayTarget(topic, int(partition)), int(request, 16))


class DelayValue(msgspec.Struct, frozen=True, array_like=True):
    """A delayed batch as it is stored in the log."""

    due_ms: int
    topic_id: UUID
    partitions: int
    """The topic's number of partitions when keys were assigned to them, or 0 if the client chose this one."""
    batch: bytes
    version: int = 1


class _DelayHeader(msgspec.Struct, frozen=True, array_like=True):
    """A `DelayValue`, decoded without copying its batch. `due_ms` and `version` keep their places in all versions."""

    due_ms: int
    topic_id: msgspec.Raw
    partitions: msgspec.Raw
    batch: msgspec.Raw
    version: int = 1


class _DelayBatch(msgspec.Struct, frozen=True, array_like=True):
    """A `DelayValue` with a view of its batch."""

    due_ms: int
    topic_id: msgspec.Raw
    partitions: msgspec.Raw
    batch: memoryview


class DelayRecord(NamedTuple):
    """One record of the log."""

    name: str
    value: DelayValue | None
    """None once the batch was appended to its topic, or never will be."""
    stands_alone: bool = True

    def encoded(self) -> tuple[bytes, bytes | None]:
        """Return the key and value for the log."""
        encoded = None if self.value is None else msgspec.msgpack.encode(self.value)
        return self.name.encode(), encoded


class UnreadableDelayError(OttlaError):
    """A record of `__delayed_records` is damaged."""

    code = ErrorCode.CORRUPT_MESSAGE


def due_ms_of(value: bytes) -> int:
    """Return the due time. Raises UnreadableDelayError, UnknownFormatError."""
    try:
        header = _due_decoder.decode(value)
    except msgspec.MsgspecError as error:
        raise UnreadableDelayError(f"a record of __delayed_records is malformed: {error}") from error
    formats.DELAYED_RECORD.check(header.version, "a record of __delayed_records")
    return header.due_ms


def records_in(value: bytes) -> int:
    """Return the number of records in a value that `due_ms_of` has accepted; 0 if its batch is malformed."""
    try:
        return count_records(_batch_decoder.decode(value).batch)
    except msgspec.MsgspecError:
        return 0


def count_records(batch: Buffer) -> int:
    """Return the number of records in a batch; 0 if it is malformed, which its delivery reports."""
    return compression_and_count(batch)[1] if len(batch) >= HEADER_BYTES else 0


def decode(value: bytes) -> DelayValue:
    """Decode a value. Raises UnreadableDelayError."""
    try:
        return _decoder.decode(value)
    except msgspec.MsgspecError as error:
        raise UnreadableDelayError(f"a record of __delayed_records is malformed: {error}") from error


_due_decoder = msgspec.msgpack.Decoder(_DelayHeader)
_decoder = msgspec.msgpack.Decoder(DelayValue)
_batch_decoder = msgspec.msgpack.Decoder(_DelayBatch)
