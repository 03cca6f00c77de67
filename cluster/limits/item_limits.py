"""Limits the number of items in a request body before it is decoded: three bytes of JSON can become sixty bytes of
memory, and two bytes of protobuf a hundred.
"""

from collections.abc import Iterator
from functools import cache
from typing import NamedTuple, cast

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError

ITEMS_MAX = 200_000
"""For JSON, where every value is an item. Enough for 10,000 records with five headers each."""
PROTO_ITEMS_MAX = 100_000
"""For protobuf, where the items are the nested messages and the entries of lists and maps."""
FIELDS_MAX = 6 * PROTO_ITEMS_MAX
"""Maximum number of fields that are counted one by one, which takes some 300 ms. Enough for items that are records."""
FIELDS_PER_STEP = 10_000
ESTIMATED_BYTES_MAX = 4 << 20
"""Longer bodies are always counted field by field, because unknown and overwritten fields take memory, too."""
VARINT_MAX = 10
CONTINUATION_BYTES = bytes(range(128, 256))
TAG_MASK = 2**32 - 1
"""A decoder may ignore a tag's higher bits."""

Body = bytes | bytearray


class _Item(NamedTuple):
    """What follows a tag that adds to the items."""

    inner: dict[int, _Item] | None = None
    """For a message: its own items, by tag."""
    is_packed: bool = False


class TooManyItemsError(OttlaError):
    """The request has more items than allowed."""

    code = ErrorCode.RECORD_LIST_TOO_LARGE


VARINT, EIGHT_BYTES, WITH_LENGTH, GROUP, GROUP_END, FOUR_BYTES = range(6)
FIXED_SIZES = {EIGHT_BYTES: 8, FOUR_BYTES: 4, GROUP: 0, GROUP_END: 0}


def check_json(body: Body) -> None:
    """Raise TooManyItemsError if a JSON body has too many items. Invalid JSON passes: the decoder refuses it later."""
    plain = body.replace(rb"\\", b"").replace(rb"\"", b"")
    quotes = plain.count(b'"')
    if quotes <= 2 * ITEMS_MAX:
        outside = b"".join(plain.split(b'"')[::2])
        if sum(outside.count(mark) for mark in b"[{,") <= ITEMS_MAX:
            return
    raise _too_many(ITEMS_MAX, "values")


def check_proto(body: Body, kind: type[Message]) -> None:
    """Raise TooManyItemsError if a protobuf body has too many items, and InvalidRequestError if it is malformed."""
    for _ in check_proto_in_steps(body, kind):
        pass


def check_proto_in_steps(body: Body, kind: type[Message]) -> Iterator[None]:
    """Like `check_proto`, but yield whenever the caller should let the event loop run."""
    descriptor = cast("Descriptor", kind.DESCRIPTOR)
    if len(body) <= ESTIMATED_BYTES_MAX and _estimate(body, descriptor) <= PROTO_ITEMS_MAX:
        # Counting every field would cost more than decoding the message.
        return
    try:
        yield from _count(body, _items_by_tag(descriptor))
    except IndexError:
        raise InvalidRequestError(f"the body is not a valid {descriptor.full_name}") from None


def _estimate(body: Body, kind: Descriptor) -> int:
    """Return a number that the items cannot exceed. One pass: a count for each mark would hold the loop."""
    marks = _first_bytes(kind)
    return len(body) if marks is None else len(body) - len(body.translate(None, marks))


@cache
def _first_bytes(kind: Descriptor) -> bytes | None:
    """Return the bytes with which an item can begin. None means any: the entries of a packed list have no tags."""
    marks: set[int] = set()
    messages = [_items_by_tag(kind)]
    while messages:
        for tag, item in messages.pop().items():
            if item.is_packed:
                return None
            # A decoder also accepts a tag that is padded with further bytes.
            marks.update((tag, tag | 128) if tag < 128 else (tag & 127 | 128,))
            messages.append(item.inner or {})
    return bytes(marks)


@cache
def _items_by_tag(kind: Descriptor) -> dict[int, _Item]:
    """A lookup in the descriptor would cost several times as much as counting a field. No request type is recursive."""
    items: dict[int, _Item] = {}
    for field in kind.fields:
        tag = field.number << 3
        if field.message_type is not None:
            items[tag | WITH_LENGTH] = _Item(_items_by_tag(field.message_type))
        elif field.is_repeated and field.type in (FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES):
            items[tag | WITH_LENGTH] = _Item()
        elif field.is_repeated:
            # A decoder accepts both forms for any list of numbers. No request has a list of fixed-size ones.
            items[tag | VARINT], items[tag | WITH_LENGTH] = _Item(), _Item(is_packed=True)
    return items


def _count(body: Body, known: dict[int, _Item]) -> Iterator[None]:
    """Count the items and fields at all depths. Raises TooManyItemsError, and IndexError if a field is truncated."""
    position, end, fields, items = 0, len(body), 0, 0
    outer: list[tuple[int, dict[int, _Item]]] = []
    while position < end or outer:
        if position >= end:
            position = end
            end, known = outer.pop()
            continue
        if (fields := fields + 1) > FIELDS_MAX:
            raise _too_many(FIELDS_MAX, "fields")
        if not fields % FIELDS_PER_STEP:
            yield
        tag, position = _varint(body, position)
        wire, start = tag & 7, position
        if wire == VARINT:
            _, position = _varint(body, position)
        elif wire == WITH_LENGTH:
            size, start = _varint(body, position)
            if (position := start + size) > end:
                raise IndexError
        elif wire in FIXED_SIZES:
            position += FIXED_SIZES[wire]
        else:
            raise IndexError
        if (item := known.get(tag & TAG_MASK)) is None:
            continue
        items += len(body[start:position].translate(None, CONTINUATION_BYTES)) if item.is_packed else 1
        if items > PROTO_ITEMS_MAX:
            raise _too_many(PROTO_ITEMS_MAX, "list entries and nested messages")
        if item.inner is not None:
            outer.append((end, known))
            position, end, known = start, position, item.inner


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


def _too_many(limit: int, what: str) -> TooManyItemsError:
    return TooManyItemsError(f"the request has more than {limit} {what}: split it into several requests")
