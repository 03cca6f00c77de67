"""Nodes release what they have kept for short-lived clients with unique names.

The clients run for eight minutes. OTTLA_TEST_CHURN_S sets another duration in seconds.
"""

import os
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from statistics import median

import psutil
import pytest

from ottla.client.errors import BrokerError
from ottla.errors import ErrorCode
from ottla.local import processes
from ottla.local.cluster import LocalCluster
from ottla.sync import Admin
from tests.integration.churn.clients import ShortLivedClients
from tests.integration.conftest import running
from tests.support.timeouts import LIMIT_S

DURATION_S = float(os.environ.get("OTTLA_TEST_CHURN_S", "480"))
WARM_UP_S = 30.0
EXPIRY_S = 240.0
"""A Pull's member leaves after 30 s, its group expires after a minute, and periodic checks find that."""
GROWTH_MAX = 1.05
MEMORY_SAMPLES = 5
SETTINGS = {
    "offsets.retention.minutes": "1",
    "producer.id.expiration.ms": "60000",
    "transactional.id.expiration.ms": "60000",
    "log.retention.check.interval.ms": "10000",
    "group.initial.rebalance.delay.ms": "0",
    # The warm-up must reach all partitions, because the first record of each opens files.
    "offsets.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
    "share.coordinator.state.topic.num.partitions": "3",
}

pytestmark = [pytest.mark.level("nightly"), pytest.mark.timeout(DURATION_S + 3 * EXPIRY_S + 5 * LIMIT_S)]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """Three nodes on which everything that can expire does so after a minute."""
    yield from running(tmp_path / "cluster", SETTINGS)


def node_processes(cluster: LocalCluster) -> dict[int, psutil.Process]:
    return {node.node_id: psutil.Process(processes.pid(node)) for node in cluster.nodes}


def resources(cluster: LocalCluster, admin: Admin) -> dict[str, int]:
    """Count the topics, and the open files and metric series of all nodes together, because leaders may move."""
    series = 0
    for node in cluster.nodes:
        with urllib.request.urlopen(f"http://{node.http}/metrics", timeout=LIMIT_S) as page:
            series += sum(not line.startswith(b"#") for line in page)
    open_files = sum(process.num_fds() for process in node_processes(cluster).values())
    return {"topics": len(admin.topics()), "open files": open_files, "metric series": series}


def delete_share_groups(admin: Admin) -> None:
    """Delete those without members. Share groups never expire."""
    for group in admin.groups(types=["share"]):
        try:
            admin.delete_group(group.group_id)
        except BrokerError as error:
            if error.code != ErrorCode.NON_EMPTY_GROUP:
                raise


def run_clients(cluster: LocalCluster, admin: Admin, clients: ShortLivedClients, seconds: float) -> dict[int, float]:
    """Run one client after the other. Returns the resident memory of each node at the end, in MB."""
    nodes, deadline_s = node_processes(cluster), time.monotonic() + seconds
    samples = []
    while time.monotonic() < deadline_s:
        for run_client in clients.kinds:
            run_client()
        delete_share_groups(admin)
        samples.append({node: process.memory_info().rss / 2**20 for node, process in nodes.items()})
    memory = {node: round(median(sample[node] for sample in samples[-MEMORY_SAMPLES:]), 1) for node in nodes}
    print(f"after {len(samples)} clients of each kind: {resources(cluster, admin)}, memory {memory}")
    return memory


def wait_until(condition: Callable[[], bool]) -> bool:
    """Return whether a condition has become true in the time in which everything expires."""
    deadline_s = time.monotonic() + EXPIRY_S
    while not (is_true := condition()) and time.monotonic() < deadline_s:
        time.sleep(2)
    return is_true


def have_groups_ended(admin: Admin) -> bool:
    delete_share_groups(admin)
    return not admin.groups() and not any(topic.name.endswith(".retry-log") for topic in admin.topics())


def test_nodes_release_what_they_have_kept_for_short_lived_clients(cluster: LocalCluster) -> None:
    with Admin(cluster.bootstrap) as admin:
        clients = ShortLivedClients(cluster, admin)
        run_clients(cluster, admin, clients, WARM_UP_S)
        assert wait_until(lambda: have_groups_ended(admin)), (admin.groups(), resources(cluster, admin))
        before = resources(cluster, admin)
        half_time = run_clients(cluster, admin, clients, DURATION_S / 2)
        end = run_clients(cluster, admin, clients, DURATION_S / 2)
        after: dict[str, int] = {}

        def is_released() -> bool:
            has_ended = have_groups_ended(admin)
            after.update(resources(cluster, admin))
            return has_ended and all(after[name] <= GROWTH_MAX * before[name] for name in before)

        assert wait_until(is_released), (before, after, admin.groups())
    print(f"warmed up: {before}; at the end: {after}")
    assert all(end[node] < GROWTH_MAX * half_time[node] for node in end), (half_time, end)
