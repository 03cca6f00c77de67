"""Counts the streams of gRPC clients, and their errors: those that end a call, and those in its response."""

from collections import Counter
from functools import cache

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from ottla.cluster.console.history.client_streams import ClientStreams
from ottla.cluster.counters import COUNTED_ITEMS_MAX
from ottla.cluster.listeners.grpc.caller import Context
from ottla.cluster.listeners.grpc.dispatcher import CallMetrics
from ottla.cluster.security.caller import Caller
from ottla.errors import ErrorCode, OttlaError
from ottla.v1 import common_pb2, log_pb2, messaging_pb2

COUNTED_BY_SERVICES = (log_pb2.ProduceResponse, log_pb2.FetchResponse, messaging_pb2.PublishResponse)


class ConsoleCallMetrics(CallMetrics):
    """Counts what the console shows about the calls of the gRPC listeners."""

    def __init__(self, streams: ClientStreams, errors: Counter[ErrorCode]) -> None:
        self._streams = streams
        self._errors = errors

    def count_stream(self, caller: Caller, context: Context) -> None:
        """Count a stream until the task that serves it ends."""
        self._streams.add_stream(caller, context)

    def count_error(self, error: OttlaError) -> None:
        """Count the error that has ended a call."""
        self._errors[error.code] += 1

    def count_item_errors(self, response: Message | None) -> None:
        """Count the errors in a response, unless a service has counted them."""
        if response is not None and not isinstance(response, COUNTED_BY_SERVICES):
            _count_items(response, self._errors)


def _count_items(response: Message, errors: Counter[ErrorCode]) -> None:
    items = [response]
    for item in items:
        for field in _fields_with_errors(item.DESCRIPTOR):
            if field.is_repeated:
                items += getattr(item, field.name)[: max(COUNTED_ITEMS_MAX - len(items), 0)]
            elif item.HasField(field.name):
                value = getattr(item, field.name)
                if isinstance(value, common_pb2.Error):
                    errors[ErrorCode(value.code or ErrorCode.UNKNOWN_SERVER_ERROR)] += 1
                else:
                    items.append(value)


@cache
def _fields_with_errors(kind: Descriptor) -> tuple[FieldDescriptor, ...]:
    return tuple(
        field
        for field in kind.fields
        if (inner := field.message_type)
        and inner.file.package == kind.file.package
        and not inner.GetOptions().map_entry
        and (inner is common_pb2.Error.DESCRIPTOR or _fields_with_errors(inner))
    )
