"""A simulated cluster, and a transactional producer that calls its services one request at a time."""

from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from ottla.cluster.node.broker import Broker
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches
from ottla.records.record import BatchBuilder
from ottla.records.stream import decode_batches
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.simulator.cluster import until
from tests.simulation.brokers import TOPIC, create_topic, settled, until_in_sync
from tests.simulation.topic_cluster import TopicCluster, retried
from tests.support.callers import ANYBODY

LIMIT_S = 30.0
PARTITIONS = 3


class TransactionCluster(TopicCluster):
    """Has one topic with `PARTITIONS` partitions, which its transactions write to."""

    async def restart(self, broker: Broker) -> None:
        await self.kill(broker.node_id)
        await self.start(broker.node_id)
        await until_in_sync(self, PARTITIONS)

    def values(self, broker: Broker | None = None) -> list[str]:
        """Return what a reader of committed records gets now, partition by partition."""
        values = []
        for partition in range(PARTITIONS):
            offset = 0
            while len((fetched := self.fetch(partition, offset=offset, broker=broker)).batches):
                values += [(record.value or b"").decode() for record in decode_batches(fetched.batches)]
                offset = fetched.next_offset
            assert fetched.error is None
        return values

    async def final_values(self) -> list[str]:
        """Wait until no transaction is open, and return the committed records, which all replicas must agree on."""
        await until_in_sync(self, PARTITIONS)
        await self.until_stable()
        assert all(self.values(broker) == self.values() for broker in self.brokers())
        return self.values()


@asynccontextmanager
async def transaction_cluster(seed: int = 1, **settings: Any) -> AsyncIterator[TransactionCluster]:
    cluster = TransactionCluster(seed, **settings)
    cluster.static |= {
        "offsets.topic.num.partitions": "1",
        "transaction.state.log.num.partitions": "1",
        "auto.leader.rebalance.enable": "false",
    }
    cluster.start_all()
    try:
        await create_topic(cluster, cluster.stream("admin"), PARTITIONS, min_isr=2)
        await until(lambda: settled(cluster, PARTITIONS), LIMIT_S, "the logs")
        yield cluster
    finally:
        await cluster.stop()


class RawProducer:
    """is_v2: it uses the protocol of KIP-890."""

    def __init__(self, cluster: TopicCluster, is_v2: bool, name: str = "p") -> None:
        self.cluster, self.is_v2, self.name = cluster, is_v2, name
        self.id = ProducerIdAndEpoch(-1, -1)
        self._sequences = Counter[tuple[ProducerIdAndEpoch, int]]()

    async def init(self, timeout_ms: int = 60_000) -> RawProducer:
        cluster, current = self.cluster, self.id if self.id.epoch >= 0 else None
        await retried(lambda: cluster.coordinator.transactions.service.coordinator(ANYBODY, self.name))
        self.id = await retried(
            lambda: cluster.coordinator.transactions.service.init_producer(ANYBODY, self.name, timeout_ms, current)
        )
        return self

    async def send(self, value: str, partition: int = 0) -> None:
        if not self.is_v2:
            await self.add(partition)
        await retried(lambda: self.produce(value, partition))

    async def add(self, partition: int) -> None:
        await retried(
            lambda: self.cluster.coordinator.transactions.service.add_partitions(
                ANYBODY, self.name, self.id, [(TOPIC, partition)]
            )
        )

    async def produce(self, value: str, partition: int) -> None:
        broker, builder, producer = self.cluster.leader(TOPIC, partition), BatchBuilder(), self.id
        builder.append(self.cluster.wall_ms(), b"k", value.encode())
        sequence = self._sequences[producer, partition]
        batch = builder.build(
            producer_id=producer.producer_id, producer_epoch=producer.epoch, base_sequence=sequence, transactional=True
        )
        transaction = broker.transactions.service.transaction(ANYBODY, "Produce", self.name, adds_partitions=self.is_v2)
        results = await broker.produce.append_records_in_steps(
            ANYBODY, [PartitionBatches(TOPIC, partition, batch)], ACKS_ALL, transaction=transaction
        )
        await broker.produce.wait_for_replicas(results, 1.0)
        if results[0].error is not None:
            raise results[0].error
        self._sequences[producer, partition] += 1

    async def end(self, *, commit: bool) -> None:
        self.id = await retried(
            lambda: self.cluster.coordinator.transactions.service.end_transaction(
                ANYBODY, self.name, self.id, commit=commit, bumps_epoch=self.is_v2
            )
        )
