"""Finds the errors of single items in a response, such as those of its partitions."""

from collections.abc import Iterator
from functools import cache

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from ottla.cluster.counters import COUNTED_ITEMS_MAX
from ottla.v1 import common_pb2


def item_errors(response: Message) -> Iterator[tuple[common_pb2.Error, Message]]:
    """Yield the first errors, each with its item."""
    items = [response]
    for item in items:
        for field in fields_with_errors(item.DESCRIPTOR):
            if field.is_repeated:
                items += getattr(item, field.name)[: max(COUNTED_ITEMS_MAX - len(items), 0)]
            elif item.HasField(field.name):
                value = getattr(item, field.name)
                if isinstance(value, common_pb2.Error):
                    yield value, item
                else:
                    items.append(value)


@cache
def fields_with_errors(kind: Descriptor) -> tuple[FieldDescriptor, ...]:
    """Return the fields of a message that are errors, or may contain some."""
    return tuple(
        field
        for field in kind.fields
        if (inner := field.message_type)
        and inner.file.package == kind.file.package
        and not inner.GetOptions().map_entry
        and (inner is common_pb2.Error.DESCRIPTOR or fields_with_errors(inner))
    )
