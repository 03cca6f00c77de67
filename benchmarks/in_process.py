"""Runs a node in the process that measures it, so that each iteration of its event loop can be measured."""

import asyncio
import random
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NamedTuple

from ottla.cluster.event_loop.garbage import keep_pauses_short
from ottla.cluster.node.node import Node
from ottla.cluster.settings.node_config import load
from ottla.local.ports import free_base_port


class Turns:
    """Measures the longest iteration of the event loop, in seconds of this thread's processor time."""

    def __init__(self) -> None:
        self.longest_s = 0.0
        self._loop = asyncio.get_running_loop()
        self._last_s = time.thread_time()
        self._handle = self._loop.call_soon(self._turn)

    def _turn(self) -> None:
        now_s = time.thread_time()
        self.longest_s = max(self.longest_s, now_s - self._last_s)
        self._last_s = now_s
        self._handle = self._loop.call_soon(self._turn)

    def stop(self) -> float:
        """Stop, and return the longest iteration so far."""
        self._handle.cancel()
        return self.longest_s


class Ports(NamedTuple):
    """The ports on which a node listens at 127.0.0.1."""

    grpc: int
    http: int
    kafka: int


@asynccontextmanager
async def one_node(folder: str) -> AsyncIterator[Ports]:
    """Run a cluster of one node. Yields its ports once it serves."""
    port = free_base_port(1, random.Random())
    ports = Ports(port + 1, port + 301, port + 201)
    listeners = {"GRPC": ports.grpc, "HTTP": ports.http, "KAFKA": ports.kafka, "PEER": port + 101}
    listening = ",".join(f"{name}://127.0.0.1:{each}" for name, each in listeners.items())
    settings = [
        "node.id=1",
        f"controller.quorum.voters=1@127.0.0.1:{port + 101}",
        f"listeners={listening}",
        f"log.dir={folder}/node",
    ]
    node = Node(load(None, {}, settings))
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(node.run_node())
        await node.serving.wait()
        # A server process does the same at its start.
        keep_pauses_short()
        yield ports
        node.stop()
