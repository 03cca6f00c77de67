"""Limits how many items one request may contain and how long its strings may be: each costs time on the event loop."""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Any, TypeVar, cast

import grpc.aio
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.listeners.grpc.errors import abort
from ottla.cluster.listeners.grpc.limits.request_memory import RequestMemory
from ottla.cluster.listeners.grpc.limits.request_reader import UnreadRequest, ValidatingContext
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.v1 import log_pb2, messaging_pb2

ENTRIES_MAX = 10_000
TEXT_BYTES_MAX = 2**15 - 1
"""Maximum size of a string in UTF-8, as in the Kafka protocol and in the records that store groups."""
TOTAL_ENTRIES_MAX = 100_000
"""Maximum for all lists in a request together. 10,000 partitions with their replicas need less than half of it."""
SHOWN_CHARS_MAX = 40
STREAMS = ("StreamProduce", "StreamFetch", "StreamPublish", "Consume")
"""The calls with a stream of requests."""
WITH_RECORDS = (log_pb2.DESCRIPTOR, messaging_pb2.DESCRIPTOR)

S = TypeVar("S")
Context = grpc.aio.ServicerContext[Any, Any]


def check_entries(request: Message) -> None:
    """Raise InvalidRequestError if one of the request's lists is too long."""
    for field, value in request.ListFields():
        if field.is_repeated and len(value) > ENTRIES_MAX:
            raise InvalidRequestError(
                f"{request.DESCRIPTOR.name}.{field.name} has {len(value)} entries; the maximum is {ENTRIES_MAX}"
            )


async def check_nested_limits(request: Message) -> None:
    """Raise InvalidRequestError if a string is too long, or if all lists together have too many entries.

    Requests with records are skipped: records are the client's own data, and there are many.
    """
    if request.DESCRIPTOR.file in WITH_RECORDS or request.ByteSize() <= TEXT_BYTES_MAX:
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


def bounded(service: S, memory: RequestMemory) -> S:
    """Wrap a service with size checks. A unary call is refused if its request is too large, or if the node is already
    processing many large ones. Streams check their own requests.
    """
    return cast("S", _Bounded(service, memory))


class _Bounded:
    def __init__(self, service: object, memory: RequestMemory) -> None:
        self._service = service
        self._memory = memory

    def __getattr__(self, name: str) -> object:
        method = getattr(self._service, name)
        if name in STREAMS:
            return _without_cycles(_stream(method))
        return _without_cycles(_checked(method, self._memory))


def _without_cycles(method: Callable[[Any, Context], Awaitable[S]]) -> Callable[[Any, Context], Awaitable[S]]:
    """Wrap a call so that an aborted one does not keep its traceback.

    gRPC stores the exception in the call's context. The traceback would refer to the context and the request and thus
    form a reference cycle, which a node's garbage collector may not visit for an hour.
    """

    async def call(request: object, context: Context) -> S:
        try:
            return await method(request, context)
        except grpc.aio.AbortError as error:
            del request, context
            error.__context__ = None
            raise error.with_traceback(None)  # noqa: B904 - it is the same exception

    return call


def _stream(method: Callable[[object, Any], Awaitable[None]]) -> Callable[[object, Context], Awaitable[None]]:
    async def call(requests: object, context: Context) -> None:
        validating_context = ValidatingContext(context)
        await method(requests, validating_context)
        await validating_context.abort_if_refused()

    return call


def _checked(
    method: Callable[[Message, Context], Awaitable[Message]], memory: RequestMemory
) -> Callable[[Message | UnreadRequest, Context], Awaitable[Message]]:
    async def call(request: Message | UnreadRequest, context: Context) -> Message:
        if isinstance(request, UnreadRequest):
            await abort(context, request.refusal)
        try:
            check_entries(request)
            await check_nested_limits(request)
            size = request.ByteSize()
            memory.take_or_refuse(size)
        except OttlaError as error:
            await abort(context, error)
        try:
            return await method(request, context)
        finally:
            memory.release(size)

    return call
