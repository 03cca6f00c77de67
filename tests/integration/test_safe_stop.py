"""SIGTERM makes a real node wait while the cluster needs it, and a second signal ends the wait."""

import asyncio
import signal
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

from ottla import Admin, Producer
from ottla.local import processes
from ottla.local.cluster import LocalCluster
from tests.integration.conftest import running
from tests.integration.groups_lab import until
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("ci")


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """Three nodes that wait an hour for their permission to stop."""
    yield from running(tmp_path / "cluster", {"safe.stop.timeout.ms": "3600000"})


def test_a_node_serves_until_it_may_stop_or_gets_a_second_signal(cluster: LocalCluster) -> None:
    first, second, third = cluster.nodes

    async def run() -> None:
        async with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap) as producer:
            await admin.create_topic("orders", partitions=1)
            await asyncio.to_thread(cluster.stop, 1)
            processes.send(second, signal.SIGTERM)
            await until(lambda: "waiting to stop" in second.log.read_text(encoding="utf-8"), "a line about the wait")
            await producer.send_and_wait("orders", b"written while node 2 waits")
        cluster.start(1)
        assert await asyncio.to_thread(processes.wait_gone, second, LIMIT_S)
        await until(lambda: httpx.get(f"{first.http_url}/startupz", trust_env=False).is_success, "a started node")

        processes.send(third, signal.SIGTERM)
        await until(lambda: "waiting to stop" in third.log.read_text(encoding="utf-8"), "a line about the wait")
        await asyncio.to_thread(cluster.stop, 3)
        assert "leaderships move first" in third.log.read_text(encoding="utf-8")

    asyncio.run(run())
