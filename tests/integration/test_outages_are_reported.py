"""When clients cannot write, `cluster check`, the console, the dashboard and a critical alert all say so."""

import asyncio
import json
import os
import random
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from ottla import Admin, Producer
from ottla.client.cluster_check import check_cluster
from ottla.errors import OttlaError
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.integration.test_monitoring import busy, configured, until
from tests.support.prometheus import MONITORING, Prometheus
from tests.support.timeouts import LIMIT_S

pytestmark = [pytest.mark.level("nightly"), pytest.mark.needs("prometheus", "loop-devices"), pytest.mark.timeout(900)]

DASHBOARD = json.loads((MONITORING / "grafana/dashboards/ottla.json").read_text(encoding="utf-8"))
TILES = {panel["title"]: panel["targets"][0] for panel in DASHBOARD["panels"] if panel["type"] == "stat"}
REJECTING = TILES["Partitions rejecting writes"]["expr"]
ACKNOWLEDGED = "sum(ottla_write_latency_seconds_count)"
DISK_BYTES, FREE_BYTES = 200 << 20, 8 << 20


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """Three nodes, each with a small disk of its own."""
    cluster = LocalCluster.init(tmp_path / "cluster", base_port=free_base_port(3, random.Random()))
    with ExitStack() as cleanup:
        for node in cluster.nodes:
            disk = str(cluster.folder / f"node{node.node_id}")
            subprocess.run(["mount", "--mkdir", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "disk", disk], check=True)
            cleanup.callback(subprocess.run, ["umount", "--lazy", disk], check=True)
        cleanup.callback(cluster.down)
        asyncio.run(cluster.up())
        yield cluster


@pytest.fixture
def prometheus(tmp_path: Path, cluster: LocalCluster) -> Iterator[Prometheus]:
    server = Prometheus(tmp_path, configured(cluster))
    try:
        yield server
    finally:
        server.stop()


def fill_disk(cluster: LocalCluster, node_id: int) -> None:
    disk = cluster.folder / f"node{node_id}"
    space = os.statvfs(disk)
    with (disk / "filler").open("wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, space.f_bavail * space.f_frsize - FREE_BYTES)


def console_health(cluster: LocalCluster) -> str:
    """Return the level and the sentence at the top of node 1's console."""
    with urllib.request.urlopen(f"http://{cluster.node(1).http}/api/v1/health", timeout=LIMIT_S) as response:
        return "{level}: {sentence}".format_map(json.load(response))


async def write(cluster: LocalCluster, timeout_s: float) -> None:
    """Write a record to every partition of `orders`."""
    async with Producer(cluster.bootstrap, delivery_timeout_s=timeout_s) as producer:
        for partition in range(3):
            await producer.send_and_wait("orders", b"order", partition=partition)


async def create_orders(cluster: LocalCluster, prometheus: Prometheus, replicas: int = 3, min_isr: int = 2) -> None:
    async with Admin(cluster.bootstrap) as admin:
        configs = {"min.insync.replicas": str(min_isr)}
        await admin.create_topic("orders", partitions=3, replication_factor=replicas, configs=configs)
    await write(cluster, LIMIT_S)
    await until(lambda: prometheus.value(REJECTING) == "0" and not prometheus.critical(), "a healthy cluster")


async def assert_reported(cluster: LocalCluster, prometheus: Prometheus, in_check: str, in_console: str) -> None:
    await until(lambda: "OttlaWritesRefused" in prometheus.critical(), "the alert")
    assert int(prometheus.value(REJECTING)) > 0
    await until(lambda: in_console in console_health(cluster), "the console's health")
    assert console_health(cluster).startswith("critical: ")
    assert in_check in "; ".join((await check_cluster(cluster.bootstrap)).problems)
    with pytest.raises(OttlaError):
        await write(cluster, 2)


@pytest.mark.parametrize(
    ("replicas", "min_isr", "dead", "in_check", "in_console"),
    [
        (3, 2, [2, 3], "there is no controller", "cannot reach a controller"),
        (1, 1, [3], "there is no leader for orders-", "1 partition of orders has no leader"),
        (3, 3, [3], "writes with acks=all fail in orders-0", "3 partitions of orders have too few in-sync replicas"),
    ],
    ids=["no quorum", "no leader", "too few in-sync replicas"],
)
async def test_dead_nodes_that_stop_writes_are_reported(
    cluster: LocalCluster,
    prometheus: Prometheus,
    *,
    replicas: int,
    min_isr: int,
    dead: list[int],
    in_check: str,
    in_console: str,
) -> None:
    await create_orders(cluster, prometheus, replicas, min_isr)
    for node_id in dead:
        cluster.kill(node_id)
    await assert_reported(cluster, prometheus, in_check, in_console)


async def test_full_disks_are_critical_only_when_they_stop_writes(
    cluster: LocalCluster, prometheus: Prometheus
) -> None:
    await create_orders(cluster, prometheus)
    async with busy(cluster):
        fill_disk(cluster, 3)
        await until(lambda: {"OttlaBrokerIsDegraded", "OttlaUnderReplicated"} <= prometheus.firing(), "the warnings")
        await write(cluster, LIMIT_S)
        assert (prometheus.value(REJECTING), prometheus.critical()) == ("0", set())
        assert console_health(cluster).startswith("warning: ")
    fill_disk(cluster, 1)
    fill_disk(cluster, 2)
    await until(lambda: "OttlaWritesRefused" in prometheus.critical(), "the alert")
    acknowledged = prometheus.value(ACKNOWLEDGED)
    await assert_reported(cluster, prometheus, "writes with acks=all fail in orders-0", "because of full disks")
    assert int(prometheus.value(ACKNOWLEDGED)) == int(acknowledged) > 0


async def test_a_dead_cluster_is_critical_and_its_tiles_have_no_value(
    cluster: LocalCluster, prometheus: Prometheus
) -> None:
    await create_orders(cluster, prometheus)
    for node in cluster.nodes:
        cluster.kill(node.node_id)
    await until(lambda: "OttlaNoController" in prometheus.critical(), "the alert")
    for title, target in TILES.items():
        # A query over the dashboard's range would end with the last value before the outage.
        assert target["instant"], title
        await until(lambda target=target: not prometheus.has(target["expr"]), f"no value in {title}")
    assert (await check_cluster(cluster.bootstrap)).problems
