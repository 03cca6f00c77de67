"""Builds record batches from given records."""

from collections.abc import Sequence

from ottla.records.compression import Compression
from ottla.records.record import BatchBuilder, Header


def encode_batch(
    records: Sequence[tuple[int, bytes | None, bytes | None, Sequence[Header]]],
    *,
    compression: Compression = Compression.NONE,
    base_offset: int = 0,
) -> bytes:
    """Build one batch of (timestamp_ms, key, value, headers), without a producer id."""
    builder = BatchBuilder()
    for record in records:
        builder.append(*record)
    return builder.build(compression=compression, base_offset=base_offset)
