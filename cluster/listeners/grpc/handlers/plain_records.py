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
CACHE_BYTES_MAX = 32 << 20
"""Maximum total size of the cached remainders of partially sent batches."""
RECORD_OVERHEAD = 36
HEADER_OVERHEAD = 16
"""Maximum number of bytes that protobuf adds to a record and to a header."""


class RecordExceedsFetchLimitError(OttlaError):
    """A single record is larger than the client's limit."""

    code = ErrorCode.RECORD_LIST_TOO_LARGE


class ResponseBudget(NamedTuple):
    """The free space of a response."""

    size: int
    alone: bool
    """Whether a single record may exceed `size`, because the response is still empty."""
    record_bytes: int
    """The maximum size of such a record."""


class _BatchRemainder(NamedTuple):
    """The unsent rest of a decompressed batch: `first`, if present, and then `records`."""

    header: BatchHeader
    first: tuple[Record, ...]
    records: Iterator[Record]
    size: int
    """The memory of the decompressed batch, in bytes."""


class PlainRecords:
    """Decodes record batches for responses, and caches the rest of a partially sent batch so that the next response
    does not decompress it again.
    """

    def __init__(self) -> None:
        self._remainders: dict[tuple[str, int, int], _BatchRemainder] = {}
        self.cached_bytes = 0

    async def fill(
        self, message: pb.PartitionFetched, position: FetchPosition, result: Fetched, budget: ResponseBudget
    ) -> int:
        """Add the records from `position` on to the message, set its `next_offset`, and return their size.

        If the first batch is unreadable, the message has an error. Raises RecordExceedsFetchLimitError.
        """
        unpacking = _Unpacking(message, position, result, budget, self._take_remainder(position))
        if _is_small(result.batches):
            unpacking.run_job()
        else:
            await run_in_cpu_thread(unpacking.run_job)
        if unpacking.rest is not None:
            key = (position.topic, position.partition, message.next_offset)
            self._cache(key, unpacking.rest)
        return unpacking.size

    def _take_remainder(self, position: FetchPosition) -> _BatchRemainder | None:
        rest = self._remainders.pop((position.topic, position.partition, position.offset), None)
        if rest is not None:
            self.cached_bytes -= rest.size
        return rest

    def _cache(self, key: tuple[str, int, int], rest: _BatchRemainder) -> None:
        if rest.size > CACHE_BYTES_MAX:
            return
        self._take_remainder(FetchPosition(*key, -1, 0))
        self._remainders[key] = rest
        self.cached_bytes += rest.size
        while self.cached_bytes > CACHE_BYTES_MAX:
            self.cached_bytes -= self._remainders.pop(next(iter(self._remainders))).size


class _Unpacking:
    """Decodes one partition's records for one response. It may run in a thread, since nothing else uses
    the message until it ends.
    """

    def __init__(
        self,
        message: pb.PartitionFetched,
        position: FetchPosition,
        result: Fetched,
        budget: ResponseBudget,
        rest: _BatchRemainder | None,
    ) -> None:
        self._message = message
        self._position = position
        self._result = result
        self._budget = budget
        self._previous_remainder = rest
        self.rest: _BatchRemainder | None = None
        self.size = 0

    def run_job(self) -> None:
        """Add records until the response is full or there are no more."""
        message, batches = self._message, self._result.batches
        message.next_offset = self._position.offset
        for position, header in iter_headers(batches):
            if header.last_offset < self._position.offset:
                continue
            try:
                is_complete = header.is_control or self._add(header, batches[position:])
            except RecordExceedsFetchLimitError:
                raise
            except OttlaError as error:
                if not message.records:
                    self._report_bad_batch(error, header)
                return
            if not is_complete:
                return
            message.next_offset = header.next_offset
        message.next_offset = self._result.next_offset

    def _add(self, header: BatchHeader, data: memoryview) -> bool:
        """Add a batch's records. Returns whether all of them fitted."""
        batch = self._open_batch(header, data)
        for record in chain(batch.first, batch.records):
            if record.offset < self._position.offset:
                continue
            size = encoded_size(record)
            if self.size + size > self._budget.size or len(self._message.records) >= RECORDS_MAX:
                if self._message.records or not self._budget.alone:
                    self.rest = batch._replace(first=(record,))
                    return False
                if size > self._budget.record_bytes:
                    raise self._too_large(record, size)
            self.size += size
            put(self._message.records.add(), record)
            self._message.next_offset = record.offset + 1
        return True

    def _open_batch(self, header: BatchHeader, data: memoryview) -> _BatchRemainder:
        before, self._previous_remainder = self._previous_remainder, None
        if before is not None and before.header == header:
            return before
        packed = data[HEADER_BYTES : header.size]
        unpacked = decompress(codec(header.compression), packed)
        return _BatchRemainder(header, (), decode_records(header, unpacked), len(unpacked))

    def _report_bad_batch(self, error: OttlaError, header: BatchHeader) -> None:
        start = self._position
        self._message.next_offset = header.next_offset
        refusal = InvalidRecordError(
            f"{start.topic}-{start.partition} cannot be read from offset {start.offset} to {header.last_offset}: "
            f"{error}; continue at next_offset"
        )
        self._message.error.CopyFrom(to_proto(refusal))

    def _too_large(self, record: Record, size: int) -> RecordExceedsFetchLimitError:
        topic, partition = self._position.topic, self._position.partition
        return RecordExceedsFetchLimitError(
            f"the record at offset {record.offset} of {topic}-{partition} has {size} bytes; "
            f"the client accepts {self._budget.record_bytes}: set max_bytes to {size} or more, and let its gRPC "
            f"channel receive messages of {size + 1024} bytes (grpc.max_receive_message_length, "
            f"MaxCallRecvMsgSize, maxInboundMessageSize)"
        )


def _is_small(batches: memoryview) -> bool:
    return len(batches) <= MAX_BYTES_PER_STEP and all(
        header.compression == Compression.NONE for _, header in iter_headers(batches)
    )


def encoded_size(record: Record, *, text: bool = False) -> int:
    """Return an upper bound for the bytes that a record takes in a response."""
    size = RECORD_OVERHEAD + len(record.key or b"") + len(record.value or b"")
    for key, value in record.headers:
        # A character has at most four bytes.
        size += HEADER_OVERHEAD + (len(key) if key.isascii() else 4 * len(key)) + len(value or b"")
        if text:
            size += HEADER_OVERHEAD + len(value or b"")
    return size


def put(message: pb.Record, record: Record, *, text: bool = False) -> None:
    """Write a record into a response. With `text`, keys and values become strings if they are valid UTF-8.

    Empty ones stay bytes, and headers keep their bytes beside the text, as `log.proto` promises.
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
        message.headers.add(key=key, value=value, value_text=_text(value) if text and value is not None else None)


def _text(data: bytes) -> str | None:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return None
