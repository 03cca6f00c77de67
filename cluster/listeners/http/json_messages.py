"""Decodes messages from JSON with protobuf's mapping: https://protobuf.dev/programming-guides/json.

Protobuf's own decoder is only used for rare types. It checks each character of a string with a regular expression,
which blocks the event loop for half a second if the string is long. It also accepts any string for bytes, so a client
that writes `value` instead of `valueText` would publish garbage.
"""

import json
from binascii import a2b_base64
from collections.abc import Iterable, Mapping
from functools import cache
from typing import Any, cast
from urllib.parse import parse_qs

from google.protobuf import json_format
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from ottla.cluster.limits.item_limits import Body
from ottla.kraft.metadata.errors import InvalidRequestError

SHOWN_CHARS_MAX = 60
"""Maximum number of characters of a client's input in an error message."""
WELL_KNOWN = "google.protobuf."
"""Prefix of the types whose JSON differs from their fields."""
MAP_KEY_CHARS_MAX = 249
"""The longest keys are the names of topics."""
PARAMETERS_MAX = 512
"""Enough for a number and an offset for each partition of a Read."""


def read_json[M: Message](kind: type[M], body: Body) -> M:
    """Decode a message. Raises InvalidRequestError with the position, also for unknown fields."""
    try:
        # `json.loads` would also accept bytes in UTF-16, which the size check does not understand.
        document = json.loads(str(body, "utf-8"), object_pairs_hook=_unique_fields)
    except (ValueError, RecursionError) as error:
        raise InvalidRequestError(f"the body is not valid JSON: {_shown(str(error))}") from None
    message = kind()
    _fill(message, document, cast("Descriptor", kind.DESCRIPTOR).name)
    return message


def read_query[M: Message](kind: type[M], query: str) -> M:
    """Decode a message from the query of a URL, with the names and values of JSON. Raises InvalidRequestError.

    A list repeats its parameter, and so does a map, with values of the form `KEY:VALUE`.
    """
    if not query.isascii():
        raise InvalidRequestError("the query has characters that are not ASCII: use percent-encoding")
    try:
        parameters = parse_qs(query, keep_blank_values=True, errors="strict", max_num_fields=PARAMETERS_MAX)
    except ValueError:
        raise InvalidRequestError(f"the query must be UTF-8, with at most {PARAMETERS_MAX} parameters") from None
    descriptor = cast("Descriptor", kind.DESCRIPTOR)
    texts: dict[FieldDescriptor, list[str]] = {}
    for name, values in parameters.items():
        texts.setdefault(_field(descriptor, name, descriptor.name), []).extend(values)
    message = kind()
    _fill(message, {field.json_name: _json_value(field, values) for field, values in texts.items()}, descriptor.name)
    return message


def _json_value(field: FieldDescriptor, texts: list[str]) -> object:
    if _is_map(field):
        entries = {key: value for key, _, value in (text.partition(":") for text in texts) if value}
        if len(entries) < len(texts):
            raise InvalidRequestError(
                f"{field.json_name} is {_shown(', '.join(texts))}: use KEY:VALUE, once for each key"
            )
        return entries
    if field.is_repeated:
        return texts
    if len(texts) > 1:
        raise InvalidRequestError(f"the query has {field.json_name} {len(texts)} times: give it once")
    if field.type != field.TYPE_BOOL:
        return texts[0]
    if texts[0] not in ("true", "false"):
        raise InvalidRequestError(f"{field.json_name} is {_shown(texts[0])!r}: use true or false")
    return texts[0] == "true"


def _is_map(field: FieldDescriptor) -> bool:
    return field.message_type is not None and field.message_type.GetOptions().map_entry


def _unique_fields(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        raise ValueError(f"duplicate field among {_shown(', '.join(fields))}")
    return fields


def _fill(message: Message, document: object, path: str) -> None:
    """Set the fields of a message. Errors name its position by `path`."""
    if not isinstance(document, dict):
        raise InvalidRequestError(f"{path} must be an object, not {_shown(document)}")
    kind = cast("Descriptor", message.DESCRIPTOR)
    for name, value in document.items():
        field = _field(kind, name, path)
        if value is None:
            continue
        label = f"{path}.{name}"
        try:
            _set(message, field, value, label)
        except (json_format.ParseError, ValueError, TypeError) as error:
            reason = _expected_form(field) or _shown(str(error))
            raise InvalidRequestError(f"{label} cannot be {_shown(value)}: {reason}") from None


def _expected_form(field: FieldDescriptor) -> str | None:
    """Explain the types for which protobuf's own errors do not say what to write."""
    if field.enum_type is not None:
        return f"use one of {', '.join(field.enum_type.values_by_name)}"
    if field.message_type is not None and field.message_type.name == "Timestamp":
        return "use a time such as 2026-01-31T12:00:00Z; in a URL, write a plus sign as %2B"
    if field.type == field.TYPE_INT32:
        return (
            "each item must be one integer; in a URL, repeat the parameter" if field.is_repeated else "use an integer"
        )
    return None


def _field(kind: Descriptor, name: str, path: str) -> FieldDescriptor:
    field = _fields(kind).get(name)
    if field is None:
        names = ", ".join(known.json_name for known in kind.fields)
        raise InvalidRequestError(f"{path} has no field {_shown(name)}; its fields are {names}")
    return field


def _set(message: Message, field: FieldDescriptor, value: Any, label: str) -> None:
    kind = field.message_type
    is_text = field.type in (field.TYPE_STRING, field.TYPE_BYTES)
    if not is_text and (kind is None or _is_map(field) or kind.full_name.startswith(WELL_KNOWN)):
        if _has_long_text(value):
            raise ValueError("it is too long")
        json_format.ParseDict({field.json_name: value}, message)
        return
    if field.is_repeated and not isinstance(value, list):
        raise TypeError("a list is needed")
    target = getattr(message, field.name)
    if is_text and field.is_repeated:
        target.extend(_text(field, item) for item in value)
    elif is_text:
        setattr(message, field.name, _text(field, value))
    elif field.is_repeated:
        for index, item in enumerate(value):
            _fill(target.add(), item, f"{label}[{index}]")
    else:
        target.SetInParent()
        _fill(target, value, label)


def _has_long_text(value: object) -> bool:
    if isinstance(value, dict):
        return any(len(key) > MAP_KEY_CHARS_MAX or _is_long(item) for key, item in value.items())
    return _is_long(value)


def _is_long(value: object) -> bool:
    return isinstance(value, str) and len(value) > SHOWN_CHARS_MAX


def _text(field: FieldDescriptor, value: object) -> str | bytes:
    """Return a string or decoded bytes. Raises TypeError, ValueError."""
    if not isinstance(value, str):
        raise TypeError("a string is needed")
    if field.type == field.TYPE_STRING:
        return value
    # Padding is optional, and both alphabets are accepted.
    plain = value.rstrip("=").replace("-", "+").replace("_", "/")
    try:
        return a2b_base64(plain + "=" * (-len(plain) % 4), strict_mode=True)
    except ValueError:
        raise ValueError("bytes must be in base64; there are other fields for text") from None


@cache
def _fields(kind: Descriptor) -> Mapping[str, FieldDescriptor]:
    """Return the fields by both names that JSON allows."""
    fields: Iterable[FieldDescriptor] = kind.fields
    return {name: field for field in fields for name in (field.json_name, field.name)}


def _shown(value: object) -> str:
    """Shorten a value for an error message, without unpaired surrogates, which JSON allows but a response does not."""
    if isinstance(value, dict | list):
        return "an object" if isinstance(value, dict) else "a list"
    text = value if isinstance(value, str) else json.dumps(value)
    piece = text[:SHOWN_CHARS_MAX].encode(errors="backslashreplace").decode()
    return f"{piece}..." if len(text) > SHOWN_CHARS_MAX else piece
