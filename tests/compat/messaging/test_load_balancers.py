"""The Python example behind load balancers, configured as in docs/grpc/networks.md."""

import asyncio
import random
import shutil
import time
from collections.abc import Callable
from pathlib import Path

import grpc
import pytest

from ottla import Admin
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub
from tests.compat.messaging.programs import build, publishing, received, working
from tests.compat.proxies.running import SILENCE_S, running
from tests.integration.messaging.grpc_consumer import Stream
from tests.support.example_waits import until
from tests.support.load_balancers import shown
from tests.support.three_nodes import ottla, three_nodes
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("nginx", "haproxy")]

PROXIES = ["nginx", "haproxy", *(["envoy"] if shutil.which("envoy") else [])]
"""Neither Debian nor conda-forge has Envoy, so it takes part only where it is installed."""
TLS_WITHOUT_LOGINS = {
    "listener.security.protocol.map": "GRPC:SSL,HTTP:PLAINTEXT,KAFKA:SSL,PEER:SSL",
    "super.users": "User:ANONYMOUS",
}


@pytest.mark.parametrize(("proxy", "fault"), [("nginx", LocalCluster.kill), ("haproxy", LocalCluster.pause)])
def test_programs_go_on_behind_a_load_balancer(
    proxy: str, fault: Callable[[LocalCluster, int], int], tmp_path: Path
) -> None:
    programs, output = build("python", tmp_path / "programs"), tmp_path / "lines"
    port = free_base_port(1, random.Random()) + 1
    folder = tmp_path / "proxy"
    folder.mkdir()
    arguments = [f"127.0.0.1:{port}", "orders"]
    create = ("topics", "create", "orders", "--partitions", "3", "--replication-factor", "3")
    with three_nodes(tmp_path / "cluster") as cluster:
        ottla(cluster, *create)
        with running(proxy, shown(proxy, cluster, port), port, folder), working(programs, arguments, output):
            with publishing(programs, arguments):
                until(output, 1)
            until(output, 100)
            with grpc.insecure_channel(arguments[0]) as channel:
                # The default keepalives must hold an idle stream open for longer than the proxy's timeout.
                idle = Stream(MessagingServiceStub(channel), "idle", ["orders"], start="START_POSITION_LATEST")
                time.sleep(2 * SILENCE_S)
                assert not idle.has_ended, idle.ended
                idle.cancel()
            with publishing(programs, arguments):
                until(output, 101)
                fault(cluster, 1)
            until(output, 200)


async def create_orders(cluster: LocalCluster) -> None:
    async with Admin(cluster.admin_access()) as admin:
        await admin.create_topic("orders", partitions=3)


@pytest.mark.parametrize("has_tls", [False, True], ids=["plain", "TLS"])
@pytest.mark.parametrize("proxy", PROXIES)
def test_programs_go_on_through_a_rolling_restart(proxy: str, has_tls: bool, tmp_path: Path) -> None:
    programs, output = build("python", tmp_path / "programs"), tmp_path / "lines"
    port, folder = free_base_port(1, random.Random()) + 1, tmp_path / "proxy"
    folder.mkdir()
    arguments = [f"127.0.0.1:{port}", "orders"]
    with three_nodes(tmp_path / "cluster", secure=has_tls, settings=TLS_WITHOUT_LOGINS if has_tls else {}) as cluster:
        asyncio.run(create_orders(cluster))
        with running(proxy, shown(proxy, cluster, port), port, folder), working(programs, arguments, output):
            for node_id in (1, 2, 3):
                with publishing(programs, arguments):
                    until(output, 100 * node_id - 99)
                    cluster.stop(node_id)
                    cluster.start(node_id)
                    asyncio.run(cluster.wait_serving([node_id], LIMIT_S))
                until(output, 100 * node_id)
    assert len(set(received(output))) == 300
