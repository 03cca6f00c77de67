"""Recompression for topics with their own `compression.type`."""

import pytest

from ottla.records.batch import parse_header, validate_batch
from ottla.records.compression import Compression
from ottla.records.errors import CorruptBatchError
from ottla.records.record import BatchBuilder, decode_batch
from ottla.storage.log_config import CompressionType
from ottla.storage.validated_batches import recompressed


def batch(kind: Compression, *values: bytes) -> bytes:
    builder = BatchBuilder()
    for value in values:
        builder.append(1000, b"k", value)
    return builder.build(compression=kind, producer_id=7, producer_epoch=1, base_sequence=3)


@pytest.mark.parametrize("came", list(Compression))
@pytest.mark.parametrize("wanted", ["uncompressed", "gzip", "snappy", "lz4", "zstd"])
def test_recompression_keeps_the_records_and_the_producer(came: Compression, wanted: CompressionType) -> None:
    data = bytearray(batch(came, b"a" * 500, b"b") + batch(came, b"c"))
    found = recompressed(data, wanted)
    kind = Compression.NONE if wanted == "uncompressed" else Compression[wanted.upper()]
    values: list[bytes | None] = []
    position = 0
    while position < len(found):
        header = validate_batch(found, position)
        assert header.compression == kind
        assert (header.producer_id, header.producer_epoch, header.base_sequence) == (7, 1, 3)
        values += [record.value for record in decode_batch(found, position)]
        position += header.size
    assert values == [b"a" * 500, b"b", b"c"]


def test_batches_with_the_right_codec_are_not_copied() -> None:
    data = bytearray(batch(Compression.ZSTD, b"a"))
    assert recompressed(data, "zstd") is data
    assert recompressed(data, "producer") is data


def test_damage_is_detected_before_decompression() -> None:
    data = bytearray(batch(Compression.GZIP, b"a" * 100))
    data[-1] ^= 1
    assert parse_header(data).compression == Compression.GZIP
    with pytest.raises(CorruptBatchError):
        recompressed(data, "lz4")
