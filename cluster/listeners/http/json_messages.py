"""Decodes requests from the JSON of a body, or from the query of a URL."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import cast
from urllib.parse import parse_qs

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from ottla.cluster.limits.item_limits import Body
from ottla.cluster.messaging.delays.due_time import LONG_DELAY_ADVICE
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.payloads.errors import PayloadError
from ottla.payloads.json_to_protobuf import fill_message, find_field, is_map, parse_json, shown
from ottla.v1.messaging_pb2 import PublishRequest

PARAMETERS_MAX = 512
"""Enough for a number and an offset for each partition of a Read."""
_DELAY_OUT_OF_RANGE = re.compile(r"\S*(delayMs|delay_ms) cannot be .*out of range")


def read_json[M: Message](kind: type[M], body: Body) -> M:
    """Decode a message. Raises InvalidRequestError with the position, also for unknown fields."""
    try:
        # `json.loads` would also accept bytes in UTF-16, which the size check does not understand.
        document = parse_json(str(body, "utf-8"))
    except ValueError as error:
        raise InvalidRequestError(f"the body is not valid JSON: {shown(str(error))}") from None
    with _as_invalid_request(kind):
        fill_message(message := kind(), document)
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
    with _as_invalid_request(kind):
        for name, values in parameters.items():
            texts.setdefault(find_field(descriptor, name, descriptor.name), []).extend(values)
        fill_message(message := kind(), {field.json_name: _json_value(field, each) for field, each in texts.items()})
    return message


def _json_value(field: FieldDescriptor, texts: list[str]) -> object:
    if is_map(field):
        entries = {key: value for key, _, value in (text.partition(":") for text in texts) if value}
        if len(entries) < len(texts):
            raise InvalidRequestError(
                f"{field.json_name} is {shown(', '.join(texts))}: use KEY:VALUE, once for each key"
            )
        return entries
    if field.is_repeated:
        return texts
    if len(texts) > 1:
        raise InvalidRequestError(f"the query has {field.json_name} {len(texts)} times: give it once")
    if field.type != field.TYPE_BOOL:
        return texts[0]
    if texts[0] not in ("true", "false"):
        raise InvalidRequestError(f"{field.json_name} is {shown(texts[0])!r}: use true or false")
    return texts[0] == "true"


@contextmanager
def _as_invalid_request(kind: type[Message]) -> Iterator[None]:
    try:
        yield
    except PayloadError as error:
        is_long_delay = kind is PublishRequest and _DELAY_OUT_OF_RANGE.match(str(error))
        raise InvalidRequestError(f"{error}. {LONG_DELAY_ADVICE}" if is_long_delay else str(error)) from None
