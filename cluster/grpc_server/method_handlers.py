"""Finds and runs the handler of a gRPC method, whichever of the four kinds it is."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from types import AsyncGeneratorType, SimpleNamespace
from typing import Any, cast

import grpc

HandlerFunction = Callable[[Any, Any], Any]
"""Takes the request, or the stream of them, and the context. It is a coroutine function or an async generator."""


def find_handler(services: Iterable[grpc.GenericRpcHandler], path: str) -> Any:
    """Return the `grpc.RpcMethodHandler` for a call's path, or None."""
    # A service finds its method by this part of grpc.HandlerCallDetails.
    details: Any = SimpleNamespace(method=path)
    return next(filter(None, (service.service(details) for service in services)), None)


def function_of(handler: Any) -> HandlerFunction:
    """Return the function of a `grpc.RpcMethodHandler`."""
    function: HandlerFunction = (
        handler.unary_unary or handler.unary_stream or handler.stream_unary or handler.stream_stream
    )
    return function


def run_handler(function: HandlerFunction, request: object, context: Any) -> Awaitable[object]:
    """Return the response of a handler. Responses that it yields are written to `context`, and the result is None."""
    result: Any = function(request, context)
    return _write_all(result, context) if isinstance(result, AsyncGeneratorType) else cast("Awaitable[object]", result)


async def _write_all(responses: AsyncIterator[object], context: Any) -> None:
    async for response in responses:
        await context.write(response)
