"""A simulated cluster, and a transactional producer that calls its services one request at a time."""

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any, TypeVar

from ottla.cluster.event_loop.retry import retry_with_backoff
from ottla.cluster.groups.offsets import OffsetPartition
from ottla.cluster.node.broker import Broker
from ottla.cluster.services.fetch import FetchClient, Fetched, FetchPosition, Isolation
from ottla.cluster.services.groups import UNSTABLE_OFFSET, TransactionalCommit
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from ottla.lab.sim_cluster import SimCluster, until
from ottla.records.record import BatchBuilder
from ottla.records.stream import decode_batches
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.storage.disk_reads import BLOCKING
from ottla.wire.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tests.simulation.brokers import TOPIC, create_topic, settled, until_in_sync
from tests.support.callers import ANYBODY

T = TypeVar("T")
LIMIT_S = 30.0
PARTITIONS = 3


async def retried(request: Callable[[], Awaitable[T]]) -> T:
    """Repeat a request after retriable errors, as every client does."""
    return await retry_with_backoff(lambda _: request(), LIMIT_S)


class TransactionCluster(SimCluster):
    """Has one coordinator for all transactional ids, and one for all groups."""

    def leader(self, topic: str, partition: int = 0) -> Broker:
        """Return the leader of a partition, or any node while that is down."""
        registration = max((broker.image for broker in self.brokers()), key=lambda image: image.offset).partition(
            topic, partition
        )
        return max(
            self.brokers(), key=lambda broker: registration is not None and broker.node_id == registration.leader
        )

    @property
    def coordinator(self) -> Broker:
        return self.leader(TRANSACTIONS_TOPIC)

    async def restart(self, broker: Broker) -> None:
        await self.kill(broker.node_id)
        await self.start(broker.node_id)
        await until_in_sync(self, PARTITIONS)

    def fetch(
        self,
        partition: int,
        isolation: Isolation = Isolation.READ_COMMITTED,
        offset: int = 0,
        broker: Broker | None = None,
    ) -> Fetched:
        position = FetchPosition(TOPIC, partition, offset, -1, 1 << 20)
        return (broker or self.leader(TOPIC, partition)).fetch.read(
            ANYBODY, position, 1 << 20, reader=FetchClient(True, None, isolation), reads=BLOCKING
        )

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

    async def until_stable(self) -> None:
        def is_stable() -> bool:
            replicas = (replica for broker in self.brokers() for replica in broker.replicas.partitions.values())
            return all(replica.last_stable_offset == replica.log.log_end_offset for replica in replicas)

        await until(is_stable, LIMIT_S, "the end of all transactions")

    async def final_values(self) -> list[str]:
        """Wait until no transaction is open, and return the committed records, which all replicas must agree on."""
        await until_in_sync(self, PARTITIONS)
        await self.until_stable()
        assert all(self.values(broker) == self.values() for broker in self.brokers())
        return self.values()

    async def commit_offset(
        self, offset: int, producer: "RawProducer | None" = None, generation: int = -1, retention_ms: int = -1
    ) -> int:
        """Commit an offset of group g, and return the error code."""
        await self.offset()
        broker, transactional = self.leader(OFFSETS_TOPIC), None
        if producer is not None:
            if not producer.is_v2:
                await retried(
                    lambda: self.coordinator.transactions.service.add_offsets(ANYBODY, producer.name, producer.id, "g")
                )
            transaction = broker.transactions.service.transaction(
                ANYBODY, "TxnOffsetCommit", producer.name, adds_partitions=producer.is_v2
            )
            transactional = TransactionalCommit(transaction, producer.id)
        topic = OffsetCommitRequestTopic(
            name=TOPIC, partitions=(OffsetCommitRequestPartition(committed_offset=offset),)
        )
        request = OffsetCommitRequest(
            group_id="g", generation_id_or_member_epoch=generation, retention_time_ms=retention_ms, topics=(topic,)
        )
        return (await broker.groups.commit(ANYBODY, request, transactional)).topics[0].partitions[0].error_code

    async def offset(self) -> int | None:
        """Return the offset of group g, or None while it is unstable."""

        async def fetch() -> int | None:
            broker = self.leader(OFFSETS_TOPIC)
            await broker.group_location.coordinator(ANYBODY, "g")
            (position,) = broker.groups.positions(
                ANYBODY, "g", [OffsetPartition(TOPIC, 0)], require_stable=True
            ).values()
            return None if position is UNSTABLE_OFFSET else position.offset

        return await retried(fetch)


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

    def __init__(self, cluster: TransactionCluster, is_v2: bool, name: str = "p") -> None:
        self.cluster, self.is_v2, self.name = cluster, is_v2, name
        self.id = ProducerIdAndEpoch(-1, -1)
        self._sequences = Counter[tuple[ProducerIdAndEpoch, int]]()

    async def init(self, timeout_ms: int = 60_000) -> "RawProducer":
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
