"""Limits the number of items in a request body before it is decoded: three bytes of JSON can become sixty bytes of
memory, and two bytes of protobuf a hundred.
"""

from collections.abc import Iterator
from functools import cache
from typing import cast

from google.protobuf.descriptor import Descriptor
from google.protobuf.message import Message

from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError

ITEMS_MAX = 200_000
"""Enough for 10,000 records with five headers each."""
FIELDS_MAX = 100_000
"""Maximum number of fields that are counted one by one, which takes some 50 ms."""
FIELDS_PER_STEP = 10_000
VARINT_MAX = 10

Body = bytes | bytearray
_MessageFields = dict[int, "_MessageFields"]
"""The fields of a message that are messages themselves, by tag."""


class TooManyItemsError(OttlaError):
    """The request has more items than allowed."""

    code = ErrorCode.RECORD_LIST_TOO_LARGE


VARINT, EIGHT_BYTES, WITH_LENGTH, GROUP, GROUP_END, FOUR_BYTES = range(6)


def check_json(body: Body) -> None:
    """Raise TooManyItemsError if a JSON body has too many items. Invalid JSON passes: the decoder refuses it later."""
    plain = body.replace(rb"\\", b"").replace(rb"\"", b"")
    quotes = plain.count(b'"')
    if quotes <= 2 * ITEMS_MAX:
        outside = b"".join(plain.split(b'"')[::2])
        if sum(outside.count(mark) for mark in b"[{,") <= ITEMS_MAX:
            return
    raise _too_many(ITEMS_MAX)


def check_proto(body: Body, kind: type[Message]) -> None:
    """Raise TooManyItemsError if a protobuf body has too many items, and InvalidRequestError if it is malformed."""
    for _ in check_proto_in_steps(body, kind):
        pass


def check_proto_in_steps(body: Body, kind: type[Message]) -> Iterator[None]:
    """Like `check_proto`, but yield whenever the caller should let the event loop run."""
    descriptor = cast("Descriptor", kind.DESCRIPTOR)
    if sum(map(body.count, _tag_bytes(descriptor))) <= FIELDS_MAX:
        # Each item begins with one of these bytes. Counting every field would cost more than decoding the message.
        return
    try:
        yield from _count(body, _message_fields(descriptor))
    except IndexError:
        raise InvalidRequestError(f"the body is not a valid {descriptor.full_name}") from None


@cache
def _tag_bytes(kind: Descriptor) -> frozenset[bytes]:
    """Return the first bytes of all fields that are repeated or contain messages."""
    marks: set[bytes] = set()
    kinds, seen = [kind], {kind}
    while kinds:
        for field in kinds.pop().fields:
            inner = field.message_type
            if inner is not None and inner not in seen:
                seen.add(inner)
                kinds.append(inner)
            if field.is_repeated or inner is not None:
                # Tags of fields up to number 15 have one byte; for longer tags, comparing the first byte is enough.
                wires = (WITH_LENGTH, VARINT, EIGHT_BYTES, FOUR_BYTES)
                tags = (field.number << 3 | wire for wire in wires[: 1 if inner else 4])
                marks.update(bytes((tag & 127 | (128 if tag > 127 else 0),)) for tag in tags)
    return frozenset(marks)


@cache
def _message_fields(kind: Descriptor) -> _MessageFields:
    """A lookup in the descriptor would cost several times as much as counting a field. No request type is recursive."""
    return {
        field.number << 3 | WITH_LENGTH: _message_fields(field.message_type)
        for field in kind.fields
        if field.message_type is not None
    }


def _count(body: Body, messages: _MessageFields) -> Iterator[None]:
    """Count the fields at all depths. Raises TooManyItemsError, and IndexError if a field is truncated."""
    position, end, count = 0, len(body), 0
    outer: list[tuple[int, _MessageFields]] = []
    while position < end or outer:
        if position >= end:
            position = end
            end, messages = outer.pop()
            continue
        if (count := count + 1) > FIELDS_MAX:
            raise _too_many(FIELDS_MAX)
        if not count % FIELDS_PER_STEP:
            yield
        tag, position = _varint(body, position)
        wire = tag & 7
        if wire == VARINT:
            _, position = _varint(body, position)
        elif wire == WITH_LENGTH:
            size, position = _varint(body, position)
            if size > end - position:
                raise IndexError
            if tag in messages:
                outer.append((end, messages))
                end, messages = position + size, messages[tag]
            else:
                position += size
        elif wire in (EIGHT_BYTES, FOUR_BYTES):
            position += 8 if wire == EIGHT_BYTES else 4
        elif wire not in (GROUP, GROUP_END):
            raise IndexError


def _varint(body: Body, position: int) -> tuple[int, int]:
    """Return a number and the position after it."""
    if body[position] < 128:
        return body[position], position + 1
    value = 0
    for shift in range(VARINT_MAX):
        byte = body[position + shift]
        value |= (byte & 127) << 7 * shift
        if byte < 128:
            return value, position + shift + 1
    raise IndexError


def _too_many(limit: int) -> TooManyItemsError:
    return TooManyItemsError(f"the request has more than {limit} values: split it into several requests")
