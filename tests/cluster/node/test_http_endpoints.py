"""A node can be monitored as soon as it starts."""

import asyncio

from ottla.cluster.node.http_endpoints import HttpEndpoints
from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.settings.endpoints import Endpoint
from ottla.cluster.settings.node_config import NodeConfig
from tests.support.timeouts import LIMIT_S


async def ask(port: int, path: str, host: str, origin: str = "") -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    headers = f"Host: {host}\r\nOrigin: {origin}\r\nConnection: close"
    writer.write(f"GET {path} HTTP/1.1\r\n{headers}\r\n\r\n".encode())
    answer = await reader.read()
    writer.close()
    return answer


async def test_a_node_that_reads_its_folder_is_alive_and_says_what_it_does() -> None:
    """Recovery after a crash may take minutes; a restart by a liveness probe would start it over."""

    config = NodeConfig(
        node_id=1,
        controller_quorum_voters="1@a:1",
        http_allowed_hosts="b.example",
        http_allowed_origins="https://shop.example, https://d.example",
    )
    endpoint = Endpoint("HTTP", "127.0.0.1", 0)
    watch = HttpEndpoints(config, [endpoint, Endpoint("GRPC", "127.0.0.1", 0)], NodeSecurity(config))
    told = {"HTTP": endpoint._replace(host="a.example")}
    async with asyncio.timeout(LIMIT_S), asyncio.TaskGroup() as tasks:
        running = tasks.create_task(watch.serve_endpoints(told))
        (listener,) = watch.listeners
        await listener.opened.wait()
        assert b" 200 OK" in await ask(listener.port, "/livez", "a.example")
        ready = await ask(listener.port, "/readyz", "b.example")
        assert b" 503 " in ready
        assert b"the node is starting and checks its logs" in ready
        assert b" 421 " in await ask(listener.port, "/livez", "c.example")
        for origin in ("https://shop.example", "https://d.example"):
            answer = await ask(listener.port, "/livez", "a.example", origin)
            assert f"Access-Control-Allow-Origin: {origin}\r\n".encode() in answer
        running.cancel()
