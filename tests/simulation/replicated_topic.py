"""A simulated cluster with one partition on given nodes, for tests of what its replicas hold."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

from ottla.cluster.replication.partition import Partition
from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.requests import (
    AlterPartitionReassignments,
    CreateTopics,
    ElectLeaders,
    NewTopic,
    Reassignment,
)
from ottla.simulator.cluster import until
from tests.simulation.brokers import TOPIC
from tests.simulation.topic_cluster import TopicCluster

LIMIT_S = 90.0


class ReplicatedTopic(TopicCluster):
    @property
    def registration(self) -> PartitionRegistration:
        registration = self.broker.image.partition(TOPIC, 0)
        assert registration is not None
        return registration

    def replica_on(self, node_id: int) -> Partition:
        broker = self.node(node_id).broker
        assert broker is not None
        return self.replica(broker=broker)

    def segment_paths(self, node_id: int) -> list[str]:
        files = self.node(node_id).disk.files()
        return sorted(
            path for path in files if path.startswith(f"{TOPIC}-0/") and path.endswith(".log") and files[path]
        )

    def folders(self, node_id: int, suffix: str) -> list[str]:
        return [folder for folder in self.node(node_id).disk.list("") if folder.endswith(suffix)]

    def split(self, first: int, second: int) -> None:
        self.cut(first, second)
        self.cut(second, first)

    async def until_in_sync(self, *nodes: int) -> None:
        """Wait until these nodes, by default all replicas, are the ISR in the newest metadata."""

        def is_in_sync() -> bool:
            if not all(node.serves for node in self.nodes if node.alive):
                return False
            return set(self.registration.isr) == set(nodes or self.registration.replicas)

        await until(is_in_sync, LIMIT_S, "the ISR")

    async def change_assignment(self, *replicas: int) -> None:
        reassignment = Reassignment(topic=TOPIC, partition=0, replicas=replicas)
        await self.change(AlterPartitionReassignments(reassignments=(reassignment,)))

    async def move_to(self, *replicas: int) -> None:
        """Assign these replicas, and make the first one the leader."""
        await self.change_assignment(*replicas)
        await until(
            lambda: replicas[0] in self.registration.isr and not self.registration.reassigning, LIMIT_S, "the move"
        )
        await self.change(ElectLeaders(partitions=((TOPIC, 0),)))
        assert self.registration.leader == replicas[0]


@asynccontextmanager
async def replicated_topic(
    replicas: Sequence[int], configs: dict[str, str] | None = None, *, nodes: int = 3, seed: int = 1, **settings: Any
) -> AsyncIterator[ReplicatedTopic]:
    cluster = ReplicatedTopic(seed, nodes, lag_time_max_ms=4000, log_retention_check_interval_ms=500, **settings)
    cluster.static |= {
        "default.replication.factor": str(min(nodes, 3)),
        "min.insync.replicas": "2",
        "offsets.topic.num.partitions": "1",
        "transaction.state.log.num.partitions": "1",
        "auto.leader.rebalance.enable": "false",
    }
    try:
        await cluster.found()
        await until(lambda: all(node.serves for node in cluster.nodes), LIMIT_S, "all nodes")
        topic = NewTopic(name=TOPIC, assignments=(tuple(replicas),), configs=configs or {})
        await cluster.change(CreateTopics(topics=(topic,)))
        await until(
            lambda: sum(len(broker.replicas.partitions) for broker in cluster.brokers()) == len(replicas),
            LIMIT_S,
            "the logs",
        )
        yield cluster
    finally:
        await cluster.stop()
