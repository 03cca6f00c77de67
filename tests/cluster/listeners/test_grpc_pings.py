"""Clients that ping, to notice that a node is cut off or paused."""

import asyncio
import random

import grpc
import grpc.aio
import pytest

from ottla.cluster.listeners.grpc.server import OPTIONS
from ottla.local.ports import free_base_port

INTERVAL = "grpc.http2.min_ping_interval_without_data_ms"
FASTER = 50
# gRPC disconnects a client that pings too often after about three seconds.
CALM_S = 5.0


class _Idle(grpc.GenericRpcHandler):
    """Accepts a stream and sends nothing."""

    def service(self, _details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler[bytes, bytes] | None:
        async def handle(_requests: object, _context: object) -> None:
            await asyncio.get_running_loop().create_future()

        return grpc.stream_stream_rpc_method_handler(handle)


@pytest.mark.level("nightly")
def test_a_client_that_pings_as_often_as_it_may_is_not_thrown_out() -> None:
    """With all intervals divided by 50, an idle call stays open through many pings."""
    allowed = int(dict(OPTIONS)[INTERVAL])

    async def run() -> None:
        port = free_base_port(1, random.Random())
        faster = [(key, each // FASTER if key == INTERVAL else each) for key, each in OPTIONS]
        server = grpc.aio.server(options=faster)
        server.add_generic_rpc_handlers((_Idle(),))
        server.add_insecure_port(f"127.0.0.1:{port}")
        await server.start()
        pings = [("grpc.keepalive_time_ms", 2 * allowed // FASTER), ("grpc.http2.max_pings_without_data", 0)]
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", options=pings) as channel:
            call: grpc.aio.StreamStreamCall[bytes, bytes] = channel.stream_stream("/a/b")()
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(CALM_S):
                    await call.read()
        await server.stop(grace=0)

    asyncio.run(run())
