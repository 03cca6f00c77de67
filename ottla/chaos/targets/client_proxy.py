"""A TCP proxy between clients and real nodes, which holds back or loses the nodes' responses."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from functools import partial

from ottla.chaos.targets.impairments import CLIENTS, Impairments
from ottla.cluster.peers.network import PeerGoneError
from ottla.common.concurrency import run_until_first_ends

PROXIED_FAULTS = ("stalls", "late-responses", "lost-responses")
"""The kinds of faults that need the proxy."""
READ_BYTES = 1 << 16


class ClientProxy:
    """Forwards connections to nodes, and applies `impairments` to the bytes that the nodes send."""

    def __init__(self) -> None:
        self.impairments = Impairments(random.Random())
        self._servers: list[asyncio.Server] = []
        self._connections: dict[asyncio.Task[None], asyncio.StreamWriter] = {}

    async def listen_for(self, node: int, address: str) -> str:
        """Listen on a free port for clients of a node's listener. Both addresses are host:port."""
        host, _, port = address.rpartition(":")
        server = await asyncio.start_server(partial(self._forward, node, host, int(port)), host, 0)
        self._servers.append(server)
        return f"{host}:{server.sockets[0].getsockname()[1]}"

    async def close(self) -> None:
        """Stop listening, and end all connections."""
        for server in self._servers:
            server.close()
        self.impairments.heal_all()
        for to_client in self._connections.values():
            to_client.transport.abort()
        await asyncio.gather(*self._connections)

    async def _forward(
        self, node: int, host: str, port: int, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter
    ) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._connections[task] = to_client
        task.add_done_callback(self._connections.pop)
        # The client sees each of these errors as a closed connection.
        with closing(to_client), suppress(OSError, PeerGoneError):
            from_node, to_node = await asyncio.open_connection(host, port)
            with closing(to_node):
                impair = partial(self.impairments.pass_through, node, CLIENTS)
                await run_until_first_ends(_copy(from_client, to_node), _copy(from_node, to_client, impair))


async def _copy(
    source: asyncio.StreamReader, target: asyncio.StreamWriter, impair: Callable[[], Awaitable[None]] | None = None
) -> None:
    while data := await source.read(READ_BYTES):
        if impair is not None:
            await impair()
        target.write(data)
        await target.drain()
