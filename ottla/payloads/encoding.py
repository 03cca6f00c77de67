"""Converts the results of functions to record values."""

import sys
from abc import ABC, abstractmethod
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any
from uuid import UUID

import msgspec
from google.protobuf.message import EncodeError, Message

from ottla.payloads.errors import PayloadError

AVRO_TYPES = (bytes, bytearray, date, datetime, time, Decimal, UUID)


class Encoder(ABC):
    """Converts objects to record values."""

    @abstractmethod
    async def encode(self, topic: str, value: Any) -> bytes | None:
        """Convert an object; None stays None, a tombstone. Raises PayloadError."""


class Plain(Encoder):
    """Converts values that need no schema registry, as `encode` does."""

    async def encode(self, topic: str, value: Any) -> bytes | None:  # noqa: ARG002
        """Convert an object without a schema."""
        return encode(value)


def encode(value: Any) -> bytes | None:
    """Convert an object to the format that Decoder reads: bytes unchanged, text in UTF-8, a protobuf message in its
    binary format, None as a tombstone, and everything else as JSON. Raises PayloadError for unsupported types.
    """
    if value is None or isinstance(value, bytes):
        return value
    if isinstance(value, bytearray | memoryview):
        return bytes(value)
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, Message):
        return message_bytes(value)
    return str(value).encode() if is_lazy_text(value) else to_json(value)


def encode_key(key: Any) -> bytes | None:
    """Convert a key as `encode` does. Raises PayloadError, and TypeError if it would get JSON's quotes: it would then
    differ from `str(key)`, which other programs use.
    """
    data = encode(key)
    is_json = not (isinstance(key, str | bytes | bytearray | memoryview | Message) or is_lazy_text(key))
    if is_json and data is not None and data.startswith(b'"'):
        raise no_key(key)
    return data


def no_key(key: object) -> TypeError:
    """Return the error for a key of the wrong type."""
    return TypeError(f"the key {key!r:.60} is neither text nor bytes: pass str(key)")


def is_lazy_text(value: object) -> bool:
    """Return whether a value is one of Django's lazy strings, such as the result of `gettext_lazy`."""
    functional = sys.modules.get("django.utils.functional")
    return functional is not None and isinstance(value, functional.Promise)


def to_json(value: Any) -> bytes:
    """Encode an object as JSON. Raises PayloadError."""
    try:
        return msgspec.json.encode(value, enc_hook=_as_json)
    except (TypeError, ValueError, RecursionError) as error:
        raise _unwritten(value, error) from error


def message_bytes(message: Message) -> bytes:
    """Encode a protobuf message. Raises PayloadError if a required field is missing."""
    try:
        return message.SerializeToString()
    except EncodeError as error:
        raise _unwritten(message, error) from error


def to_data(value: Any) -> Any:
    """Convert an object to dicts, lists and the types that Avro supports. Raises PayloadError."""
    try:
        return msgspec.to_builtins(value, builtin_types=AVRO_TYPES, enc_hook=_as_data)
    except (TypeError, ValueError, RecursionError) as error:
        raise _unwritten(value, error) from error


def _as_json(value: Any) -> Any:
    """Convert what msgspec does not know: a pydantic model, or a special kind of text."""
    return _dumped(value, "json")


def _as_data(value: Any) -> Any:
    return _dumped(value, "python")


def _dumped(value: Any, mode: str) -> Any:
    if isinstance(value, str) or is_lazy_text(value):
        # `str` may return a subclass, such as Django's SafeString, which msgspec would refuse again.
        return str.__str__(str(value))
    dump = getattr(value, "model_dump", None)
    if dump is None:
        raise TypeError(f"{type(value).__qualname__} is not a struct, dataclass or model")
    return dump(mode=mode)


def _unwritten(value: Any, error: Exception) -> PayloadError:
    return PayloadError(f"{type(value).__qualname__} cannot be written as a record's value: {error}")
