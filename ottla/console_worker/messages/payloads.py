"""Decodes the key or the value of a record without knowing its type, and writes the result as text."""

import re
from collections.abc import Mapping
from typing import Any, Literal, NamedTuple, Protocol

import msgspec

from ottla.payloads.errors import PayloadError
from ottla.payloads.protobuf_json import MessageType
from ottla.payloads.schemas import HEAD_BYTES, is_framed, schema_id

DECODED_BYTES_MAX = 4 << 20
"""Larger payloads are shown as text or bytes: their objects could need fifty times as much memory."""

ChosenFormat = Literal["auto", "json", "registry", "msgpack", "text", "hex"]
PayloadFormat = Literal["null", "json", "avro", "protobuf", "msgpack", "text", "hex", "hidden"]
STRUCTURED = ("json", "avro", "protobuf", "msgpack")

_CONTROL = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1a\x1c-\x1f]")
_MSGPACK_CONTAINERS = frozenset((*range(0x80, 0xA0), *range(0xDC, 0xE0)))
_UNREADABLE = (ValueError, TypeError, OverflowError, RecursionError, MemoryError, msgspec.MsgspecError, PayloadError)
_decode_json = msgspec.json.Decoder().decode
_decode_msgpack = msgspec.msgpack.Decoder(ext_hook=lambda _code, data: bytes(data)).decode


class Payload(NamedTuple):
    """A decoded key or value."""

    format: PayloadFormat
    content: Any
    """Lists, dicts and scalars for a structured format, a str for text, bytes for hex, otherwise None."""
    source: bytes | None = None
    """The JSON that it was decoded from, which has the exact digits of its numbers."""
    note: str = ""
    """A remark for the user."""
    has_unknown_fields: bool = False

    def as_text(self) -> str:
        """Return JSON for a structured format, and pairs of digits for hex."""
        if self.format in STRUCTURED:
            return (self.source or msgspec.json.encode(self.content)).decode()
        return self.content.hex(" ") if self.format == "hex" else self.content or ""


class RegisteredFormat(Protocol):
    """Decodes the payloads that have one schema id."""

    def decode_framed(self, data: bytes) -> Payload:
        """Decode the bytes after the schema id. Raises PayloadError, ValueError, RecursionError."""
        ...


def registered_id(data: bytes | None) -> int:
    """Return the schema id with which a payload seems to begin; 0 if it has none."""
    return schema_id(data) if data is not None and is_framed(data) and len(data) >= HEAD_BYTES else 0


def decode_payload(data: bytes | None, chosen: ChosenFormat, schemas: Mapping[int, RegisteredFormat]) -> Payload:
    """Decode a payload. If that fails, return it as text or bytes with a note that says why."""
    if data is None:
        return Payload("null", None)
    if chosen == "hex":
        return Payload("hex", data)
    if chosen == "text":
        return Payload("text", data.decode(errors="replace"))
    if len(data) > DECODED_BYTES_MAX:
        return text_or_bytes(data, f"Not decoded: it is larger than {DECODED_BYTES_MAX >> 20} MiB.")
    guess = guess_format(data) if chosen == "auto" else chosen
    try:
        if guess == "json":
            return Payload("json", _decode_json(data), data)
        if guess == "msgpack":
            return Payload("msgpack", json_like(_decode_msgpack(data)))
        if guess == "registry":
            return _decode_registered(data, schemas)
    except _UNREADABLE as error:
        if chosen != "auto" or guess == "registry":
            return text_or_bytes(data, f"Not decoded: {str(error)[:300]}.")
    return text_or_bytes(data)


def protobuf_payload(message: MessageType, data: bytes) -> Payload:
    """Decode a Protobuf message, and note if the JSON is not all of it. Raises PayloadError."""
    if len(data) > DECODED_BYTES_MAX:
        raise PayloadError(f"it is larger than {DECODED_BYTES_MAX >> 20} MiB")
    content, has_unknown_fields = message.decode(data)
    note = f"It has unknown fields, which {message.name} lacks and which are not shown." if has_unknown_fields else ""
    return Payload("protobuf", content, note=note, has_unknown_fields=has_unknown_fields)


def text_or_bytes(data: bytes, note: str = "") -> Payload:
    """Return text if the data is UTF-8 without the control characters of binary formats."""
    if _CONTROL.search(data) is None:
        try:
            return Payload("text", data.decode(), note=note)
        except UnicodeDecodeError:
            return Payload("hex", data, note=note)
    return Payload("hex", data, note=note)


def json_like(content: Any) -> Any:
    """Convert dates, decimals and the keys of maps to text. Raises TypeError, RecursionError."""
    converted = msgspec.to_builtins(content, builtin_types=(bytes,), str_keys=True)
    # Only the encoder finds the keys that JSON cannot have.
    msgspec.json.encode(converted)
    return converted


def guess_format(data: bytes) -> ChosenFormat:
    """Return the only structured format that a payload can have, by its first bytes."""
    if registered_id(data):
        return "registry"
    return "msgpack" if data and data[0] in _MSGPACK_CONTAINERS else "json"


def _decode_registered(data: bytes, schemas: Mapping[int, RegisteredFormat]) -> Payload:
    payload_schema_id = registered_id(data)
    if payload_schema_id not in schemas:
        raise PayloadError(
            f"schema {payload_schema_id} was not looked up"
            if payload_schema_id
            else "it does not begin with a schema id"
        )
    payload = schemas[payload_schema_id].decode_framed(data[HEAD_BYTES:])
    return payload._replace(note=f"Schema {payload_schema_id}. {payload.note}".rstrip())
