"""The proxy between a chaos test's clients and real nodes."""

import asyncio
from contextlib import closing

from ottla.chaos.targets.client_proxy import ClientProxy
from ottla.chaos.targets.impairments import CLIENTS, Impairment
from ottla.simulator.cluster import until
from tests.support.timeouts import LIMIT_S


def test_a_response_is_held_back_and_a_lost_one_closes_the_connection() -> None:
    async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            async for line in reader:
                writer.write(line)

    async def run() -> None:
        proxy = ClientProxy()
        async with await asyncio.start_server(echo, "127.0.0.1", 0) as node:
            address = await proxy.listen_for(1, f"127.0.0.1:{node.sockets[0].getsockname()[1]}")
            reader, writer = await asyncio.open_connection(*address.split(":"))
            with closing(writer):
                proxy.impairments.set_fault(0, [Impairment("cut", 1, CLIENTS)])
                writer.write(b"late\n")
                await until(lambda: proxy.impairments.hits[0], LIMIT_S, "a response that is held back")
                proxy.impairments.set_fault(0, [Impairment("reset", 1, CLIENTS)])
                assert await reader.readline() == b"late\n"
                writer.write(b"lost\n")
                assert await reader.read() == b""
            await proxy.close()

    asyncio.run(run())
