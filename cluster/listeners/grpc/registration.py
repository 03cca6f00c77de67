"""Connects a gRPC server to the dispatcher and the handlers.

gRPC reads the request of a unary call before it runs the method. So every method is registered as one that takes a
stream of bytes, which looks the same to clients, and the dispatcher reads and decodes after the login.

Only generic handlers are used: for every call, grpc.aio's server waits for all registered methods at once.
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import closing
from functools import partial
from typing import Any

import grpc
import grpc.aio
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from grpc_health.v1 import health, health_pb2
from grpc_reflection.v1alpha import reflection, reflection_pb2

from ottla.cluster.grpc_server.caller import Context
from ottla.cluster.grpc_server.errors import abort
from ottla.cluster.grpc_server.method_handlers import HandlerFunction, run_handler
from ottla.cluster.limits.request_decoding import decode_request
from ottla.cluster.limits.stream_limiter import StreamLimiter
from ottla.cluster.listeners.grpc.dispatcher import Dispatcher
from ottla.cluster.listeners.grpc.logins import Logins
from ottla.cluster.listeners.grpc.table import METHODS, STANDARD_REQUEST_BYTES_MAX
from ottla.errors import OttlaError


def rpc_handlers(services: Iterable[object], dispatcher: Dispatcher, logins: Logins) -> list[grpc.GenericRpcHandler]:
    """Return a server's handlers for the capitalized methods of `services`. Raises KeyError for one without a row."""
    by_service = defaultdict[str, dict[str, Any]](dict)
    for service in services:
        for method in (METHODS[name] for name in dir(service) if name[0].isupper()):
            descriptor, handler = method.descriptor, getattr(service, method.name)
            steps = dispatcher.serve_stream if descriptor.server_streaming else dispatcher.serve_unary
            kind: Any = (
                grpc.stream_stream_rpc_method_handler
                if descriptor.server_streaming
                else grpc.stream_unary_rpc_method_handler
            )
            serve = _without_cycles(partial(steps, logins, method, handler))
            encode = GetMessageClass(descriptor.output_type).SerializeToString
            by_service[descriptor.containing_service.full_name][method.name] = kind(serve, None, encode)
    return [grpc.method_handlers_generic_handler(name, methods) for name, methods in by_service.items()]


def reflection_handler(services: Iterable[str], logins: Logins, streams: StreamLimiter) -> grpc.GenericRpcHandler:
    """Return gRPC's reflection service, which needs a login but no rights."""
    name = "ServerReflectionInfo"
    servicer = reflection.aio.ReflectionServicer((*services, reflection.SERVICE_NAME))

    async def serve(context: Context) -> None:
        try:
            caller, login = await logins.log_in_call(name, context)
            with closing(streams.open_slot(caller.principal)):
                async with logins.session(caller, login):
                    await run_handler(servicer.ServerReflectionInfo, _reflection_requests(context), context)
        except OttlaError as error:
            await abort(context, error)

    handler: Any = grpc.stream_stream_rpc_method_handler(
        _without_cycles(serve), None, reflection_pb2.ServerReflectionResponse.SerializeToString
    )
    return grpc.method_handlers_generic_handler(reflection.SERVICE_NAME, {name: handler})


async def _reflection_requests(context: Context) -> AsyncIterator[Message]:
    while (data := await context.read()) is not grpc.aio.EOF:
        yield await decode_request(reflection_pb2.ServerReflectionRequest, data, STANDARD_REQUEST_BYTES_MAX)


def health_handler(states: health.aio.HealthServicer) -> grpc.GenericRpcHandler:
    """Return gRPC's health service, for a listener without logins."""

    async def serve(function: HandlerFunction, context: Context) -> object:
        kind = health_pb2.HealthCheckRequest
        try:
            request = await decode_request(kind, await context.read(), STANDARD_REQUEST_BYTES_MAX)
        except OttlaError as error:
            await abort(context, error)
        return await run_handler(function, request, context)

    encode = health_pb2.HealthCheckResponse.SerializeToString
    methods: Any = {
        "Check": grpc.stream_unary_rpc_method_handler(_without_cycles(partial(serve, states.Check)), None, encode),
        "Watch": grpc.stream_stream_rpc_method_handler(_without_cycles(partial(serve, states.Watch)), None, encode),
    }
    return grpc.method_handlers_generic_handler(health.SERVICE_NAME, methods)


def _without_cycles(serve: Callable[[Context], Awaitable[object]]) -> Callable[[object, Context], Awaitable[object]]:
    """Wrap a method so that an aborted call does not keep its traceback.

    gRPC stores the exception in the call's context. The traceback would refer to the context and the request and thus
    form a reference cycle, which a node's garbage collector may not visit for an hour.
    """

    async def serve_call(requests: object, context: Context) -> object:
        try:
            return await serve(context)
        except grpc.aio.AbortError as error:
            del requests, context
            error.__context__ = None
            raise error.with_traceback(None)  # noqa: B904 - it is the same exception

    return serve_call
