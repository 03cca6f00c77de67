"""A whole node in the fuzzer's own process, whose handlers can be called without a socket."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from unittest.mock import patch

from ottla.cluster.listeners.grpc.dispatcher import Dispatcher
from ottla.cluster.listeners.grpc.logins import AnonymousLogins
from ottla.cluster.listeners.grpc.registration import RpcHandlers, rpc_handlers
from ottla.cluster.listeners.grpc.server import GrpcListener, GrpcServices
from ottla.cluster.node.node import Node
from ottla.cluster.settings.node_config import load
from tests.support.timeouts import LIMIT_S

SETTINGS = (
    "listeners=GRPC://127.0.0.1:0,PEER://127.0.0.1:0",
    "group.initial.rebalance.delay.ms=0",
    "offsets.topic.num.partitions=3",
    "log.retention.check.interval.ms=500",
    # A long session, because the node shares its CPU with the fuzzer's callers.
    "broker.session.timeout.ms=20000",
)


class OpenListener:
    """The address of a node's gRPC listener, and its services."""

    def __init__(self) -> None:
        self.address = ""
        self.services: RpcHandlers = {}

    def opened(self, listener: GrpcListener, services: GrpcServices, dispatcher: Dispatcher) -> None:
        """Record the address, and the handler of each path."""
        self.address = f"127.0.0.1:{listener.port}"
        self.services = rpc_handlers(services, dispatcher, AnonymousLogins(listener.endpoint.name))


@asynccontextmanager
async def running(folder: Path) -> AsyncIterator[OpenListener]:
    """Run a node for the duration of the block. If the node fails earlier, its error is raised."""
    found = OpenListener()
    start = GrpcListener.start

    async def start_and_tell(listener: GrpcListener, services: GrpcServices, dispatcher: Dispatcher) -> None:
        found.opened(listener, services, dispatcher)
        await start(listener, services, dispatcher)

    node = Node(load(None, {}, (f"log.dir={folder}", *SETTINGS)))
    with patch.object(GrpcListener, "start", start_and_tell):
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(node.run_node(), name="node")
            async with asyncio.timeout(LIMIT_S):
                await node.serving.wait()
            yield found
            node.stop()
