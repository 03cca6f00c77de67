"""Finds the most that compressed data can decompress to, from its headers alone.

The formats are those of RFC 8878 (zstd), RFC 1952 (gzip) and LZ4's frames. Damaged data raises no error.
"""

from ottla.records.buffer import Buffer

ZSTD_BLOCK_BYTES = 128 << 10
_ZSTD_FLAGS_AT, _ZSTD_WINDOW_AT = 4, 5
_ZSTD_SINGLE_SEGMENT = 0x20
"""Such a frame states its size in place of a window."""
_ZSTD_MIN_WINDOW_LOG = 10
_ZSTD_RUN_BLOCK = 1


def zstd_bytes_max(data: Buffer, enough: int) -> int:
    """Return the most that a frame's blocks can hold, or any number above `enough` if that is more."""
    flags = _number(data, _ZSTD_FLAGS_AT, 1)
    is_single = bool(flags & _ZSTD_SINGLE_SEGMENT)
    position = _ZSTD_WINDOW_AT + (not is_single) + (0, 1, 2, 4)[flags & 3] + (is_single, 2, 4, 8)[flags >> 6]
    total = 0
    while position < len(data) and total <= enough:
        block = _number(data, position, 3)
        total += ZSTD_BLOCK_BYTES
        if block & 1:
            break
        position += 3 + (1 if block >> 1 & 3 == _ZSTD_RUN_BLOCK else block >> 3)
    return total


def with_fitting_zstd_window(data: Buffer, max_bytes: int) -> Buffer:
    """Return the frame with a window no larger than its content can need, if that has at most `max_bytes`.

    A decoder allocates the whole window. Java's producer does not know the size in advance, so at level 22 it declares
    128 MiB for every batch. No reference can reach further back than the content is long.
    """
    window_log = _ZSTD_MIN_WINDOW_LOG + (_number(data, _ZSTD_WINDOW_AT, 1) >> 3)
    # Up to 2 MiB, which the default level declares, a copy of the data would cost more than it saves.
    if window_log <= 21 or _number(data, _ZSTD_FLAGS_AT, 1) & _ZSTD_SINGLE_SEGMENT:
        return data
    needed_log = (min(max(zstd_bytes_max(data, max_bytes), ZSTD_BLOCK_BYTES), max_bytes) - 1).bit_length()
    if needed_log > window_log:
        return data
    changed = bytearray(data)
    changed[_ZSTD_WINDOW_AT] = (needed_log - _ZSTD_MIN_WINDOW_LOG) << 3
    return changed


def lz4_bytes_max(data: Buffer, enough: int) -> int:
    """Return the most that a frame's blocks can hold, or any number above `enough` if that is more."""
    flags = _number(data, 4, 1)
    block_bytes = 1 << 8 + 2 * max(_number(data, 5, 1) >> 4 & 7, 4)
    has_size, has_dictionary, has_checksums = bool(flags & 0x08), bool(flags & 0x01), bool(flags & 0x10)
    position, total = 7 + 8 * has_size + 4 * has_dictionary, 0
    while total <= enough and (size := _number(data, position, 4) & 0x7FFFFFFF):
        position += 4 + size + 4 * has_checksums
        total += block_bytes
    return total


def gzip_bytes(data: Buffer) -> int:
    """Return the size that the data's trailer states."""
    return _number(data, max(len(data) - 4, 0), 4)


def _number(data: Buffer, position: int, size: int) -> int:
    return int.from_bytes(data[position : position + size], "little")
