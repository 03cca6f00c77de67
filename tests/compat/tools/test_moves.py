"""Tools that reassign partitions with a throttle: kafka-reassign-partitions and topicctl."""

import asyncio
import json
import random
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from ottla.client.admin import Admin
from ottla.client.producer import Producer
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.compat.clients.programs import go, java
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

HERE = Path(__file__).parent
TOOL = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"
RATE = 1_000_000
SECONDS = 6
TOPICCTL = "github.com/segmentio/topicctl/cmd/topicctl"
CLUSTER = """
meta: {{name: harness, environment: test, region: here, description: Three nodes.}}
spec: {{bootstrapAddrs: ["{bootstrap}"]}}
"""
TOPIC = """
meta: {{name: {name}, cluster: harness, environment: test, region: here, description: Fruit.}}
spec:
  partitions: {partitions}
  replicationFactor: 2
  retentionMinutes: {minutes}
  placement: {placement}
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """Three nodes."""
    folder = tmp_path_factory.mktemp("moves") / "cluster"
    made = LocalCluster.init(folder, base_port=free_base_port(3, random.Random()))
    try:
        asyncio.run(made.up())
        yield made
    finally:
        made.down()


def _run(command: list[str]) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


async def _fill(bootstrap: str, topic: str) -> None:
    async with Admin(bootstrap) as admin:
        await admin.create_topic(topic, assignments=[[1, 2]])
    async with Producer(bootstrap) as producer:
        for _ in range(SECONDS * 10):
            await producer.send(topic, random.randbytes(RATE // 10))
        await producer.flush()


async def _settings(bootstrap: str, topic: str) -> dict[str, str]:
    async with Admin(bootstrap) as admin:
        (found,) = await admin.topics([topic])
        return dict(found.configs)


@pytest.mark.needs("java")
def test_kafkas_tool_moves_partitions_with_a_throttle(cluster: LocalCluster, tmp_path: Path) -> None:
    asyncio.run(_fill(cluster.bootstrap, "moves"))
    moves = tmp_path / "moves.json"
    wanted = {"topic": "moves", "partition": 0, "replicas": [3, 2]}
    moves.write_text(json.dumps({"version": 1, "partitions": [wanted]}))
    tool = [*java(HERE / "pom.xml", tmp_path / "jars"), TOOL]
    tool += ["--bootstrap-server", cluster.nodes[0].kafka, "--reassignment-json-file", str(moves)]
    began_s = time.monotonic()
    said = _run([*tool, "--execute", "--throttle", str(RATE)])
    assert f"The inter-broker throttle limit was set to {RATE} B/s" in said
    assert "Successfully started partition reassignment for moves-0" in said
    set_ = asyncio.run(_settings(cluster.bootstrap, "moves"))
    assert set_["follower.replication.throttled.replicas"] == "0:3"
    while "moves-0 is completed" not in (said := _run([*tool, "--verify"])):
        assert time.monotonic() < began_s + LIMIT_S, said
    # The throttle allows a burst of one second.
    assert time.monotonic() - began_s > SECONDS - 1
    assert "Clearing topic-level throttles on topic moves" in said
    left = asyncio.run(_settings(cluster.bootstrap, "moves"))
    assert [key for key in left if "throttled" in key] == []


@pytest.mark.needs("go")
def test_topicctl_makes_changes_and_moves_a_topic(cluster: LocalCluster, tmp_path: Path) -> None:
    tool = go(HERE / "topicctl", TOPICCTL, tmp_path / "topicctl")
    harness, topic = tmp_path / "cluster.yaml", tmp_path / "topic.yaml"
    harness.write_text(CLUSTER.format(bootstrap=cluster.nodes[0].kafka))
    where = ["--cluster-config", str(harness)]
    placement = "{strategy: static, staticAssignments: [[3, 2], [1, 3], [2, 1]]}"
    for partitions, minutes, placed in ((2, 100, "{strategy: any}"), (3, 200, placement)):
        topic.write_text(TOPIC.format(name="fruit", partitions=partitions, minutes=minutes, placement=placed))
        apply = ["apply", "--skip-confirm", "--sleep-loop-duration", "1s"]
        assert "Apply completed successfully!" in _run([*tool, *apply, *where, str(topic)])
    settings = asyncio.run(_settings(cluster.bootstrap, "fruit"))
    assert settings["retention.ms"] == str(200 * 60_000)
    shown = _run([*tool, "get", "partitions", "fruit", *where])
    assert all(f"[{each}]" in shown for each in ("3 2", "1 3", "2 1"))
    assert "fruit" in _run([*tool, "get", "topics", *where])
