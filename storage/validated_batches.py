"""Validation of batches without the log that they are for, so that a thread can do it before the append."""

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple, get_args

from ottla.records.batch import (
    COMPRESSION_MASK,
    HEADER_BYTES,
    BatchHeader,
    batch_size,
    compression_and_count,
    iter_headers,
    iter_validated,
    seal,
)
from ottla.records.buffer import Buffer
from ottla.records.compression import MAGIC_BYTES, Compression, codec, compress, decompress, unpacks_to_more
from ottla.records.errors import CorruptBatchError
from ottla.storage.batch_rules import DecodingRules, may_be_too_large, undecodable, validated
from ottla.storage.errors import InvalidTimestampError
from ottla.storage.log_config import CompressionType, LogConfig

PRODUCER = "producer"
_CODECS = {
    name: Compression.NONE if name == "uncompressed" else Compression[name.upper()]
    for name in get_args(CompressionType)
    if name != PRODUCER
}

MAX_BYTES_PER_STEP = 16 << 10
MAX_RECORDS_PER_STEP = 1000
MAX_UNPACKED_BYTES_PER_STEP = 128 << 10
MAX_BATCHES_PER_STEP = 500
"""Larger batches are validated in a thread if they must be decompressed or compressed."""


class ValidatedBatches(NamedTuple):
    """Batches that were validated for a log with this `config`: a private copy, and (position, header) of each batch in
    it.
    """

    data: bytearray
    batches: list[tuple[int, BatchHeader]]
    config: LogConfig


def join_validated(parts: Sequence[ValidatedBatches]) -> ValidatedBatches | bytearray:
    """Return the batches of all parts for one append. If the settings have changed in between, none counts as valid."""
    if len(parts) == 1:
        return parts[0]
    data, batches, config, are_valid = bytearray(), [], parts[0].config, True
    for part in parts:
        for position, header in part.batches:
            batches.append((len(data) + position, header))
        data += part.data
        are_valid &= part.config is config
    return ValidatedBatches(data, batches, config) if are_valid else data


def validate_batches(batches: Buffer | ValidatedBatches, config: LogConfig, now_ms: int) -> ValidatedBatches:
    """Do all validation that does not need the log; returns the input if it was validated for the same settings.

    Raises the errors of `recompressed` and `batch_rules.validated`.
    """
    if isinstance(batches, ValidatedBatches):
        if batches.config == config:
            return batches
        batches = batches.data
    data = recompressed(bytearray(batches), config.compression_type)
    return ValidatedBatches(data, validated(data, config, now_ms), config)


def validate_by_either_clock(batches: Buffer, config: LogConfig, cluster_ms: int, machine_ms: int) -> ValidatedBatches:
    """Like `validate_batches`, but accept timestamps that are valid by the cluster's time or by this machine's.

    Either may be the wrong one: when a laptop wakes up, the cluster's time is behind until the next heartbeats.
    Retention does not depend on these timestamps.
    """
    try:
        return validate_batches(batches, config, max(cluster_ms, machine_ms))
    except InvalidTimestampError:
        return validate_batches(batches, config, min(cluster_ms, machine_ms))


def may_take_long(batches: Buffer) -> bool:
    """Return whether `validate_batches` could block the event loop with any settings. This is a cheap check that is
    nearly always False.
    """
    size = len(batches)
    if size <= HEADER_BYTES:
        return False
    if size > MAX_BYTES_PER_STEP or batch_size(batches) != size:
        return True
    compression, count = compression_and_count(batches)
    return compression != Compression.NONE or count > MAX_RECORDS_PER_STEP


def takes_long(batches: Buffer, config: LogConfig, now_ms: int) -> bool:
    """Return whether `validate_batches` would block the event loop with these settings, so that it should run in a
    thread.
    """
    decoding_rules = DecodingRules(config, now_ms)
    target = None if config.compression_type == PRODUCER else _CODECS[config.compression_type]
    # Validation fails at a corrupt batch and does not reach the rest.
    with suppress(CorruptBatchError):
        for count, (begin, header) in enumerate(iter_headers(batches), 1):
            recompresses = target not in (None, header.compression)
            if count > MAX_BATCHES_PER_STEP:
                return True
            if (recompresses or decoding_rules.must_decode(header) or may_be_too_large(batches, begin, header)) and (
                count > 1 or _is_large(batches, begin, header, recompresses=recompresses)
            ):
                return True
    return False


def _is_large(batches: Buffer, position: int, header: BatchHeader, *, recompresses: bool) -> bool:
    """Return whether decoding a batch takes long. A few compressed bytes may become megabytes."""
    if header.records_count > MAX_RECORDS_PER_STEP:
        return True
    kind = header.attributes & COMPRESSION_MASK
    if kind not in MAGIC_BYTES:
        return recompresses and header.size > MAX_BYTES_PER_STEP
    packed = memoryview(batches)[position + HEADER_BYTES : position + header.size]
    return header.size > MAX_BYTES_PER_STEP or unpacks_to_more(Compression(kind), packed, MAX_UNPACKED_BYTES_PER_STEP)


def recompressed(data: bytearray, compression_type: CompressionType) -> bytearray:
    """Return `data` with every batch in the topic's codec (`compression.type`); unchanged if all have it.

    This costs time in every append, so by default a topic keeps the producers' codec. Raises CorruptBatchError,
    InvalidRecordError, UnsupportedCompressionError.
    """
    if compression_type == PRODUCER:
        return data
    kind = _CODECS[compression_type]
    batches = list(iter_validated(data))
    if all(header.compression == kind or header.is_control for _, header in batches):
        return data
    out = bytearray()
    for position, header in batches:
        if header.compression == kind or header.is_control:
            out += data[position : position + header.size]
        else:
            out += _recompress(data, position, header, kind)
    return out


def _recompress(data: bytearray, position: int, header: BatchHeader, kind: Compression) -> bytes:
    packed = memoryview(data)[position + HEADER_BYTES : position + header.size]
    try:
        records = decompress(codec(header.compression), packed)
    except CorruptBatchError as error:
        raise undecodable(error) from error
    attributes = header.attributes & ~COMPRESSION_MASK | kind
    return seal(header._replace(attributes=attributes), compress(kind, records))
