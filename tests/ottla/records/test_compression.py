"""Compression codecs: their framings and the limit on the decompressed size."""

import contextlib
import gzip
import random
import tracemalloc
from collections.abc import Callable

import cramjam
import pytest
import zstandard
from hypothesis import given
from hypothesis import strategies as st

from ottla.records import compression as module
from ottla.records.compression import Compression, codec, compress, decompress, may_exceed_limit
from ottla.records.errors import CorruptBatchError, InvalidRecordError, UnsupportedCompressionError
from ottla.records.frames import with_fitting_zstd_window

PACKED = [kind for kind in Compression if kind is not Compression.NONE]
BOMB = bytes(64 * 1024 * 1024)


@given(st.binary(max_size=100_000), st.sampled_from(Compression))
def test_decompressing_restores_the_data(data: bytes, kind: Compression) -> None:
    assert decompress(kind, compress(kind, data)) == data


@pytest.mark.parametrize("kind", PACKED)
def test_decompressing_restores_large_data(kind: Compression) -> None:
    data = b"".join(b"%d," % number for number in range(500_000))
    assert decompress(kind, memoryview(compress(kind, data))) == data


def test_snappy_is_decompressed_with_and_without_xerials_framing() -> None:
    """Java clients use the framing, librdkafka does not."""
    data = b"hello " * 20_000
    assert decompress(Compression.SNAPPY, bytes(cramjam.snappy.compress_raw(data))) == data
    assert compress(Compression.SNAPPY, data)[:8] == b"\x82SNAPPY\0"


def test_zstd_frames_without_a_size_are_decompressed() -> None:
    """Java clients compress a stream and do not know its size."""
    packer = zstandard.ZstdCompressor().compressobj()
    packed = packer.compress(b"abc" * 1000) + packer.flush()
    assert decompress(Compression.ZSTD, packed) == b"abc" * 1000


@pytest.mark.parametrize("kind", PACKED)
def test_a_decompression_bomb_is_rejected(kind: Compression) -> None:
    """L2, CVE-2023-34455: a few bytes that decompress to far more than allowed."""
    packers: dict[Compression, Callable[[bytes], bytes]] = {
        Compression.GZIP: gzip.compress,
        Compression.SNAPPY: lambda data: bytes(cramjam.snappy.compress_raw(data)),
        Compression.LZ4: lambda data: bytes(cramjam.lz4.compress(data)),
        Compression.ZSTD: zstandard.ZstdCompressor().compress,
    }
    packed = packers[kind](BOMB)
    with pytest.raises(InvalidRecordError, match="decompress to more than"):
        decompress(kind, packed, max_bytes=1024 * 1024)


@pytest.mark.parametrize("kind", PACKED)
@pytest.mark.parametrize("size", [1, 100_000, 3_000_000])
def test_the_limit_is_exact(kind: Compression, size: int) -> None:
    packed = compress(kind, bytes(size))
    assert decompress(kind, packed, max_bytes=size) == bytes(size)
    with pytest.raises(InvalidRecordError, match="decompress to more than"):
        decompress(kind, packed, max_bytes=size - 1)


@pytest.mark.parametrize("kind", [Compression.GZIP, Compression.LZ4, Compression.ZSTD])
def test_a_truncated_frame_is_damaged(kind: Compression) -> None:
    packed = compress(kind, b"some data to be truncated " * 20)
    for size in range(len(packed)):
        with pytest.raises(CorruptBatchError):
            decompress(kind, packed[:size])


def test_a_small_lz4_batch_needs_little_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "mmap", None)
    packed = compress(Compression.LZ4, b"abc" * 300)
    tracemalloc.start()
    try:
        assert decompress(Compression.LZ4, packed) == b"abc" * 300
        assert tracemalloc.get_traced_memory()[1] < 20_000
    finally:
        tracemalloc.stop()


def test_lz4_blocks_are_independent() -> None:
    """Kafka's Java client rejects a frame without this flag."""
    flags = compress(Compression.LZ4, bytes(200_000))[4]
    assert flags & 0x20


def test_any_compression_ratio_is_read() -> None:
    """A leader acknowledges such a batch without decompressing it."""
    assert decompress(Compression.ZSTD, zstandard.ZstdCompressor().compress(BOMB)) == BOMB


@pytest.mark.parametrize("window_log", [10, 21, 22, 27, 30])
@pytest.mark.parametrize("size", [1, 128 << 10, 2_500_000])
def test_zstd_is_read_with_any_window_and_allocates_only_what_it_needs(window_log, size):
    """Java's producer declares a window of 2^27 bytes at level 22. The second half refers to the first."""
    data = random.Random(size).randbytes(size) * 2
    parameters = zstandard.ZstdCompressionParameters.from_level(1, window_log=window_log, enable_ldm=True)
    packer = zstandard.ZstdCompressor(compression_params=parameters).compressobj()
    packed = packer.compress(data) + packer.flush(zstandard.COMPRESSOBJ_FLUSH_BLOCK) + packer.flush()
    assert zstandard.get_frame_parameters(packed).window_size == 1 << window_log
    assert decompress(Compression.ZSTD, packed) == data
    fitted = with_fitting_zstd_window(packed, module.MAX_DECOMPRESSED_BYTES)
    assert zstandard.get_frame_parameters(fitted).window_size <= max(2 << 20, 4 * len(data))


@given(st.binary(max_size=40), st.sampled_from(PACKED))
def test_the_estimate_accepts_any_bytes(data, kind):
    assert may_exceed_limit(kind, data) in (False, True)
    assert len(with_fitting_zstd_window(data, module.MAX_DECOMPRESSED_BYTES)) == len(data)


@pytest.mark.parametrize("kind", PACKED)
def test_an_ordinary_batch_need_not_be_decompressed_to_know_that_it_fits(kind):
    assert not may_exceed_limit(kind, compress(kind, random.Random(1).randbytes(1 << 20) + bytes(4 << 20)))


def test_a_snappy_header_that_claims_gigabytes_allocates_nothing() -> None:
    with pytest.raises(InvalidRecordError):
        decompress(Compression.SNAPPY, b"\xff\xff\xff\xff\x0f" + b"x" * 100)


@pytest.mark.parametrize("kind", PACKED)
@given(st.data())
def test_damaged_data_raises_an_ottla_error(kind: Compression, data: st.DataObject) -> None:
    packed = bytearray(compress(kind, b"some data to be damaged " * 20))
    mutation = data.draw(st.integers(0, len(packed) - 1))
    if data.draw(st.booleans()):
        packed = packed[:mutation]
    else:
        packed[mutation] ^= 1 << data.draw(st.integers(0, 7))
    with contextlib.suppress(CorruptBatchError, InvalidRecordError):
        decompress(kind, bytes(packed))


def test_the_error_for_an_unknown_codec_names_the_known_ones() -> None:
    with pytest.raises(UnsupportedCompressionError, match="zstd"):
        codec(5)
