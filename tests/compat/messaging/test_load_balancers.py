"""The Python example behind nginx and haproxy, configured as in docs/grpc/networks.md."""

import random
import time
from collections.abc import Callable
from pathlib import Path

import grpc
import pytest

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.v1.messaging_pb2_grpc import MessagingServiceStub
from tests.compat.messaging.programs import build, publishing, working
from tests.compat.proxies.running import SILENCE_S, running
from tests.integration.messaging.grpc_consumer import Stream
from tests.support.example_waits import until
from tests.support.load_balancers import shown
from tests.support.three_nodes import ottla, three_nodes

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("nginx", "haproxy")]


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
