"""Runs the procedures of the runbook on a live cluster: growth, a lost directory, a lost majority."""

import asyncio
import random
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from ottla.local import processes
from ottla.local.cluster import LocalCluster
from ottla.local.layout import LocalNode
from ottla.local.ports import free_base_port
from tests.integration.operations.commands import ottla, until_ottla_says
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """Three nodes that have not been started."""
    made = LocalCluster.init(tmp_path / "c", base_port=free_base_port(3, random.Random()))
    try:
        yield made
    finally:
        made.down()


def _folder(node: LocalNode) -> Path:
    return Path(str(node.settings()["log.dir"]))


def test_one_node_becomes_three_by_an_edit_of_the_list(cluster: LocalCluster) -> None:
    """Afterwards, the topic survives the loss of the first node."""
    first = cluster.node(1)
    listed = str(first.settings()["controller.quorum.voters"])
    whole = first.config.read_text(encoding="utf-8")
    first.config.write_text(whole.replace(listed, listed.split(",", maxsplit=1)[0]), encoding="utf-8")
    cluster.start(1)
    asyncio.run(cluster.wait_serving([1]))
    ottla(cluster, "topics create orders --partitions 2 --replication-factor 1")
    first.config.write_text(whole, encoding="utf-8")
    cluster.start(2)
    cluster.start(3)
    asyncio.run(cluster.wait_serving([2, 3]))
    cluster.stop(1)
    cluster.start(1)
    asyncio.run(cluster.wait_serving([1]))
    assert "orders" in ottla(cluster, "topics list")
    ottla(cluster, "topics reassign --replication-factor 3 --wait")
    cluster.kill(1)
    until_ottla_says(cluster, "topics describe orders --json", '"leader": 2')


def test_a_lost_folder_and_then_a_lost_majority(cluster: LocalCluster) -> None:
    asyncio.run(cluster.up())
    ottla(cluster, "topics create orders")
    cluster.kill(2)
    shutil.rmtree(_folder(cluster.node(2)))
    cluster.start(2)
    asyncio.run(cluster.wait_serving([2]))
    for node_id in (1, 2, 3):
        cluster.kill(node_id)
    shutil.rmtree(_folder(cluster.node(1)))
    survivor = cluster.node(3)
    assert "with 1 topic;" in ottla(cluster, f"quorum recover --config {survivor.config} --look")
    assert "only voter" in ottla(cluster, f"quorum recover --config {survivor.config} --yes")
    cluster.start(3)
    asyncio.run(cluster.wait_serving([3]))
    cluster.start(1)
    cluster.start(2)
    assert processes.wait_gone(cluster.node(2), LIMIT_S), "it was left behind and goes on"
    assert "recovered without this node" in processes.last_lines(cluster.node(2), 3)
    cluster.start(2)
    asyncio.run(cluster.wait_serving([1, 2, 3]))
    ottla(cluster, "cluster check --wait 60s")
