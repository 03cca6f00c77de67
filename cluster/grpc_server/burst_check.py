"""Tries the burst server at a node's start, because any release of grpcio may change the private binding below it."""

import asyncio
from typing import Any

import grpc
import grpc.aio

from ottla.cluster.grpc_server.admission import Queue
from ottla.cluster.grpc_server.burst_server import MAX_CALLS_IN_CORE, BurstServer
from ottla.common.http_proxy import NO_GRPC_PROXY
from ottla.common.node_log import get_logger

log = get_logger("grpc")

TIMEOUT_S = 20.0
"""The check takes milliseconds, unless many nodes start on a busy machine."""
SERVICE = "ottla.Check"
TRAILER = ("ottla-check", "trailer")
CHANNEL_OPTIONS = [NO_GRPC_PROXY, ("grpc.use_local_subchannel_pool", 1)]


class _BindingError(Exception):
    """The binding has accepted the calls of the server, but has done something else."""


async def can_serve_bursts() -> bool:
    """Return whether the burst server works with the installed grpcio. Logs a warning if it does not."""
    try:
        async with asyncio.timeout(TIMEOUT_S):
            await _try_server()
    except Exception as error:  # noqa: BLE001 - an unknown release can fail in any way
        log.warning(
            "this grpcio does not work with the burst server: gRPC is slower, and overload is not refused in time",
            grpcio=grpc.__version__,
            error=repr(error),
            hint="install the grpcio of Ottla's constraints.txt, or set grpc.burst.server.enable=false",
        )
        return False
    return True


async def _try_server() -> None:
    service = _CheckService()
    server = BurstServer([("grpc.so_reuseport", 0)], {}, lambda _method: Queue.NONE, MAX_CALLS_IN_CORE)
    try:
        server.add_generic_rpc_handlers([service.generic_handler()])
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", CHANNEL_OPTIONS) as channel:
            await _try_calls(channel, service)
    finally:
        async with asyncio.timeout(TIMEOUT_S):
            await server.stop(None)


async def _try_calls(channel: Any, service: _CheckService) -> None:
    _expect(await channel.unary_unary(f"/{SERVICE}/Echo")(b"request", metadata=[TRAILER]), b"request")
    refused = channel.unary_unary(f"/{SERVICE}/Echo")(b"")
    _expect((await refused.code(), *await refused.trailing_metadata()), (grpc.StatusCode.UNAVAILABLE, TRAILER))
    stream = channel.unary_stream(f"/{SERVICE}/Wait")(b"response")
    _expect([await stream.read() for _ in range(3)], [b"response"] * 3)
    stream.cancel()
    await service.cancelled.wait()


def _expect(actual: object, expected: object) -> None:
    if actual != expected:
        raise _BindingError(f"expected {expected!r}, got {actual!r}")


class _CheckService:
    def __init__(self) -> None:
        self.cancelled = asyncio.Event()

    def generic_handler(self) -> grpc.GenericRpcHandler:
        methods: Any = {
            "Echo": grpc.unary_unary_rpc_method_handler(self._echo),
            "Wait": grpc.unary_stream_rpc_method_handler(self._wait),
        }
        return grpc.method_handlers_generic_handler(SERVICE, methods)

    async def _echo(self, request: bytes, context: Any) -> bytes:
        if TRAILER not in context.invocation_metadata():
            await context.abort(grpc.StatusCode.UNAVAILABLE, "no header", [TRAILER])
        _expect((context.time_remaining(), "127.0.0.1" in context.peer()), (None, True))
        return request

    async def _wait(self, request: bytes, context: Any) -> None:
        try:
            for _ in range(2):
                context.expect_more()
                await context.write(request)
            await context.write(request)
            await asyncio.Event().wait()
        finally:
            self.cancelled.set()
