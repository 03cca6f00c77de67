"""Converts JSON to Protobuf messages, for the HTTP listener, the commands and the console.

The mapping is https://protobuf.dev/programming-guides/json. Protobuf's own decoder is not used, because it changes
values silently: it takes any text for base64, rounds integers that have a point or an exponent, and reads 1.9 as the
enum value 1. It also checks each character of a string with a regular expression, which blocks an event loop.

Two forms are additions, for what `protobuf_to_json` cannot write otherwise: {"base64": ...} for a string that is not
UTF-8, and an Any with RAW_ANY.
"""

import json
import math
import re
import struct
from binascii import a2b_base64
from collections.abc import Callable, Mapping
from contextlib import suppress
from decimal import Decimal
from functools import lru_cache
from typing import Any, NamedTuple

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Error as ProtobufError
from google.protobuf.message import Message
from google.protobuf.wrappers_pb2 import BytesValue, UInt64Value

from ottla.payloads.errors import PayloadError

SHOWN_CHARS_MAX = 60
"""Of a user's input in an error message, and of a number or a time in quotes."""
DEPTH_MAX = 100
"""Protobuf's parsers refuse deeper messages."""
ANY, VALUE, NULL = "google.protobuf.Any", "google.protobuf.Value", "google.protobuf.NullValue"
RAW_ANY = "@base64"
WRAPPERS = ("Double", "Float", "Int64", "UInt64", "Int32", "UInt32", "Bool", "String", "Bytes", "List")
ONE_FIELD = frozenset(("google.protobuf.Struct", *(f"google.protobuf.{kind}Value" for kind in WRAPPERS)))
"""The messages whose JSON is that of their only field."""
TEXT_FORMS = {
    "google.protobuf.Timestamp": "use a time such as 2026-01-31T12:00:00Z; in a URL, write a plus sign as %2B",
    "google.protobuf.Duration": "use seconds such as 1.5s",
    "google.protobuf.FieldMask": "use paths such as user.displayName,photo",
}
"""The messages whose JSON is a string, with advice."""
WELL_KNOWN = frozenset((ANY, VALUE, *ONE_FIELD, *TEXT_FORMS))
"""The messages whose JSON is not an object with their fields."""

FindClass = Callable[[str], type[Message] | None]
"""Returns the class for the full name of a message, if there is one."""

_NUMBER = re.compile(r"[-+]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][-+]?[0-9]+)?")
_NOT_FINITE = {"NaN": math.nan, "Infinity": math.inf, "-Infinity": -math.inf}
_FLOAT = struct.Struct("<f")
_LENGTH_DELIMITED = 2
_REFUSALS = (ValueError, TypeError, ArithmeticError, ProtobufError)


class TooLargeError(PayloadError):
    """A message would have more bytes than its caller allows."""

    def __init__(self, bytes_max: float) -> None:
        super().__init__(f"as Protobuf, the value has more than {bytes_max} bytes")


def parse_json(text: str, bytes_max: float = math.inf) -> Any:
    """Return a document for `fill_message`, with exact numbers. Raises ValueError and TooLargeError."""
    # Long lists take longest to parse. Each comma that is not between fields stands for at least a byte.
    if len(text) > bytes_max and bytes_max < max(
        text.count(",") - text.count(":"), 2 * (text.count(",{") + text.count(", {"))
    ):
        raise TooLargeError(bytes_max)
    try:
        return _decode(text)
    except (RecursionError, ArithmeticError) as error:
        raise ValueError("it is nested too deeply, or has a huge exponent") from error


def fill_message(
    message: Message, document: object, find_class: FindClass = lambda _: None, bytes_max: float = math.inf
) -> None:
    """Set the fields of an empty message. Raises PayloadError with the position, also for unknown fields.

    Args:
        find_class: For the content of an Any.
        bytes_max: TooLargeError is raised as soon as the message is certain to be larger.
    """
    name = message.DESCRIPTOR.name
    try:
        _Conversion(find_class, bytes_max).fill(message, document, name, 1)
    except _REFUSALS as error:
        raise _refusal(name, document, error) from None


class _Conversion:
    """Fills one message. Its methods raise PayloadError, or one of _REFUSALS for the caller to add the position."""

    def __init__(self, find_class: FindClass, bytes_max: float) -> None:
        self._find_class = find_class
        self._bytes_max = self._room = bytes_max

    def fill(self, message: Any, document: Any, path: str, depth: int) -> None:
        """Set the fields of a message of any type."""
        if depth > DEPTH_MAX:
            raise PayloadError(f"{shown(path)} has more than {DEPTH_MAX} levels of messages")
        kind = message.DESCRIPTOR
        name = kind.full_name
        if name not in WELL_KNOWN:
            self._fill_fields(message, _checked_object(document, path), path, depth)
        elif name in ONE_FIELD:
            self._set(message, kind.fields[0], document, path, depth)
        elif name == VALUE:
            self._set(message, kind.fields_by_name[_value_field(document)], document, path, depth)
        elif name == ANY:
            self._fill_any(message, _checked_object(document, path), path, depth)
        else:
            _fill_from_text(message, document)

    def _fill_fields(self, message: Any, document: Mapping[str, Any], path: str, depth: int) -> None:
        fields = _fields(message.DESCRIPTOR)
        for name, value in document.items():
            if name not in fields:
                raise _unknown_field(message.DESCRIPTOR, name, path)
            field, attribute, read_text, rivals = fields[name]
            if value is None and not _can_be_null(field):
                continue
            for rival in rivals:
                if document.get(rival) is not None:
                    raise PayloadError(f"{path} has both {name} and {rival}, but takes only one of them")
            try:
                if read_text and type(value) is str:
                    # Most fields of a request to publish are of this kind.
                    setattr(message, attribute, text := read_text(value))
                    self._room -= len(text)
                else:
                    self._set(message, field, value, f"{path}.{name}", depth)
            except _REFUSALS as error:
                raise _refusal(f"{path}.{name}", value, error) from None
        if self._room < 0:
            raise TooLargeError(self._bytes_max)

    def _set(self, message: Any, field: FieldDescriptor, value: Any, path: str, depth: int) -> None:
        if field.is_repeated and is_map(field):
            self._fill_map(_part(message, field), field, _checked_object(value, path), path, depth)
        elif field.is_repeated:
            self._fill_list(message, field, value, path, depth)
        elif field.message_type is None:
            self._put_scalar(message, field, value)
        else:
            self._take(2)
            part = _part(message, field)
            part.SetInParent()
            self.fill(part, value, path, depth + 1)

    def _fill_list(self, message: Any, field: FieldDescriptor, items: object, path: str, depth: int) -> None:
        if not isinstance(items, list):
            raise TypeError("a list is needed")
        self._take(len(items))
        target, kind = _part(message, field), field.message_type
        are_plain = kind is not None and kind.full_name not in WELL_KNOWN and depth < DEPTH_MAX
        for index, item in enumerate(items):
            try:
                if are_plain and type(item) is dict:
                    self._fill_fields(target.add(), item, f"{path}[{index}]", depth + 1)
                elif kind is not None:
                    self.fill(target.add(), item, f"{path}[{index}]", depth + 1)
                else:
                    self._put_scalar(message, field, item)
            except _REFUSALS as error:
                advice = "; in a URL, repeat the parameter" if isinstance(item, str) and "," in item else ""
                raise _refusal(f"{path}[{index}]", item, f"{error}{advice}") from None

    def _fill_map(self, target: Any, field: Any, entries: Mapping[str, Any], path: str, depth: int) -> None:
        self._take(2 * len(entries))
        key_field, value_field = field.message_type.fields
        for name, item in entries.items():
            try:
                key = self._scalar(key_field, _boolean(name) if key_field.type == field.TYPE_BOOL else name)
                if key in target:
                    raise ValueError("an earlier key is the same number")
                if value_field.message_type is None:
                    target[key] = self._scalar(value_field, item)
                else:
                    self.fill(target[key], item, f"{path}[{shown(name)}]", depth + 2)
            except _REFUSALS as error:
                raise _refusal(f"{path}[{shown(name)}]", item, error) from None

    def _fill_any(self, message: Any, document: Mapping[str, Any], path: str, depth: int) -> None:
        if not document:
            return
        fields = dict(document)
        if not isinstance(url := fields.pop("@type", None), str):
            raise TypeError('it needs the name of its message, as in "@type": "type.googleapis.com/shop.Order"')
        message.type_url = url
        if fields.keys() == {RAW_ANY}:
            message.value = _bytes(fields[RAW_ANY])
            return
        if (kind := self._find_class(url.rpartition("/")[2])) is None:
            raise PayloadError(f"{path} has the type {shown(url)}, which the schema lacks: add the file that has it")
        packed, is_wrapped = kind(), kind.DESCRIPTOR.full_name in WELL_KNOWN
        if is_wrapped and fields.keys() != {"value"}:
            raise TypeError("this type needs the field value, and no other")
        self.fill(packed, fields["value"] if is_wrapped else fields, path, depth + 1)
        message.value = packed.SerializeToString()

    def _put_scalar(self, message: Any, field: FieldDescriptor, value: Any) -> None:
        if isinstance(value, dict) and field.type == field.TYPE_STRING and value.keys() == {"base64"}:
            _merge_raw_text(message, field, _bytes(value["base64"]))
        elif field.is_repeated:
            _part(message, field).append(self._scalar(field, value))
        elif field.is_extension:
            message.Extensions[field] = self._scalar(field, value)
        else:
            setattr(message, field.name, scalar := self._scalar(field, value))
            self._room -= 2 if scalar else 0

    def _scalar(self, field: FieldDescriptor, value: Any) -> Any:
        if (kind := field.cpp_type) == field.CPPTYPE_STRING:
            text = _bytes(value) if field.type == field.TYPE_BYTES else _text(value)
            self._take(len(text))
            return text
        if kind == field.CPPTYPE_BOOL:
            if not isinstance(value, bool):
                raise TypeError("use true or false, without quotes")
            return value
        if kind == field.CPPTYPE_ENUM:
            return _enum_number(field, value)
        if kind in (field.CPPTYPE_DOUBLE, field.CPPTYPE_FLOAT):
            return _float(value, is_short=kind == field.CPPTYPE_FLOAT)
        return _integer(value)

    def _take(self, size: int) -> None:
        """Count bytes that the message has at least."""
        self._room -= size
        if self._room < 0:
            raise TooLargeError(self._bytes_max)


def find_field(kind: Descriptor, name: str, path: str) -> FieldDescriptor:
    """Return a field by any name that JSON allows. Raises PayloadError."""
    if name not in _fields(kind):
        raise _unknown_field(kind, name, path)
    return _fields(kind)[name].descriptor


@lru_cache(maxsize=1024)
def is_map(field: FieldDescriptor) -> bool:
    """Return whether a field is a map."""
    return field.message_type is not None and field.message_type.GetOptions().map_entry


def as_float32(number: float) -> float:
    """Round a number to a field of the type float. Raises OverflowError."""
    rounded: float = _FLOAT.unpack(_FLOAT.pack(number))[0]
    return rounded


def shown(value: object) -> str:
    """Shorten a value for an error message, without unpaired surrogates, which JSON allows but a response does not."""
    if isinstance(value, dict | list):
        return "an object" if isinstance(value, dict) else "a list"
    text = str(value) if isinstance(value, str | Decimal) else json.dumps(value)
    piece = text[:SHOWN_CHARS_MAX].encode(errors="backslashreplace").decode()
    return f"{piece}..." if len(text) > SHOWN_CHARS_MAX else piece


def _refusal(path: str, value: object, reason: object) -> PayloadError:
    text = "it has half of a surrogate pair" if isinstance(reason, UnicodeError) else str(reason)
    return PayloadError(f"{path} cannot be {shown(value)}: {text}")


def _unknown_field(kind: Descriptor, name: str, path: str) -> PayloadError:
    names = ", ".join(known.json_name for known in kind.fields)
    return PayloadError(f"{path} has no field {shown(name)}; its fields are {names or 'none'}")


class _NamedField(NamedTuple):
    """What one name in an object stands for. The attributes of descriptors are slow."""

    descriptor: FieldDescriptor
    attribute: str
    read_text: Callable[[str], str | bytes] | None
    """For a single field of the type string or bytes."""
    rivals: tuple[str, ...]
    """The field's other name, and the names of the other fields in its oneof."""


@lru_cache(maxsize=1024)
def _fields(kind: Any) -> Mapping[str, _NamedField]:
    named = {f"[{each.full_name}]": _NamedField(each, "", None, ()) for each in kind.file.pool.FindAllExtensions(kind)}
    for field in kind.fields:
        group = field.containing_oneof.fields if field.containing_oneof else [field]
        names = sorted({name for each in group for name in (each.name, each.json_name)})
        readers: dict[int, Callable[[str], str | bytes]] = {field.TYPE_STRING: str, field.TYPE_BYTES: _bytes}
        read_text = None if field.is_repeated else readers.get(field.type)
        for name in (field.name, field.json_name):
            named[name] = _NamedField(field, field.name, read_text, tuple(each for each in names if each != name))
    return named


def _part(message: Any, field: FieldDescriptor) -> Any:
    return message.Extensions[field] if field.is_extension else getattr(message, field.name)


def _unique_fields(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        raise ValueError(f"duplicate field among {shown(', '.join(fields))}")
    return fields


def _refuse_constant(name: str) -> None:
    raise ValueError(f"{name} needs quotes")


_decode = json.JSONDecoder(
    object_pairs_hook=_unique_fields, parse_float=Decimal, parse_constant=_refuse_constant
).decode


def _checked_object(document: object, path: str) -> Mapping[str, Any]:
    if not isinstance(document, dict):
        raise PayloadError(f"{path} must be an object, not {shown(document)}")
    return document


def _can_be_null(field: FieldDescriptor) -> bool:
    kind = field.message_type or field.enum_type
    return kind is not None and kind.full_name in (VALUE, NULL) and not field.is_repeated


def _value_field(document: object) -> str:
    """Return the field of google.protobuf.Value that holds some JSON."""
    if type(document) is int and float(document) != document:
        raise ValueError("a Struct has only doubles, which would round it: put it in quotes")
    kinds = {type(None): "null", bool: "bool", str: "string", list: "list", dict: "struct"}
    return f"{kinds.get(type(document), 'number')}_value"


def _fill_from_text(message: Any, text: object) -> None:
    name = message.DESCRIPTOR.full_name
    if isinstance(text, str) and (len(text) <= SHOWN_CHARS_MAX or name.endswith("FieldMask")):
        with suppress(*_REFUSALS, LookupError):
            message.FromJsonString(text)
            return
    raise ValueError(TEXT_FORMS[name])


def _merge_raw_text(message: Message, field: FieldDescriptor, data: bytes) -> None:
    """Only the parser lets bytes that are not UTF-8 into a string. The wrappers write a varint, and a length."""
    tag = UInt64Value(value=field.number << 3 | _LENGTH_DELIMITED).SerializeToString()[1:]
    try:
        message.MergeFromString(tag + (BytesValue(value=data).SerializeToString()[1:] or b"\0"))
    except ProtobufError:
        raise ValueError("this field takes only UTF-8") from None


def _text(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError("a string is needed")
    return value


def _bytes(value: object) -> bytes:
    # Padding is optional, and both alphabets are accepted.
    plain = _text(value).rstrip("=").replace("-", "+").replace("_", "/")
    try:
        return a2b_base64(plain + "=" * (-len(plain) % 4), strict_mode=True)
    except ValueError:
        raise ValueError("bytes must be in base64: encode it, or use a field for text") from None


def _boolean(key: str) -> bool:
    if key not in ("true", "false"):
        raise ValueError("its key must be true or false")
    return key == "true"


def _number(value: object) -> int | Decimal | None:
    """Return a number, which may be in quotes; None for anything else."""
    if isinstance(value, str) and len(value) <= SHOWN_CHARS_MAX and _NUMBER.fullmatch(value):
        with suppress(ArithmeticError):
            return Decimal(value)
    return value if isinstance(value, int | Decimal) and not isinstance(value, bool) else None


def _integer(value: object) -> int:
    number = value if type(value) is int else _number(value)
    if number is not None and not -(2**63) <= number < 2**64:
        raise ValueError("it is out of range")
    if number is None or number != int(number):
        raise ValueError("use an integer")
    return int(number)


def _float(value: object, *, is_short: bool) -> float:
    if isinstance(value, str) and value in _NOT_FINITE:
        return _NOT_FINITE[value]
    if (number := _number(value)) is None:
        raise ValueError('use a number, "NaN", "Infinity" or "-Infinity"')
    with suppress(OverflowError):
        if math.isfinite(rounded := as_float32(float(number)) if is_short else float(number)):
            return rounded
    raise ValueError("it is out of range")


def _enum_number(field: Any, value: object) -> int:
    kind = field.enum_type
    if value is None and kind.full_name == NULL:
        return 0
    if isinstance(value, str) and value.isascii() and value in kind.values_by_name:
        return int(kind.values_by_name[value].number)
    with suppress(ValueError):
        number = _integer(value)
        if not kind.is_closed or number in kind.values_by_number:
            return number
    raise ValueError(f"use one of {', '.join(kind.values_by_name)}")
