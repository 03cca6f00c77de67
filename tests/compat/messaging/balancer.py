"""One address for several nodes, like a load balancer."""

import asyncio
import itertools
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from ottla.lab.loop_thread import LoopThread


class Balancer:
    """Takes each connection to the next node that accepts one."""

    def __init__(self, nodes: Sequence[str]) -> None:
        self._nodes = nodes
        self._turns = itertools.cycle(nodes)

    async def start(self) -> str:
        """Returns the address."""
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        host, port = self._server.sockets[0].getsockname()
        return f"{host}:{port}"

    async def stop(self) -> None:
        """Take no more connections. On the loop: those that end there touch the server, too."""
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
    """The end of one side is that of the other."""
    with suppress(OSError):
        while some := await reader.read(1 << 16):
            writer.write(some)
            await writer.drain()
    writer.close()


@contextmanager
def balanced(nodes: Sequence[str]) -> Iterator[str]:
    """The address, which serves within the block."""
    thread = LoopThread(asyncio.new_event_loop(), "balancer")
    balancer = Balancer(nodes)
    address = thread.run(balancer.start())
    try:
        yield address
    finally:
        thread.run(balancer.stop())
        thread.stop_thread()
