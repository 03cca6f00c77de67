"""Clusters whose metadata is rolled back, and their nodes' logs of topics created since."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches, ProduceService
from ottla.errors import OttlaError
from ottla.kraft import recovery
from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.requests import (
    AlterPartitionReassignments,
    ControllerRequest,
    CreateTopics,
    DeleteTopics,
    NewTopic,
    Reassignment,
)
from ottla.kraft.store import FOLDER, RaftStore
from ottla.records.record import BatchBuilder
from ottla.records.stream import decode_batches
from ottla.simulator.cluster import SimCluster, SimNode, until
from ottla.simulator.loop import simulate
from ottla.storage.disk_reads import BLOCKING
from tests.support.callers import ANYBODY

LIMIT_S = 30.0


class LostMetadata:
    """Operator and client actions on a simulated cluster."""

    def __init__(self, cluster: SimCluster) -> None:
        self.cluster = cluster

    async def make(self, topic: str, *replicas: int, records: int = 3, configs: dict[str, str] | None = None) -> None:
        """Create a topic with one partition, and write acknowledged records to it."""
        wanted = NewTopic(name=topic, assignments=(replicas,), configs=configs or {})
        await self.call(CreateTopics(topics=(wanted,)), lambda: self.knows(topic, replicas))
        await self.send(topic, *(f"{topic}/{number}" for number in range(records)))

    async def delete(self, topic: str) -> None:
        """Delete a topic."""
        await self.call(DeleteTopics(names=(topic,)), lambda: not self.knows(topic, ()))

    async def move(self, topic: str, *replicas: int) -> None:
        """Reassign a topic's partition, and wait until the move is complete."""
        wanted = Reassignment(topic=topic, partition=0, replicas=replicas)
        await self.call(AlterPartitionReassignments(reassignments=(wanted,)), lambda: self.knows(topic, replicas))

    async def call(self, request: ControllerRequest, done) -> None:
        """Send the request to a live node repeatedly, until `done()` holds."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + LIMIT_S
        while not done():
            assert loop.time() < deadline_s, f"{request} is not done"
            for broker in self.cluster.brokers()[:1]:
                try:
                    await broker.admin.change(ANYBODY, request, 1.0)
                except OttlaError, TimeoutError:
                    await asyncio.sleep(0.05)
            await asyncio.sleep(0.01)

    def knows(self, topic: str, replicas: Iterable[int]) -> bool:
        """Whether any live node knows the topic with these replicas, or at all if `replicas` is empty."""
        for broker in self.cluster.brokers():
            found = broker.image.partition(topic, 0)
            if found is not None and (not replicas or found.replicas == tuple(replicas)):
                return True
        return False

    def all_know(self, topic: str, *replicas: int) -> bool:
        """Whether every living node knows the topic with these replicas."""
        found = [broker.image.partition(topic, 0) for broker in self.cluster.brokers()]
        return all(each is not None and each.replicas == replicas for each in found)

    def partition(self, topic: str) -> PartitionRegistration:
        """The topic's partition in the newest metadata of any live node."""
        image = max((broker.image for broker in self.cluster.brokers()), key=lambda image: image.offset)
        return image.topics_by_name[topic].partitions[0]

    def leader(self, topic: str) -> int:
        """The leader of the topic's partition, or -1."""
        return self.partition(topic).leader

    async def in_sync(self, topic: str) -> None:
        """Wait until all replicas are in the ISR."""
        await until(lambda: len(self.partition(topic).isr) == len(self.partition(topic).replicas), LIMIT_S, "the ISR")

    def values(self, node: SimNode, topic: str) -> list[str]:
        """The values in a node's replica, committed or not."""
        assert node.broker is not None
        directory = node.broker.directory
        (log,) = (directory.logs[key] for key, named in directory.identities.items() if named.topic_name == topic)
        starts = [segment.base_offset for segment in log.state.segments if segment.size]
        return _values(
            b"".join(log.read(start, 1 << 20, end_offset=log.log_end_offset, reads=BLOCKING) for start in starts)
        )

    def append(self, leader: SimNode, topic: str, value: str) -> None:
        """Append a record on the leader, without waiting for its followers."""
        assert leader.broker is not None
        leader.broker.produce.append_records(ANYBODY, self._batches(topic, value), ACKS_ALL)

    async def send(self, topic: str, *values: str) -> None:
        """Write acknowledged records."""
        for value in values:
            await self._send(topic, value)

    def _batches(self, topic: str, value: str) -> list[PartitionBatches]:
        builder = BatchBuilder()
        builder.append(self.cluster.wall_ms(), None, value.encode())
        return [PartitionBatches(topic, 0, builder.build())]

    async def _send(self, topic: str, value: str) -> None:
        batches = self._batches(topic, value)
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + LIMIT_S
        while True:
            assert loop.time() < deadline_s, f"{value} is not acknowledged"
            for broker in self.cluster.brokers():
                results = broker.produce.append_records(ANYBODY, batches, ACKS_ALL)
                await ProduceService.wait_for_replicas(results, 1.0)
                if results[0].error is None:
                    return
            await asyncio.sleep(0.05)

    async def stop(self, *nodes: int, power_loss: bool = False) -> None:
        """Kill the nodes, or cut their power."""
        for node_id in nodes:
            await (self.cluster.node(node_id).cut_power() if power_loss else self.cluster.node(node_id).kill())

    async def recover(self, node_id: int) -> None:
        """Run `ottla quorum recover` on one node and start it; the other nodes are down."""
        node = self.cluster.node(node_id)
        store = await RaftStore.open(node.disk)
        rng = self.cluster.stream(f"recovery of {node_id} in life {node.lives}")
        await recovery.continue_as_only_voter(store, node_id, node.address, rng)
        await store.close()
        node.start()
        await until(lambda: serves(node), LIMIT_S, "the survivor alone")

    async def join(self, *nodes: int) -> None:
        """Start nodes. A node that a recovery has left behind exits once, and is started again."""
        for node_id in nodes:
            node = self.cluster.node(node_id)
            node.start()
            await until(lambda: serves(node) or not node.alive, LIMIT_S, "the node's way back")  # noqa: B023
            if not node.alive:
                assert "was recovered without this node" in node.take_outcome()
                node.start()
                await until(lambda: serves(node), LIMIT_S, "the node's way back")  # noqa: B023

    async def join_again(self, node_id: int) -> None:
        """Start a node without its metadata log, which no longer matches the cluster's."""
        await self.cluster.node(node_id).disk.remove(FOLDER)
        await self.join(node_id)


def run_with_cluster(
    work: Callable[[LostMetadata], Awaitable[None]], seed: int = 1, voters: tuple[int, ...] = (1, 2, 3)
) -> None:
    """Simulate a test on a new cluster of three nodes."""

    async def running() -> None:
        cluster = SimCluster(seed, 3)
        for node in cluster.nodes:
            node.voters = voters
        cluster.start_all()
        await until(lambda: all(map(serves, cluster.nodes)), LIMIT_S, "a cluster")
        await until(
            lambda: all(len(broker.driver.node.membership.voters) == len(voters) for broker in cluster.brokers()),
            LIMIT_S,
            "all voters",
        )
        await work(LostMetadata(cluster))
        for node in cluster.nodes:
            node.check_outcome()
        await cluster.stop()

    simulate(running())


def serves(node: SimNode) -> bool:
    """Whether a node has its lease."""
    return node.broker is not None and node.broker.lease.unfenced.is_set()


async def stray(node: SimNode) -> dict[str, list[str]]:
    """The values in a node's stray logs, by topic."""
    assert node.broker is not None
    logs, found = node.broker.replicas.stray_logs, dict[str, list[str]]()
    for each in await logs.all():
        data = await logs.read(each.folder, 0)
        found.setdefault(each.identity.topic_name, []).extend(_values(data))
    return found


def _values(batches: bytes) -> list[str]:
    return [(record.value or b"").decode() for record in decode_batches(batches)]


def logs(node: SimNode) -> set[str]:
    """The topics of which a node has logs in use."""
    assert node.broker is not None
    return {each.topic_name for each in node.broker.directory.identities.values()}
