"""Validation of a producer's batches by the leader, which also corrects their headers.

Decoding every record would cost more than everything else that a broker does. So only the header and the sizes are
checked; records are decoded only if the topic's settings require it or the header is implausible.
"""

from ottla.records.batch import (
    COMPRESSION_MASK,
    CONTROL_BIT,
    DELETE_HORIZON_BIT,
    HEADER_BYTES,
    LOG_APPEND_TIME_BIT,
    NO_TIMESTAMP,
    BatchHeader,
    iter_validated,
    set_timestamps,
)
from ottla.records.buffer import Buffer
from ottla.records.compression import (
    MAGIC_BYTES,
    MAX_DECOMPRESSED_BYTES,
    Compression,
    codec,
    decompress,
    may_exceed_limit,
)
from ottla.records.errors import CorruptBatchError, InvalidRecordError
from ottla.records.record import RECORD_BYTES_MIN, keyed_records, read_varint
from ottla.storage.errors import BatchTooLargeError, InvalidTimestampError
from ottla.storage.log_config import ABOVE_MAXIMUM_REMEDY, INT64_MAX, MAX_MESSAGE_BYTES, LogConfig

_BROKER_ONLY_BITS = LOG_APPEND_TIME_BIT | DELETE_HORIZON_BIT
DECODED_RECORDS_MAX = 50_000
"""The maximum number of records decoded per append, which takes a tenth of a second in a thread. A megabyte of usual
records has fewer, but a few hundred crafted bytes can contain a million.
"""
RATIO_LIMIT, RATIO_FREE_BYTES = 1000, 8 << 20
"""They limit how many records a compressed batch may claim to have, because each takes an offset."""
BATCHES_MAX = 2000
"""The maximum number of batches per append: they get their offsets in one step, which blocks the event loop."""


class DecodingRules:
    """Decides which batches must be decoded, by the settings of the log."""

    def __init__(self, config: LogConfig, now_ms: int) -> None:
        self._uses_log_append_time = config.message_timestamp_type == "LogAppendTime"
        limit = config.message_timestamp_after_max_ms
        self._latest = now_ms + limit if limit >= 0 and not self._uses_log_append_time else INT64_MAX
        self._earliest = now_ms - config.message_timestamp_before_max_ms
        self._decodes_all = config.records_check_enable or config.compacts or _refuses_old_timestamps(config)

    def must_decode(self, header: BatchHeader) -> bool:
        """Return whether a batch must be decoded, because of the settings or an implausible header."""
        return bool(
            self._decodes_all
            or header.attributes & _BROKER_ONLY_BITS
            or not (
                self._uses_log_append_time
                or self._earliest <= header.base_timestamp <= header.max_timestamp <= self._latest
            )
        )


def validated(data: bytearray, config: LogConfig, now_ms: int) -> list[tuple[int, BatchHeader]]:
    """Return (position, header) of every batch in `data`, each valid for this log; wrong headers are corrected in
    place.

    Raises CorruptBatchError, InvalidRecordError, BatchTooLargeError, InvalidTimestampError,
    UnsupportedCompressionError.
    """
    decoding_rules = DecodingRules(config, now_ms)
    batches = list(iter_validated(data))
    if not 0 < len(batches) <= BATCHES_MAX:
        raise InvalidRecordError(f"{len(batches)} record batches for one partition: send 1 to {BATCHES_MAX} at a time")
    decoded_records = 0
    for index, (position, header) in enumerate(batches):
        _check_header(header, config)
        _check_beginning(data, position + HEADER_BYTES, header)
        if decoding_rules.must_decode(header):
            decoded_records += header.records_count
            if decoded_records > DECODED_RECORDS_MAX:
                raise InvalidRecordError(
                    f"{decoded_records} records in batches that the leader must decode because of this topic's "
                    f"settings: send at most {DECODED_RECORDS_MAX} at a time"
                )
            batches[index] = position, _validate_records(data, position, header, config, now_ms)
        elif may_be_too_large(data, position, header):
            try:
                decompress(Compression(header.compression), data[position + HEADER_BYTES : position + header.size])
            except CorruptBatchError as error:
                raise undecodable(error) from error
    return batches


def may_be_too_large(data: Buffer, position: int, header: BatchHeader) -> bool:
    """Return whether only decompressing a batch can show that readers will be able to."""
    kind = header.attributes & COMPRESSION_MASK
    return bool(kind) and may_exceed_limit(kind, memoryview(data)[position + HEADER_BYTES : position + header.size])


def undecodable(error: CorruptBatchError) -> InvalidRecordError:
    """Return the error for records that cannot be decoded. The CRC is right, so the producer sent them like this, and a
    retry would not help.
    """
    return InvalidRecordError(f"the records of the batch cannot be read: {error}")


def _check_header(header: BatchHeader, config: LogConfig) -> None:
    """Check the header on its own."""
    if (size := header.size) > config.max_message_bytes:
        remedy = ABOVE_MAXIMUM_REMEDY if size > MAX_MESSAGE_BYTES else "send smaller batches, or raise it"
        raise BatchTooLargeError(
            f"record batch of {header.size} bytes exceeds max.message.bytes={config.max_message_bytes}: {remedy}"
        )
    attributes, count = header.attributes, header.records_count
    if attributes & CONTROL_BIT:
        raise InvalidRecordError("control records are written by brokers only")
    if count != header.last_offset_delta + 1 or not count:
        raise InvalidRecordError(f"record batch with {count} records and last offset delta {header.last_offset_delta}")
    room = size - HEADER_BYTES
    if attributes & COMPRESSION_MASK:
        codec(header.compression)
        room = min(MAX_DECOMPRESSED_BYTES, max(RATIO_FREE_BYTES, RATIO_LIMIT * room)) if room else 0
    if count * RECORD_BYTES_MIN > room:
        raise InvalidRecordError(
            f"record batch of {header.size} bytes claims to have {count} records: it is too small for them"
        )


def _check_beginning(data: bytearray, begin: int, header: BatchHeader) -> None:
    """Check the first bytes after the header, which is cheap: the codec's magic bytes, or the first record's length."""
    kind, room = header.attributes & COMPRESSION_MASK, header.size - HEADER_BYTES
    if kind:
        if not data.startswith(MAGIC_BYTES[kind], begin):
            raise InvalidRecordError(f"the data is not in {Compression(kind).name.lower()} format")
        return
    try:
        length, position = read_varint(data, begin)
    except IndexError:
        length, position = -1, begin
    others, bytes_of_others = header.records_count - 1, room - (position - begin) - length
    others_fit = bytes_of_others >= others * RECORD_BYTES_MIN if others else bytes_of_others == 0
    if length < RECORD_BYTES_MIN - 1 or not others_fit:
        raise InvalidRecordError(
            f"{header.records_count} records in {room} bytes, but the first claims a length of {length}"
        )


def _refuses_old_timestamps(config: LogConfig) -> bool:
    limited = config.message_timestamp_before_max_ms < INT64_MAX
    return limited and config.message_timestamp_type == "CreateTime"


def _validate_records(
    data: bytearray, position: int, header: BatchHeader, config: LogConfig, now_ms: int
) -> BatchHeader:
    """Decode the records, check them, and return the corrected header."""
    uses_log_append_time = config.message_timestamp_type == "LogAppendTime"
    if uses_log_append_time and header.is_log_append_time:
        raise InvalidTimestampError("only the leader may set the timestamp type LogAppendTime in a batch")
    header = header._replace(attributes=header.attributes & ~_BROKER_ONLY_BITS)
    packed = memoryview(data)[position + HEADER_BYTES : position + header.size]
    newest, without_key = NO_TIMESTAMP, []
    try:
        unpacked = decompress(Compression(header.compression), packed)
        # Kafka refuses wrong offset deltas only in compressed batches, and returns them to readers in the others.
        check_offsets = config.compacts or config.records_check_enable
        records = keyed_records(header, unpacked, check_offsets=check_offsets)
        for index, (_, key, _, when_ms, _) in enumerate(records):
            if when_ms > newest:
                newest = when_ms
            if key is None:
                without_key.append(index)
            if not uses_log_append_time:
                _check_time(when_ms, config, now_ms)
    except CorruptBatchError as error:
        raise undecodable(error) from error
    if config.compacts and without_key:
        raise InvalidRecordError(
            f"a compacted topic accepts only records with a key; {len(without_key)} of {header.records_count} have "
            "none",
            tuple(without_key),
        )
    return set_timestamps(data, position, header.attributes, newest)


def _check_time(timestamp_ms: int, config: LogConfig, now_ms: int) -> None:
    if timestamp_ms == NO_TIMESTAMP:
        return
    ahead = timestamp_ms - now_ms
    if 0 <= config.message_timestamp_after_max_ms < ahead:
        raise InvalidTimestampError(
            f"record timestamp {timestamp_ms} is {ahead} ms in the future; "
            f"message.timestamp.after.max.ms={config.message_timestamp_after_max_ms}"
        )
    if -ahead > config.message_timestamp_before_max_ms:
        raise InvalidTimestampError(
            f"record timestamp {timestamp_ms} is {-ahead} ms in the past; "
            f"message.timestamp.before.max.ms={config.message_timestamp_before_max_ms}"
        )
