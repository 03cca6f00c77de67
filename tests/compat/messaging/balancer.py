"""One address for several nodes, like a load balancer."""

import asyncio
import itertools
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from ottla.lab.loop_thread import LoopThread


class Balancer:
    """Forwards each connection to the next node that accepts it."""

    def __init__(self, nodes: Sequence[str]) -> None:
        self._nodes = nodes
        self._turns = itertools.cycle(nodes)

    async def start(self) -> str:
        """Returns the address."""
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        host, port = self._server.sockets[0].getsockname()
        return f"{host}:{port}"

    async def stop(self) -> None:
        """Stop accepting connections. This must run on the loop, where closing connections also modify the server."""
        self._server.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        for _ in self._nodes:
            host, _, port = next(self._turns).rpartition(":")
            with suppress(OSError):
                there, back = await asyncio.open_connection(host, int(port))
                await asyncio.gather(_copy(reader, back), _copy(there, writer))
                return
        writer.close()


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Copy bytes until the reader ends, and then close the writer."""
    with suppress(OSError):
        while some := await reader.read(1 << 16):
            writer.write(some)
            await writer.drain()
    writer.close()


@contextmanager
def balanced(nodes: Sequence[str]) -> Iterator[str]:
    """Run a balancer for the duration of the block, and yield its address."""
    thread = LoopThread(asyncio.new_event_loop(), "balancer")
    balancer = Balancer(nodes)
    address = thread.run(balancer.start())
    try:
        yield address
    finally:
        thread.run(balancer.stop())
        thread.stop_thread()
