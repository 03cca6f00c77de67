"""Primitive types: varints, and byte strings with a length prefix.

`narrow` byte strings (Kafka's STRING) have a two-byte length outside of flexible versions, others a four-byte length.
"""

import struct
from base64 import urlsafe_b64encode
from uuid import UUID

from ottla.wire.errors import WireError

_INT16 = struct.Struct(">h")
_INT32 = struct.Struct(">i")
UVARINT_BYTES = 5
STRING_BYTES_MAX = 0x7FFF


def read_uvarint(data: memoryview, position: int) -> tuple[int, int]:
    """Return an unsigned varint of at most 32 bits and the position after it. Raises WireError, IndexError at the end
    of the data.
    """
    value = data[position]
    if value < 0x80:
        return value, position + 1
    value &= 0x7F
    for index in range(1, UVARINT_BYTES):
        byte = data[position + index]
        value |= (byte & 0x7F) << (7 * index)
        if byte < 0x80:
            if value > 0xFFFFFFFF:
                break
            return value, position + index + 1
    raise WireError("a varint of more than 32 bits")


def write_uvarint(out: bytearray, value: int) -> None:
    """Write an unsigned varint."""
    while value >= 0x80:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)


def read_bytes(data: memoryview, position: int, narrow: bool) -> tuple[memoryview | None, int]:
    """Return a byte string, None if it is null, and the position after it. Raises WireError, struct.error."""
    if narrow:
        (size,) = _INT16.unpack_from(data, position)
        position += 2
    else:
        (size,) = _INT32.unpack_from(data, position)
        position += 4
    return _read_sized(data, position, size)


def read_compact_bytes(data: memoryview, position: int, narrow: bool) -> tuple[memoryview | None, int]:
    """Read a byte string whose length plus one is a varint. Raises WireError, IndexError."""
    raw, position = read_uvarint(data, position)
    if narrow and raw > 0x8000:
        raise WireError(f"a string claims {raw - 1} bytes")
    return _read_sized(data, position, raw - 1)


def _read_sized(data: memoryview, position: int, size: int) -> tuple[memoryview | None, int]:
    if size < 0:
        if size != -1:
            raise WireError(f"a length of {size}")
        return None, position
    end = position + size
    if end > len(data):
        raise WireError(f"a length of {size} where {len(data) - position} bytes are left")
    return data[position:end], end


def decode_string(data: memoryview) -> str:
    """Return the text of a string field. As in Kafka, bytes that are not UTF-8 become U+FFFD.

    Raises WireError if the text is then too long to be written into a response.
    """
    try:
        return str(data, "utf-8")
    except UnicodeDecodeError:
        text = str(data, "utf-8", "replace")
    if len(text.encode()) > STRING_BYTES_MAX:
        raise WireError(f"a string of {len(data)} bytes is not UTF-8, and too long with replacement characters")
    return text


def uuid_text(value: UUID) -> str:
    """Format a UUID as Kafka does: 22 characters of URL-safe base64."""
    return urlsafe_b64encode(value.bytes).decode().rstrip("=")


def write_bytes(out: bytearray, value: bytes | None, narrow: bool) -> None:
    """Write a byte string or null."""
    size = -1 if value is None else len(value)
    out += _INT16.pack(size) if narrow else _INT32.pack(size)
    if value is not None:
        out += value


def write_compact_bytes(out: bytearray, value: bytes | None, narrow: bool) -> None:  # noqa: ARG001 - one signature
    """Write a byte string whose length plus one is a varint, or null."""
    if value is None:
        out.append(0)
        return
    write_uvarint(out, len(value) + 1)
    out += value
