"""Kafka's compression codecs, with a limit on the decompressed size.

Codec libraries are imported on first use: a broker that never decodes records never loads them. Every decompressor
stops at the limit instead of trusting a length in the data (CVE-2023-34455).
"""

import mmap
import zlib
from enum import IntEnum
from struct import Struct

from ottla.records.buffer import Buffer
from ottla.records.errors import CorruptBatchError, InvalidRecordError, UnsupportedCompressionError
from ottla.records.frames import gzip_bytes, lz4_bytes_max, with_fitting_zstd_window, zstd_bytes_max

MAX_DECOMPRESSED_BYTES = 128 * 1024 * 1024
"""What every reader can decompress. A leader refuses a batch with more."""

_PIECE_BYTES = 1 << 20
"""Larger outputs are copied by the library while it holds the interpreter lock."""
_LZ4_BUFFER_GROWTH = 8
_LZ4_BUFFER_IS_FULL = "failed to write whole buffer"
"""cramjam raises the same exception for a full buffer and for damaged data. Only this message differs."""
_SNAPPY_RATIO_MAX = 22
"""Three bytes can stand for 64."""
_ZSTD_INPUT_BYTES = 512
_XERIAL_MAGIC = b"\x82SNAPPY\x00"
_XERIAL_HEADER_BYTES = 16
_XERIAL_BLOCK_BYTES = 32 * 1024
_INT = Struct(">i")


class Compression(IntEnum):
    """Kafka's codec numbers, in the low three bits of a batch's attributes."""

    NONE = 0
    GZIP = 1
    SNAPPY = 2
    LZ4 = 3
    ZSTD = 4


MAGIC_BYTES: dict[int, bytes] = {
    Compression.GZIP: b"\x1f\x8b",
    Compression.SNAPPY: b"",
    Compression.LZ4: b"\x04\x22\x4d\x18",
    Compression.ZSTD: b"\x28\xb5\x2f\xfd",
}
"""The magic bytes of each codec."""


def codec(number: int) -> Compression:
    """Return the codec with this number. Raises UnsupportedCompressionError."""
    try:
        return Compression(number)
    except ValueError:
        raise UnsupportedCompressionError(
            f"compression codec {number} is unknown; known are 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd"
        ) from None


def compress(kind: Compression, data: Buffer) -> bytes:
    """Compress `data` in the format that Kafka's Java clients read."""
    match kind:
        case Compression.NONE:
            return bytes(data)
        case Compression.GZIP:
            compressor = zlib.compressobj(6, zlib.DEFLATED, 31)
            return compressor.compress(data) + compressor.flush()
        case Compression.SNAPPY:
            return _snappy_compress(data)
        case Compression.LZ4:
            return _lz4_compress(data)
        case Compression.ZSTD:
            import zstandard

            return zstandard.ZstdCompressor(level=3).compress(data)


def may_exceed_limit(kind: int, data: Buffer) -> bool:
    """Return whether the output of a correct compressor may be too large to read. This is cheap, and rarely true."""
    limit = MAX_DECOMPRESSED_BYTES
    match kind:
        case Compression.GZIP:
            return gzip_bytes(data) > limit
        case Compression.SNAPPY:
            return len(data) * _SNAPPY_RATIO_MAX > limit
        case Compression.LZ4:
            return lz4_bytes_max(data, limit) > limit
        case Compression.ZSTD:
            return zstd_bytes_max(data, limit) > limit
    return False


def decompress(kind: Compression, data: Buffer, *, max_bytes: int = MAX_DECOMPRESSED_BYTES) -> bytes:
    """Decompress `data`, to at most `max_bytes`.

    Raises CorruptBatchError for data in another format, InvalidRecordError when the result exceeds the limit.
    """
    if kind is Compression.NONE:
        return bytes(data)
    limit = min(max_bytes, MAX_DECOMPRESSED_BYTES)
    match kind:
        case Compression.GZIP:
            unpacked = _gzip_decompress(data, limit)
        case Compression.SNAPPY:
            unpacked = _snappy_decompress(data, limit)
        case Compression.LZ4:
            unpacked = _lz4_decompress(data, limit)
        case Compression.ZSTD:
            unpacked = _zstd_decompress(data, limit)
    if len(unpacked) > limit:
        raise _too_large(kind.name.lower(), len(data), limit)
    return unpacked


def unpacks_to_more(kind: Compression, data: Buffer, size: int) -> bool:
    """Return whether the decompressed size exceeds `size`, without decompressing more. Returns False for
    damaged data.
    """
    try:
        return len(decompress(kind, data, max_bytes=size)) > size
    except CorruptBatchError:
        return False
    except InvalidRecordError:
        return True


def _too_large(name: str, size: int, limit: int) -> InvalidRecordError:
    return InvalidRecordError(f"{size} bytes of {name} decompress to more than the {limit} bytes allowed")


def _gzip_decompress(data: Buffer, limit: int) -> bytes:
    decompressor = zlib.decompressobj(31)
    parts, left, rest = list[bytes](), limit + 1, data
    try:
        while left and not decompressor.eof:
            piece_bytes = min(left, _PIECE_BYTES)
            parts.append(decompressor.decompress(rest, piece_bytes))
            left, rest = left - len(parts[-1]), decompressor.unconsumed_tail
            if len(parts[-1]) < piece_bytes and not decompressor.eof:
                raise CorruptBatchError("damaged gzip data: it ends early")
    except zlib.error as error:
        raise CorruptBatchError(f"damaged gzip data: {error}") from error
    return b"".join(parts)


def _snappy_compress(data: Buffer) -> bytes:
    import cramjam

    view = memoryview(data)
    parts = [_XERIAL_MAGIC, _INT.pack(1), _INT.pack(1)]
    for start in range(0, len(view), _XERIAL_BLOCK_BYTES):
        block = bytes(cramjam.snappy.compress_raw(view[start : start + _XERIAL_BLOCK_BYTES]))
        parts += (_INT.pack(len(block)), block)
    return b"".join(parts)


def _snappy_decompress(data: Buffer, limit: int) -> bytes:
    view = memoryview(data)
    if bytes(view[: len(_XERIAL_MAGIC)]) != _XERIAL_MAGIC:
        return _snappy_block(view, limit)
    parts: list[bytes] = []
    total, position = 0, _XERIAL_HEADER_BYTES
    while position < len(view):
        if len(view) - position < _INT.size:
            raise CorruptBatchError("damaged snappy data: a block has no length")
        (length,) = _INT.unpack_from(view, position)
        position += _INT.size
        if not 0 < length <= len(view) - position:
            raise CorruptBatchError(f"damaged snappy data: a block claims {length} bytes")
        parts.append(_snappy_block(view[position : position + length], limit - total))
        total += len(parts[-1])
        position += length
    return b"".join(parts)


def _snappy_block(block: memoryview, limit: int) -> bytes:
    import cramjam

    # The uncompressed length is a varint at the start. cramjam allocates this much memory, so it is checked first.
    claimed = shift = 0
    for byte in block[:5]:
        claimed |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            break
    else:
        raise CorruptBatchError("damaged snappy data: its length never ends")
    if claimed > limit:
        raise _too_large("snappy", len(block), limit)
    try:
        unpacked = cramjam.snappy.decompress_raw(block)
    except cramjam.DecompressionError as error:
        raise CorruptBatchError(f"damaged snappy data: {error}") from error
    return b"".join(iter(lambda: unpacked.read(_PIECE_BYTES), b""))


def _lz4_compress(data: Buffer) -> bytes:
    import cramjam

    # Kafka's Java client reads only independent blocks. The library's default level is several times slower.
    compressor = cramjam.lz4.Compressor(level=0, content_checksum=False, block_linked=False)
    view = memoryview(data)
    for start in range(0, len(view), _PIECE_BYTES):
        compressor.compress(bytes(view[start : start + _PIECE_BYTES]))
    return bytes(compressor.finish())


def _lz4_decompress(data: Buffer, limit: int) -> bytes:
    import cramjam

    # A frame need not state its size, so start with a small buffer, and try again with a larger one if it fills up.
    capacity = max(len(data), 1)
    while True:
        capacity = min(capacity * _LZ4_BUFFER_GROWTH, limit)
        # Filling a large bytearray with zeros would hold the interpreter lock. Mapped memory is free until it is used.
        output = bytearray(capacity) if capacity <= _PIECE_BYTES else mmap.mmap(-1, capacity)
        try:
            size = cramjam.lz4.decompress_into(data, output)
        except cramjam.DecompressionError as error:
            if _LZ4_BUFFER_IS_FULL not in str(error):
                raise CorruptBatchError(f"damaged lz4 data: {error}") from error
            if capacity == limit:
                raise _too_large("lz4", len(data), limit) from None
        else:
            view = memoryview(output)[:size]
            return b"".join(bytes(view[start : start + _PIECE_BYTES]) for start in range(0, size, _PIECE_BYTES))


def _zstd_decompress(data: Buffer, limit: int) -> bytes:
    import zstandard

    decompressor = zstandard.ZstdDecompressor(max_window_size=MAX_DECOMPRESSED_BYTES).decompressobj()
    view, parts, total = memoryview(with_fitting_zstd_window(data, MAX_DECOMPRESSED_BYTES)), list[bytes](), 0
    try:
        # Use small pieces, because the library returns the whole output of each piece at once.
        for start in range(0, len(view), _ZSTD_INPUT_BYTES):
            if decompressor.eof:
                raise CorruptBatchError("damaged zstd data: bytes after the end of the frame")
            parts.append(decompressor.decompress(view[start : start + _ZSTD_INPUT_BYTES]))
            total += len(parts[-1])
            if total > limit:
                raise _too_large("zstd", len(data), limit)
    except zstandard.ZstdError as error:
        raise CorruptBatchError(f"damaged zstd data: {error}") from error
    if not decompressor.eof:
        raise CorruptBatchError("damaged zstd data: it ends early")
    return b"".join(parts)
