"""Limits how many items one request may contain and how long its strings may be: each costs time on the event loop."""

from collections.abc import Iterator, Sequence
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.kraft.metadata.errors import InvalidRequestError

ENTRIES_MAX = 10_000
TEXT_BYTES_MAX = 2**15 - 1
"""Maximum size of a string in UTF-8, as in the Kafka protocol and in the records that store groups."""
TOTAL_ENTRIES_MAX = 100_000
"""Maximum for all lists in a request together. 10,000 partitions with their replicas need less than half of it."""
SHOWN_CHARS_MAX = 40


def check_entries(request: Message) -> None:
    """Raise InvalidRequestError if one of the request's lists is too long."""
    for field, value in request.ListFields():
        if field.is_repeated and len(value) > ENTRIES_MAX:
            raise InvalidRequestError(
                f"{request.DESCRIPTOR.name}.{field.name} has {len(value)} entries; the maximum is {ENTRIES_MAX}"
            )


async def check_nested_limits(request: Message) -> None:
    """Raise InvalidRequestError if a string is too long, or if all lists together have too many entries."""
    if request.ByteSize() <= TEXT_BYTES_MAX:
        return
    yield_budget = YieldBudget()
    entries = 0
    for field, values in _fields(request):
        await yield_budget.pause()
        entries += len(values)
        if entries > TOTAL_ENTRIES_MAX:
            raise InvalidRequestError(
                f"the lists of this {request.DESCRIPTOR.name} have more than {TOTAL_ENTRIES_MAX} entries in total"
            )
        if field.type == field.TYPE_STRING:
            _check_texts(field, values)


def _check_texts(field: FieldDescriptor, texts: Sequence[str]) -> None:
    for text in texts:
        # A character has at most four bytes.
        if 4 * len(text) > TEXT_BYTES_MAX and (size := len(text.encode())) > TEXT_BYTES_MAX:
            raise InvalidRequestError(
                f"{field.full_name} has {size} bytes, {text[:SHOWN_CHARS_MAX]!r}...: the maximum is {TEXT_BYTES_MAX}"
            )


def _fields(message: Message) -> Iterator[tuple[FieldDescriptor, Sequence[Any]]]:
    """Yield the fields that are set in a message and in nested ones. Maps yield two lists: their keys and values."""
    for field, value in message.ListFields():
        kind = field.message_type
        if kind is not None and kind.GetOptions().map_entry:
            yield kind.fields_by_name["key"], list(value)
            yield kind.fields_by_name["value"], list(value.values())
            continue
        values = value if field.is_repeated else (value,)
        yield field, values
        if kind is not None:
            for item in values:
                yield from _fields(item)
