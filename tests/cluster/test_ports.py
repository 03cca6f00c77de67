"""A listener's port."""

import asyncio
import socket
from contextlib import suppress

from ottla.cluster.ports import ListeningPort
from ottla.cluster.settings.endpoints import Endpoint
from tests.support.timeouts import LIMIT_S


async def test_a_connection_that_arrives_while_the_listener_stops_is_closed() -> None:
    listening = ListeningPort(Endpoint("KAFKA", "127.0.0.1", 0), None)
    await listening.start_accepting(asyncio.Protocol)
    with socket.create_connection(("127.0.0.1", listening.number)) as client:
        client.setblocking(False)
        # The loop accepts the socket in one iteration, and creates its transport in the next.
        for _ in range(2):
            await asyncio.sleep(0)
        listening.stop_accepting()
        async with asyncio.timeout(LIMIT_S):
            with suppress(ConnectionResetError):
                assert await asyncio.get_running_loop().sock_recv(client, 1) == b""
