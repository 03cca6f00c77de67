"""The programs of docs/guides/grpc.md behind nginx and haproxy, configured as documented."""

import random
import re
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.compat.messaging.programs import blocks, in_python
from tests.compat.messaging.test_grpc_page import publishing, received, working
from tests.compat.messaging.test_publish_over_http import ottla, three_nodes
from tests.compat.proxies.running import SILENCE_S, running
from tests.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("nginx", "haproxy")]


def shown(proxy: str, cluster: LocalCluster, port: int) -> str:
    """Return the page's configuration with this test's ports."""
    (text,) = blocks(proxy)
    for number, each in enumerate(cluster.nodes, start=1):
        text = text.replace(f"127.0.0.1:1909{number}", each.grpc)
        text = text.replace(f"port 1939{number}", f"port {each.http.rpartition(':')[2]}")
    return re.sub(r":?\b9091\b", f"127.0.0.1:{port}", text)


def until(output: Path, count: int) -> None:
    """Wait until the workers have received `count` distinct records."""
    ends_s = time.monotonic() + LIMIT_S
    while len(set(received(output))) < count:
        errors = output.with_suffix(".errors").read_text("utf-8")[-2000:]
        assert time.monotonic() < ends_s, f"{len(set(received(output)))} of {count}: {errors}"
        time.sleep(0.05)


@pytest.mark.parametrize(("proxy", "fault"), [("nginx", LocalCluster.kill), ("haproxy", LocalCluster.pause)])
def test_programs_go_on_behind_a_load_balancer(
    proxy: str, fault: Callable[[LocalCluster, int], int], tmp_path: Path
) -> None:
    programs, output = in_python(tmp_path / "programs"), tmp_path / "lines"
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
            # Stay idle for longer than the proxy's timeout. Heartbeats must keep the streams open.
            time.sleep(2 * SILENCE_S)
            assert not output.with_suffix(".errors").read_text("utf-8")
            with publishing(programs, arguments):
                until(output, 101)
                fault(cluster, 1)
            until(output, 200)
