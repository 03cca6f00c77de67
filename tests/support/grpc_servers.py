"""The two servers of a gRPC listener, with handlers of a test."""

from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import grpc
import grpc.aio
import pytest

from ottla.cluster.counters import GrpcQueueCounters
from ottla.cluster.grpc_server.admission import QueueLimits
from ottla.cluster.listeners.grpc.server import OPTIONS, ServerFactory, aio_server, burst_server
from ottla.cluster.settings.memory_shares import divide_memory
from tests.support.timeouts import LIMIT_S

LIMITS = QueueLimits.of(1000, divide_memory(None, 512 << 20, ()).grpc_queue)
SERVERS = {"burst": partial(burst_server, LIMITS, GrpcQueueCounters()), "aio": partial(aio_server, 1000)}
BOTH_SERVERS = pytest.mark.parametrize("new_server", SERVERS.values(), ids=SERVERS.keys())
SERVICE = "test"
OWN_CONNECTION = [("grpc.use_local_subchannel_pool", 1)]


class RunningServer:
    def __init__(self, server: grpc.aio.Server) -> None:
        self.server = server
        self.address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        self.channels: list[grpc.aio.Channel] = []

    def connect(self, *options: tuple[str, object]) -> Any:
        """Return a channel with a connection of its own. Methods have the paths /test/NAME."""
        self.channels.append(grpc.aio.insecure_channel(self.address, [*OWN_CONNECTION, *options]))
        return self.channels[-1]


def unary(handler: Callable[..., Any]) -> Any:
    return grpc.unary_unary_rpc_method_handler(handler)


@asynccontextmanager
async def running_server(new_server: ServerFactory, methods: Mapping[str, Any]) -> AsyncIterator[RunningServer]:
    running = RunningServer(new_server(options=OPTIONS))
    running.server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(SERVICE, dict(methods))])
    await running.server.start()
    try:
        yield running
    finally:
        await running.server.stop(None)
        for channel in running.channels:
            # An old grpcio hangs if its last channel is freed while the events of hundreds of calls are unread.
            await channel.close(grace=LIMIT_S)
