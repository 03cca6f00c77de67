"""Runs the handler of a gRPC method, whichever of the four kinds it is."""

import inspect
from collections.abc import Callable
from typing import Any

HandlerFunction = Callable[[Any, Any], Any]
"""Takes the request, or the stream of them, and the context. It is a coroutine function or an async generator."""


def function_of(handler: Any) -> HandlerFunction:
    """Return the function of a `grpc.RpcMethodHandler`."""
    function: HandlerFunction = (
        handler.unary_unary or handler.unary_stream or handler.stream_unary or handler.stream_stream
    )
    return function


async def run_handler(function: HandlerFunction, request: object, context: Any) -> object:
    """Return the response of a handler. Responses that it yields are written to `context`, and the result is None."""
    result = function(request, context)
    if not inspect.isasyncgen(result):
        return await result
    async for response in result:
        await context.write(response)
    return None
