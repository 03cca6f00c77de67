"""One node with its console."""

import asyncio
import json
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, NamedTuple, cast

from ottla.chaos.targets.impairments import ImpairedDisk, Impairments
from ottla.client.admin import Admin
from ottla.cluster.node.node import Node
from ottla.cluster.node.platform import HostPlatform, MountedDisk
from ottla.cluster.settings.node_config import load
from ottla.local.ports import free_base_port
from tests.cluster.console.served_site import SiteClients
from tests.support.timeouts import LIMIT_S


class SlowDiskPlatform(HostPlatform):
    def __init__(self) -> None:
        super().__init__()
        self.impairments = Impairments(random.Random())

    def mount(self, log_dir: str) -> MountedDisk:
        return cast("MountedDisk", ImpairedDisk(super().mount(log_dir), 1, self.impairments))


class OneNode(NamedTuple):
    node: Node
    platform: SlowDiskPlatform
    site: SiteClients
    admin: Admin
    addresses: dict[str, str]

    async def ask_api(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        data = b"" if body is None else json.dumps(body).encode()
        response = await self.site.call(f"/api/v1{path}", {"Content-Type": "application/json"}, method, data)
        return response.status, json.loads(response.body)


@asynccontextmanager
async def one_node(folder: Path, *settings: str) -> AsyncIterator[OneNode]:
    listeners = ",".join(f"{name}://127.0.0.1:0" for name in ("GRPC", "HTTP", "KAFKA"))
    peer = f"PEER://127.0.0.1:{free_base_port(1, random.Random()) + 1}"
    platform = SlowDiskPlatform()
    node = Node(load(None, {}, [f"log.dir={folder}", f"listeners={listeners},{peer}", *settings]), platform)
    async with asyncio.timeout(LIMIT_S), asyncio.TaskGroup() as tasks:
        tasks.create_task(node.run_node())
        await node.serving.wait()
        assert node.broker is not None
        found = node.broker.image.brokers[1].listeners
        addresses, site = (
            {name: f"{host}:{port}" for name, (host, port) in found.items()},
            SiteClients(found["HTTP"].port),
        )
        try:
            async with Admin(addresses["GRPC"]) as admin:
                yield OneNode(node, platform, site, admin, addresses)
        finally:
            site.close_clients()
        node.stop()
