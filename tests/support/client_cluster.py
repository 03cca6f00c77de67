"""The cluster for the tests of Kafka clients."""

import asyncio
import random
from collections.abc import Iterator

import pytest

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from tests.compat.target import Target

SETTINGS = {"group.initial.rebalance.delay.ms": "0", "group.share.min.record.lock.duration.ms": "1000"}
IN_HERE = ["confluent", "kafka_python", "aio", "faststream_"]
FRAMEWORKS = {
    "faststream_": [
        "publish and subscribe",
        "batches",
        "group: shares and rebalances",
        "commit: goes on after the last ack",
    ],
    "quix": ["a pipeline from topic to topic", "state: kept in a changelog, and recovered from it", "exactly-once"],
    "streams": ["a word count, and its store recovered from the changelog"],
}


class Cluster:
    """Three nodes; `kill_leader` kills one, `heal` brings it back."""

    def __init__(self, nodes: LocalCluster) -> None:
        self.nodes = nodes
        self.bootstrap = ",".join(node.kafka for node in nodes.nodes)
        self.killed: list[int] = []

    def kill_leader(self, topic: str) -> None:
        target = Target(self.bootstrap, "clients")
        try:
            leads = target.metadata(topic).topics[0].partitions[0].leader_id
        finally:
            target.close()
        self.kill(leads)

    def kill(self, node_id: int) -> None:
        self.nodes.kill(node_id)
        self.killed.append(node_id)

    def heal(self) -> None:
        """Restart the killed nodes, and wait until all replicas are in sync and the preferred leaders are back. sarama
        drops a commit that it sends while the coordinator moves to another node, with Apache Kafka too.
        """
        while self.killed:
            self.nodes.start(self.killed.pop())
        asyncio.run(self.nodes.wait_serving([node.node_id for node in self.nodes.nodes]))
        target = Target(self.bootstrap, "clients")
        try:
            target.until(lambda: _settled(target))
        finally:
            target.close()


def _settled(target: Target) -> bool:
    return all(
        len(each.isr_nodes) == len(each.replica_nodes) and each.leader_id == each.replica_nodes[0]
        for topic in target.all_topics()
        for each in topic.partitions
    )


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A test may pass the value of `cluster.defaults` as an indirect parameter."""
    settings = SETTINGS | {"cluster.defaults": getattr(request, "param", "ottla")}
    folder = tmp_path_factory.mktemp("clients") / "cluster"
    made = LocalCluster.init(folder, base_port=free_base_port(3, random.Random()), settings=settings)
    try:
        asyncio.run(made.up())
        yield Cluster(made)
    finally:
        made.down()
