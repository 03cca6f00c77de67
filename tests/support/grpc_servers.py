"""A node's gRPC server, with handlers of a test."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import grpc
import grpc.aio

from ottla.cluster.grpc_transport.call_memory import CallMemory
from ottla.cluster.grpc_transport.headers import Status
from ottla.cluster.grpc_transport.policy import ServerPolicy
from ottla.cluster.grpc_transport.server import Server
from ottla.cluster.grpc_transport.server_call import Handler
from ottla.cluster.listeners.grpc.logins import AnonymousLogins
from ottla.cluster.listeners.grpc.registration import refuse_unknown_method
from ottla.cluster.ports import ListeningPort, SocketSecurity
from ottla.cluster.settings.endpoints import Endpoint
from ottla.cluster.settings.memory_shares import GrpcShares, divide_memory
from tests.support.timeouts import LIMIT_S

SHARES = divide_memory(2 << 30, 0, ()).grpc
POLICY = ServerPolicy(Status(grpc.StatusCode.UNAVAILABLE, "stopping"), Status(grpc.StatusCode.UNAVAILABLE, "no memory"))
OWN_CONNECTION = [("grpc.use_local_subchannel_pool", 1)]


class RunningServer:
    def __init__(self, server: Server, port: int) -> None:
        self.server = server
        self.port = port
        self.address = f"127.0.0.1:{port}"
        self.channels: list[grpc.aio.Channel] = []

    def connect(self, *options: tuple[str, object]) -> Any:
        """Return a channel with a connection of its own."""
        self.channels.append(grpc.aio.insecure_channel(self.address, [*OWN_CONNECTION, *options]))
        return self.channels[-1]


@asynccontextmanager
async def running_server(
    handlers: Mapping[str, Handler],
    shares: GrpcShares = SHARES,
    policy: ServerPolicy = POLICY,
    security: SocketSecurity | None = None,
) -> AsyncIterator[RunningServer]:
    """Serve the handlers by their paths."""
    listening = ListeningPort(Endpoint("GRPC", "127.0.0.1", 0), security)
    server = Server(listening, CallMemory(shares.held_bytes, shares.incomplete_bytes), policy)
    running = RunningServer(server, listening.number)
    await server.start(handlers, partial(refuse_unknown_method, AnonymousLogins("GRPC")))
    try:
        yield running
    finally:
        await server.stop()
        for channel in running.channels:
            # An old grpcio hangs if its last channel is freed while the events of hundreds of calls are unread.
            await channel.close(grace=LIMIT_S)
