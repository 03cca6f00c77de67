"""Confluent's wire format: a zero byte, the schema's id in four bytes, and the data in the schema's format."""

import base64
import contextlib
from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import Any

from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto
from google.protobuf.message import DecodeError

from ottla.payloads.errors import PayloadError
from ottla.payloads.targets import Target

MAGIC = 0
HEAD_BYTES = 5
INDEXES_MAX = 100
"""The maximum nesting depth of messages."""
VARINT_BYTES_MAX = 5


class Schema(ABC):
    """The schema of a value."""

    @abstractmethod
    def read(self, payload: bytes, target: Target) -> Any:
        """Convert data to the target type. Raises the errors of the target.

        Args:
            payload: The value after the schema's id.
        """


class JsonSchema(Schema):
    """A JSON Schema. Its text is not used, because the target validates the data."""

    def read(self, payload: bytes, target: Target) -> Any:
        """Convert JSON to the target type."""
        return target.from_json(payload)


class ProtobufSchema(Schema):
    """A .proto file with one or more messages. It is only used to determine which message a value contains."""

    def __init__(self, text: str) -> None:
        """`text` is the file's descriptor in base64. Some registries only have the file itself; then messages are
        not distinguished.
        """
        self._names: dict[bytes, str] = {}
        with contextlib.suppress(ValueError, DecodeError):
            file = FileDescriptorProto.FromString(base64.b64decode(text, validate=True))
            self._add(file.message_type, [])

    def _add(self, messages: Iterable[DescriptorProto], path: list[int]) -> None:
        for place, message in enumerate(messages):
            self._names[message_indexes([*path, place])] = message.name
            self._add(message.nested_type, [*path, place])

    def read(self, payload: bytes, target: Target) -> Any:
        """Convert a message to the target type."""
        _, at = read_message_indexes(payload)
        return target.from_protobuf(payload[at:], self._names.get(payload[:at]))


class Schemas(ABC):
    """Returns schemas by their ids."""

    @abstractmethod
    async def schema(self, schema_id: int) -> Schema:
        """Return a schema. Raises SchemaRegistryError."""


def is_framed(value: bytes) -> bool:
    """Return whether a value has a schema id. JSON and protobuf messages never begin with a zero byte, and text rarely
    does.
    """
    return value[:1] == b"\x00"


def schema_id(value: bytes) -> int:
    """Return the schema id of a value. Raises PayloadError if the value is too short."""
    if len(value) < HEAD_BYTES:
        raise PayloadError(f"the value begins with a schema id but ends after {len(value)} bytes")
    return int.from_bytes(value[1:HEAD_BYTES], "big")


def framed(schema_id: int, *parts: bytes) -> bytes:
    """Return a value with a schema id."""
    return b"".join((bytes((MAGIC,)), schema_id.to_bytes(4, "big"), *parts))


def message_indexes(path: list[int]) -> bytes:
    """Encode the path of a message in its .proto file: its index, then those of nested messages."""
    if path == [0]:
        return b"\x00"
    return b"".join(_varint(number) for number in (len(path), *path))


def read_message_indexes(payload: bytes) -> tuple[list[int], int]:
    """Return the path of a message in its .proto file, and the position of the message. Raises PayloadError."""
    count, at = _read_varint(payload, 0)
    if not 0 <= count <= INDEXES_MAX:
        raise PayloadError(f"the value names a message nested in {count} others")
    path = []
    for _ in range(count):
        index, at = _read_varint(payload, at)
        path.append(index)
    return path or [0], at


def _varint(number: int) -> bytes:
    """Encode a non-negative number as a zigzag varint."""
    number <<= 1
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


def _read_varint(payload: bytes, at: int) -> tuple[int, int]:
    """Return the number and the position after it."""
    number = 0
    for place, byte in enumerate(payload[at : at + VARINT_BYTES_MAX]):
        number |= (byte & 0x7F) << 7 * place
        if byte < 0x80:
            return number >> 1 ^ -(number & 1), at + place + 1
    raise PayloadError("the value does not say which protobuf message it has")
