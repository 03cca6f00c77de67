"""Readers and writers for messages, compiled from their descriptions on first use.

Counts and lengths are compared with the number of remaining bytes before anything is allocated. Unknown tagged fields
are skipped, as KIP-482 requires.
"""

import struct
from collections.abc import Callable
from functools import cache
from typing import Any, cast
from uuid import UUID

from ottla.wire.errors import WireError
from ottla.wire.primitives import (
    decode_string,
    read_bytes,
    read_compact_bytes,
    read_uvarint,
    write_bytes,
    write_compact_bytes,
    write_uvarint,
)
from ottla.wire.schema import Field, KafkaMessage

Reader = Callable[[memoryview, int], tuple[Any, int]]
Writer = Callable[[bytearray, Any], None]

_FIXED = {
    "int8": struct.Struct(">b"),
    "int16": struct.Struct(">h"),
    "int32": struct.Struct(">i"),
    "int64": struct.Struct(">q"),
    "uint16": struct.Struct(">H"),
    "uint32": struct.Struct(">I"),
    "float64": struct.Struct(">d"),
    "bool": struct.Struct(">?"),
}
_NO_UUID = bytes(16)


def decode[M: KafkaMessage](message: type[M], version: int, flexible: bool, data: memoryview) -> M:
    """Decode the message at the start of `data`. Raises WireError.

    Bytes after it are ignored, as in Kafka: librdkafka 2.16 sends three extra bytes when it requests all topics.
    """
    try:
        decoded, _ = reader_of(message, version, flexible)(data, 0)
    except struct.error, IndexError:
        raise WireError(f"{message.__name__} v{version} is cut off after {len(data)} bytes") from None
    assert isinstance(decoded, message)
    return decoded


class _Encoded(bytes):
    """An encoded item of an array."""


def encoded[M: KafkaMessage](part: M, version: int, flexible: bool) -> M:
    """Encode an item of an array. The result can be used repeatedly in messages of that version, but its fields cannot
    be read.
    """
    return cast("M", _Encoded(encode(part, version, flexible)))


def encode(message: KafkaMessage, version: int, flexible: bool) -> bytearray:
    """Encode a message."""
    out = bytearray()
    writer_of(type(message), version, flexible)(out, message)
    return out


@cache
def reader_of(message: type[KafkaMessage], version: int, flexible: bool) -> Reader:
    """Return a function that reads one version of a class."""
    present = [field for field in message.FIELDS if field.since <= version <= field.until]
    plain = [(field.name, _field_reader(field, version, flexible)) for field in present if field.tag < 0]
    tagged = {field.tag: (field.name, _field_reader(field, version, flexible)) for field in present if field.tag >= 0}

    def read(data: memoryview, position: int) -> tuple[KafkaMessage, int]:
        values: dict[str, Any] = {}
        for name, read_field in plain:
            values[name], position = read_field(data, position)
        if flexible:
            position = _read_tagged(data, position, tagged, values)
        return message(**values), position

    return read


def _read_tagged(data: memoryview, position: int, known: dict[int, tuple[str, Reader]], values: dict[str, Any]) -> int:
    count, position = read_uvarint(data, position)
    for _ in range(count):
        tag, position = read_uvarint(data, position)
        size, position = read_uvarint(data, position)
        end = position + size
        if end > len(data):
            raise WireError(f"tagged field {tag} claims {size} bytes, {len(data) - position} are left")
        entry = known.get(tag)
        if entry is not None:
            name, read = entry
            values[name], stop = read(data[:end], position)
            if stop != end:
                raise WireError(f"tagged field {tag} ({name}) has {size} bytes, not {stop - position}")
        position = end
    return position


def _field_reader(field: Field, version: int, flexible: bool) -> Reader:
    nullable = version >= field.nullable_since
    if not field.array:
        return _item_reader(field, version, flexible, nullable)
    item = _item_reader(field, version, flexible, field.kind == "uuid")

    def read(data: memoryview, position: int) -> tuple[tuple[Any, ...] | None, int]:
        if flexible:
            raw, position = read_uvarint(data, position)
            count = raw - 1
        else:
            (count,) = _FIXED["int32"].unpack_from(data, position)
            position += 4
        if count < 0:
            if count < -1 or not nullable:
                raise WireError(f"{field.name} has a count of {count}")
            return None, position
        if count > len(data) - position:
            raise WireError(f"{field.name} claims {count} items in {len(data) - position} bytes")
        items = []
        for _ in range(count):
            value, position = item(data, position)
            items.append(value)
        return tuple(items), position

    return read


def _item_reader(field: Field, version: int, flexible: bool, nullable: bool) -> Reader:
    if field.kind == "struct":
        assert field.item is not None
        inner = reader_of(field.item, version, flexible)
        # An item of an array is never null.
        return _nullable_struct(inner) if nullable and not field.array else inner
    if field.kind == "uuid":
        return _read_uuid
    fixed = _FIXED.get(field.kind)
    if fixed is not None:
        unpack, size = fixed.unpack_from, fixed.size
        return lambda data, position: (unpack(data, position)[0], position + size)
    raw = read_compact_bytes if flexible else read_bytes
    narrow = field.kind == "string"

    def read(data: memoryview, position: int) -> tuple[Any, int]:
        value, position = raw(data, position, narrow)
        if value is None:
            if not nullable:
                raise WireError(f"{field.name} is null")
            return None, position
        return (decode_string(value) if narrow else bytes(value)), position

    return read


def _nullable_struct(inner: Reader) -> Reader:
    def read(data: memoryview, position: int) -> tuple[Any, int]:
        if data[position] == 0xFF:
            return None, position + 1
        return inner(data, position + 1)

    return read


def _read_uuid(data: memoryview, position: int) -> tuple[UUID | None, int]:
    raw = bytes(data[position : position + 16])
    if len(raw) < 16:
        raise WireError("a UUID is cut off")
    return (None if raw == _NO_UUID else UUID(bytes=raw)), position + 16


@cache
def writer_of(message: type[KafkaMessage], version: int, flexible: bool) -> Writer:
    """Return a function that writes one version of a class."""
    present = [field for field in message.FIELDS if field.since <= version <= field.until]
    plain = [(field.name, _field_writer(field, version, flexible)) for field in present if field.tag < 0]
    blank = message() if any(field.tag >= 0 for field in present) else None
    tagged = sorted(
        (field.tag, field.name, _field_writer(field, version, flexible), getattr(blank, field.name))
        for field in present
        if field.tag >= 0
    )

    def write(out: bytearray, value: KafkaMessage) -> None:
        for name, write_field in plain:
            write_field(out, getattr(value, name))
        if not flexible:
            return
        non_default = [
            (tag, write_field, getattr(value, name))
            for tag, name, write_field, default in tagged
            if getattr(value, name) != default
        ]
        write_uvarint(out, len(non_default))
        for tag, write_field, field_value in non_default:
            part = bytearray()
            write_field(part, field_value)
            write_uvarint(out, tag)
            write_uvarint(out, len(part))
            out += part

    return write


def _field_writer(field: Field, version: int, flexible: bool) -> Writer:
    nullable = version >= field.nullable_since
    if not field.array:
        return _item_writer(field, version, flexible, nullable)
    item = _item_writer(field, version, flexible, nullable=False)
    int32 = _FIXED["int32"]

    def write(out: bytearray, value: tuple[Any, ...] | None) -> None:
        if value is None:
            assert nullable, f"{field.name} must not be null in version {version}"
            out += b"\x00" if flexible else b"\xff\xff\xff\xff"
            return
        if flexible:
            write_uvarint(out, len(value) + 1)
        else:
            out += int32.pack(len(value))
        for element in value:
            if type(element) is _Encoded:
                out += element
            else:
                item(out, element)

    return write


def _item_writer(field: Field, version: int, flexible: bool, nullable: bool) -> Writer:
    if field.kind == "struct":
        assert field.item is not None
        inner = writer_of(field.item, version, flexible)
        return _nullable_struct_writer(inner) if nullable and not field.array else inner
    if field.kind == "uuid":
        return _write_uuid
    fixed = _FIXED.get(field.kind)
    if fixed is not None:
        pack = fixed.pack

        def write_fixed(out: bytearray, value: Any) -> None:
            out += pack(value)

        return write_fixed
    raw = write_compact_bytes if flexible else write_bytes
    narrow = field.kind == "string"

    def write(out: bytearray, value: Any) -> None:
        if value is None:
            assert nullable, f"{field.name} must not be null in version {version}"
            raw(out, None, narrow)
            return
        raw(out, value.encode() if narrow else value, narrow)

    return write


def _nullable_struct_writer(inner: Writer) -> Writer:
    def write(out: bytearray, value: Any) -> None:
        if value is None:
            out.append(0xFF)
            return
        out.append(1)
        inner(out, value)

    return write


def _write_uuid(out: bytearray, value: UUID | None) -> None:
    out += _NO_UUID if value is None else value.bytes
