"""Plain records: the broker decompresses batches in threads, and limits the response by the decompressed size."""

from collections.abc import Iterator
from itertools import chain
from typing import NamedTuple

from ottla.cluster.listeners.grpc.errors import to_proto
from ottla.cluster.services.fetch import Fetched, FetchPosition
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.errors import ErrorCode, OttlaError
from ottla.records.batch import HEADER_BYTES, BatchHeader, iter_headers
from ottla.records.compression import Compression, codec, decompress
from ottla.records.errors import InvalidRecordError
from ottla.records.record import Record, decode_records
from ottla.v1 import log_pb2 as pb

RECORDS_MAX = 20_000
"""Maximum number of records in one response: more would block the event loop, however small they are."""
MAX_BYTES_PER_STEP = 8 << 10
"""Uncompressed batches up to this size are decoded on the event loop, which takes less time than using a thread."""
REMEMBERED_BYTES = 32 << 20
"""Maximum total size of the cached remainders of partially sent batches."""
RECORD_OVERHEAD = 36
HEADER_OVERHEAD = 16
"""Maximum number of bytes that protobuf adds to a record and to a header."""


class RecordExceedsFetchLimitError(OttlaError):
    """A single record is larger than the client's limit."""

    code = ErrorCode.RECORD_LIST_TOO_LARGE


class ResponseBudget(NamedTuple):
    """The free space of a response. alone: whether a single record may exceed it. record_bytes: the maximum size of
    such a record.
    """

    size: int
    alone: bool
    record_bytes: int


class _BatchRemainder(NamedTuple):
    """The rest of a decompressed batch: `first`, if present, and then `records`. size: its memory in bytes."""

    header: BatchHeader
    first: tuple[Record, ...]
    records: Iterator[Record]
    size: int


class PlainRecords:
    """Decodes record batches for responses, and caches the rest of a partially sent batch so that the next response
    does not decompress it again.
    """

    def __init__(self) -> None:
        self._rests: dict[tuple[str, int, int], _BatchRemainder] = {}
        self.remembered_bytes = 0

    async def fill(
        self, message: pb.PartitionFetched, asked: FetchPosition, result: Fetched, room: ResponseBudget
    ) -> int:
        """Add the records to the message, beginning at the position `asked`, and set `next_offset`. Returns their size.

        If the first batch is unreadable, the message has an error. Raises RecordExceedsFetchLimitError.
        """
        unpacking = _Unpacking(message, asked, result, room, self._take_rest(asked))
        if _is_small(result.batches):
            unpacking.run_job()
        else:
            await run_in_cpu_thread(unpacking.run_job)
        if unpacking.rest is not None:
            key = (asked.topic, asked.partition, message.next_offset)
            self._remember(key, unpacking.rest)
        return unpacking.size

    def _take_rest(self, asked: FetchPosition) -> _BatchRemainder | None:
        rest = self._rests.pop((asked.topic, asked.partition, asked.offset), None)
        if rest is not None:
            self.remembered_bytes -= rest.size
        return rest

    def _remember(self, key: tuple[str, int, int], rest: _BatchRemainder) -> None:
        if rest.size > REMEMBERED_BYTES:
            return
        self._take_rest(FetchPosition(*key, -1, 0))
        self._rests[key] = rest
        self.remembered_bytes += rest.size
        while self.remembered_bytes > REMEMBERED_BYTES:
            self.remembered_bytes -= self._rests.pop(next(iter(self._rests))).size


class _Unpacking:
    """Decodes one partition's records for one response. It may run in a thread, since nothing else uses
    the message until it ends.
    """

    def __init__(
        self,
        message: pb.PartitionFetched,
        asked: FetchPosition,
        result: Fetched,
        room: ResponseBudget,
        rest: _BatchRemainder | None,
    ) -> None:
        self._message = message
        self._asked = asked
        self._result = result
        self._room = room
        self._before = rest
        self.rest: _BatchRemainder | None = None
        self.size = 0

    def run_job(self) -> None:
        """Add records until the response is full or there are no more."""
        message, batches = self._message, self._result.batches
        message.next_offset = self._asked.offset
        for position, header in iter_headers(batches):
            if header.last_offset < self._asked.offset:
                continue
            try:
                whole = header.is_control or self._add(header, batches[position:])
            except RecordExceedsFetchLimitError:
                raise
            except OttlaError as error:
                if not message.records:
                    self._report_bad_batch(error, header)
                return
            if not whole:
                return
            message.next_offset = header.next_offset
        message.next_offset = self._result.next_offset

    def _add(self, header: BatchHeader, data: memoryview) -> bool:
        """Add a batch's records. Returns whether all of them fitted."""
        found = self._opened(header, data)
        for record in chain(found.first, found.records):
            if record.offset < self._asked.offset:
                continue
            size = _weight(record)
            if self.size + size > self._room.size or len(self._message.records) >= RECORDS_MAX:
                if self._message.records or not self._room.alone:
                    self.rest = found._replace(first=(record,))
                    return False
                if size > self._room.record_bytes:
                    raise self._too_large(record, size)
            self.size += size
            put(self._message.records.add(), record)
            self._message.next_offset = record.offset + 1
        return True

    def _opened(self, header: BatchHeader, data: memoryview) -> _BatchRemainder:
        before, self._before = self._before, None
        if before is not None and before.header == header:
            return before
        packed = data[HEADER_BYTES : header.size]
        unpacked = decompress(codec(header.compression), packed)
        return _BatchRemainder(header, (), decode_records(header, unpacked), len(unpacked))

    def _report_bad_batch(self, error: OttlaError, header: BatchHeader) -> None:
        asked = self._asked
        self._message.next_offset = header.next_offset
        refusal = InvalidRecordError(
            f"{asked.topic}-{asked.partition} cannot be read from offset {asked.offset} to {header.last_offset}: "
            f"{error}; continue at next_offset"
        )
        self._message.error.CopyFrom(to_proto(refusal))

    def _too_large(self, record: Record, size: int) -> RecordExceedsFetchLimitError:
        return RecordExceedsFetchLimitError(
            f"the record at offset {record.offset} of {self._asked.topic}-{self._asked.partition} has {size} bytes; "
            f"the client accepts {self._room.record_bytes}: set max_bytes to {size} or more, and let its gRPC channel "
            f"receive messages of {size + 1024} bytes (grpc.max_receive_message_length, MaxCallRecvMsgSize, "
            f"maxInboundMessageSize)"
        )


def _is_small(batches: memoryview) -> bool:
    return len(batches) <= MAX_BYTES_PER_STEP and all(
        header.compression == Compression.NONE for _, header in iter_headers(batches)
    )


def _weight(record: Record) -> int:
    size = RECORD_OVERHEAD + len(record.key or b"") + len(record.value or b"")
    for key, value in record.headers:
        # A character has at most four bytes.
        size += HEADER_OVERHEAD + (len(key) if key.isascii() else 4 * len(key)) + len(value or b"")
    return size


def put(message: pb.Record, record: Record, *, text: bool = False) -> None:
    """Write a record into a response. text: keys and values as strings, if they are valid UTF-8.

    Empty ones stay bytes, because only those fields tell empty from null.
    """
    message.offset = record.offset
    message.timestamp_ms = record.timestamp_ms
    if record.key is not None:
        if text and (as_text := _text(record.key)):
            message.key_text = as_text
        else:
            message.key = record.key
    if record.value is not None:
        if text and (as_text := _text(record.value)):
            message.value_text = as_text
        else:
            message.value = record.value
    for key, value in record.headers:
        message.headers.add(key=key, value=value)


def _text(data: bytes) -> str | None:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return None
