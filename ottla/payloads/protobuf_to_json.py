"""Converts Protobuf messages to the content of JSON, which `json_to_protobuf` turns into the same message again.

Fields have the names of the `.proto` file, and defaults are shown. Two types remain for msgspec to write as strings:

- bytes, because masking could not find a secret in their base64
- Decimal, for an integer that JavaScript and jq would round. Filters can still tell it from text.
"""

import math
from contextlib import suppress
from decimal import Decimal
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import DecodeError, Message

from ottla.payloads.json_to_protobuf import (
    ANY,
    NULL,
    ONE_FIELD,
    RAW_ANY,
    VALUE,
    WELL_KNOWN,
    FindClass,
    as_float32,
    is_map,
)

EXACT_MAX = 2**53
"""A double holds every integer up to this one."""


class MessageContent:
    """Converts one message."""

    def __init__(self, message: Message, find_class: FindClass) -> None:
        """Raises ValueError, OverflowError and RecursionError for what JSON cannot express."""
        self._find_class = find_class
        self.has_unknown_fields = False
        self.content = self._whole(message)

    def _whole(self, message: Message) -> Any:
        size = len(message.SerializePartialToString())
        message.DiscardUnknownFields()
        self.has_unknown_fields |= len(message.SerializePartialToString()) < size
        return self._message(message)

    def _message(self, message: Any) -> Any:
        kind = message.DESCRIPTOR
        name = kind.full_name
        if name not in WELL_KNOWN:
            return self._fields(message)
        if name in ONE_FIELD:
            return self._field(kind.fields[0], getattr(message, kind.fields[0].name))
        if name == VALUE:
            if not math.isfinite(message.number_value):
                raise ValueError(f"a Value is {message.number_value}, which would become a string")
            return next((self._field(field, value) for field, value in message.ListFields()), None)
        return self._any(message) if name == ANY else message.ToJsonString()

    def _fields(self, message: Any) -> dict[str, Any]:
        content = {
            f"[{field.full_name}]" if field.is_extension else field.name: self._field(field, value)
            for field, value in message.ListFields()
        }
        for field in message.DESCRIPTOR.fields:
            if not field.has_presence and field.name not in content:
                content[field.name] = self._field(field, getattr(message, field.name))
        return content

    def _any(self, message: Any) -> dict[str, Any]:
        """Content that cannot be decoded stays as it is, so that it does not hide the other fields."""
        if not message.ListFields():
            return {}
        content = {RAW_ANY: message.value}
        if kind := self._find_class(message.type_url.rpartition("/")[2]):
            with suppress(DecodeError):
                packed = self._whole(kind.FromString(message.value))
                content = {"value": packed} if kind.DESCRIPTOR.full_name in WELL_KNOWN else packed
        return {"@type": message.type_url} | content

    def _field(self, field: Any, value: Any) -> Any:
        if not field.is_repeated:
            return self._item(field, value)
        if not is_map(field):
            return [self._item(field, item) for item in value]
        key_field, value_field = field.message_type.fields
        if any(_is_raw_text(key_field, key) or _is_raw_text(value_field, value[key]) for key in value):
            raise ValueError(f"the map {field.name} has text that is not UTF-8")
        return {
            str(key).lower() if isinstance(key, bool) else str(key): self._item(value_field, value[key])
            for key in value
        }

    def _item(self, field: Any, value: Any) -> Any:
        if field.message_type is not None:
            return self._message(value)
        if (kind := field.enum_type) is not None:
            known = kind.values_by_number.get(value)
            return None if kind.full_name == NULL else value if known is None else known.name
        if isinstance(value, float):
            return _float(value, is_short=field.type == field.TYPE_FLOAT)
        if isinstance(value, int) and abs(value) > EXACT_MAX:
            return Decimal(value)
        return {"base64": value} if _is_raw_text(field, value) else value


def _is_raw_text(field: FieldDescriptor, value: object) -> bool:
    """In proto2, a string need not be UTF-8."""
    return isinstance(value, bytes) and field.type == field.TYPE_STRING


def _float(value: float, *, is_short: bool) -> float | str:
    if not math.isfinite(value):
        return "NaN" if math.isnan(value) else "Infinity" if value > 0 else "-Infinity"
    if not is_short:
        return value
    # Nine digits identify every float.
    return next(short for digits in range(6, 10) if as_float32(short := float(f"{value:.{digits}g}")) == value)
