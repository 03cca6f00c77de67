"""Counts the errors of gRPC calls: those that end a call, and those in its response."""

from collections import Counter
from collections.abc import Awaitable
from functools import cache

import grpc.aio
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message
from google.rpc.error_details_pb2 import ErrorInfo
from google.rpc.status_pb2 import Status

from ottla.cluster.counters import COUNTED_ITEMS_MAX
from ottla.cluster.listeners.grpc.caller import Context
from ottla.errors import ErrorCode
from ottla.v1 import common_pb2, log_pb2, messaging_pb2

STATUS_KEY = "grpc-status-details-bin"
COUNTED_BY_SERVICES = (log_pb2.ProduceResponse, log_pb2.FetchResponse, messaging_pb2.PublishResponse)


async def count_call_errors(
    call: Awaitable[Message | None], context: Context, errors: Counter[ErrorCode]
) -> Message | None:
    """Return the response of a call. That of a stream is None."""
    try:
        response = await call
    except grpc.aio.AbortError:
        status, info = Status.FromString(dict(context.trailing_metadata()).get(STATUS_KEY, b"")), ErrorInfo()
        if any(detail.Unpack(info) for detail in status.details):
            errors[ErrorCode[info.reason]] += 1
        raise
    if response is not None and not isinstance(response, COUNTED_BY_SERVICES):
        _count_items(response, errors)
    return response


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
