"""A simulated cluster with the calls that most tests need: create a topic, write, read and commit offsets."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from ottla.cluster.event_loop.retry import retry_with_backoff
from ottla.cluster.groups.offsets import OffsetPartition
from ottla.cluster.node.broker import Broker
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.services.fetch import FetchClient, Fetched, FetchPosition, Isolation
from ottla.cluster.services.groups import UNSTABLE_OFFSET, TransactionalCommit
from ottla.cluster.services.offsets import OffsetQuery
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches
from ottla.kraft.metadata.effective_config import topic_resource
from ottla.kraft.metadata.records import CLUSTER
from ottla.kraft.metadata.replies import ConfigsAltered, Reply, TopicsCreated
from ottla.kraft.metadata.requests import AlterConfigs, ConfigChange, ControllerRequest, CreateTopics, NewTopic
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from ottla.records.record import BatchBuilder, Record
from ottla.records.stream import decode_batches
from ottla.simulator.cluster import SimCluster, until
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.errors import OffsetOutOfRangeError
from ottla.wire.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tests.simulation.brokers import TOPIC
from tests.support.callers import ANYBODY

if TYPE_CHECKING:
    from tests.simulation.transactions.clients import RawProducer

LIMIT_S = 30.0
EXPIRE_AFTER_A_WEEK = {"cluster.defaults": "kafka"}
"""By default, records and offsets never expire, so a wrong clock would have nothing to delete."""


async def retried[T](request: Callable[[], Awaitable[T]]) -> T:
    """Repeat a request after retriable errors, as every client does."""
    return await retry_with_backoff(lambda _: request(), LIMIT_S)


class TopicCluster(SimCluster):
    """Calls the services of its nodes directly. The calls for groups and transactions assume one coordinator each."""

    @property
    def broker(self) -> Broker:
        return max(self.brokers(), key=lambda broker: broker.image.offset)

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

    def replica(self, topic: str = TOPIC, number: int = 0, broker: Broker | None = None) -> Partition:
        broker = broker or self.leader(topic, number)
        return broker.replicas.partitions[TopicIdPartition(broker.image.topics_by_name[topic].topic_id, number)]

    async def change(self, request: ControllerRequest) -> Reply:
        return await self.broker.admin.change(ANYBODY, request, None)

    async def create(self, configs: dict[str, str], topic: str = TOPIC, partitions: int = 1) -> None:
        reply = await self.change(CreateTopics(topics=(NewTopic(name=topic, partitions=partitions, configs=configs),)))
        assert isinstance(reply, TopicsCreated)
        if refusal := reply.topics[0].refusal:
            raise refusal.to_error()
        await self.offset_of(OffsetQuery.LATEST, topic=topic)

    async def configure(self, values: dict[str, str], topic: str | None = TOPIC) -> None:
        change = ConfigChange(resource=topic_resource(topic) if topic else CLUSTER, set=values)
        reply = await self.change(AlterConfigs(changes=(change,)))
        assert isinstance(reply, ConfigsAltered)
        if refusal := reply.changes[0].refusal:
            raise refusal.to_error()

    async def append(self, batch: bytes, topic: str = TOPIC, number: int = 0) -> int:
        """Make one attempt, and return the batch's offset."""
        produce = self.leader(topic, number).produce
        results = produce.append_records(ANYBODY, [PartitionBatches(topic, number, batch)], ACKS_ALL)
        await produce.wait_for_replicas(results, 5.0)
        if results[0].error is not None:
            raise results[0].error
        return results[0].base_offset

    async def write(self, *values: object, key: str = "k", topic: str = TOPIC, number: int = 0, at_ms: int = 0) -> int:
        """Write one batch, and return its offset. None is a tombstone."""
        builder = BatchBuilder()
        for value in values:
            builder.append(
                at_ms or self.wall_ms() + min(node.clock_off_ms for node in self.nodes),
                key.encode(),
                None if value is None else str(value).encode(),
            )
        batch = builder.build()
        return await retried(lambda: self.append(batch, topic, number))

    async def fill(self, offsets: range, topic: str = TOPIC, number: int = 0) -> None:
        """Write records whose values are their offsets, two in each batch."""
        for offset in offsets[::2]:
            assert await self.write(offset, offset + 1, topic=topic, number=number) == offset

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

    async def fetch_once(
        self, offset: int, topic: str = TOPIC, number: int = 0, isolation: Isolation = Isolation.READ_COMMITTED
    ) -> Fetched:
        position, reader = FetchPosition(topic, number, offset, -1, 1 << 20), FetchClient(isolation=isolation)
        fetch = self.leader(topic, number).fetch.fetch
        (fetched,) = await fetch(ANYBODY, [position], max_wait_s=0, min_bytes=1, max_bytes=1 << 20, reader=reader)
        if fetched.error is not None:
            raise fetched.error
        return fetched

    async def offset_of(self, query: OffsetQuery, at_ms: int = -1, topic: str = TOPIC, number: int = 0) -> int:
        async def attempt() -> int:
            result = await self.leader(topic, number).offsets.find(ANYBODY, topic, number, query, at_ms)
            if result.error is not None:
                raise result.error
            return result.offset

        return await retried(attempt)

    async def records(self, topic: str = TOPIC, number: int = 0) -> list[Record]:
        """Return the committed records, as a client reads them."""
        offset = await self.offset_of(OffsetQuery.EARLIEST, topic=topic, number=number)
        await self.offset_of(OffsetQuery.LATEST, topic=topic, number=number)
        records: list[Record] = []
        try:
            while (fetched := await retried(partial(self.fetch_once, offset, topic, number))).batches:
                records += (record for record in decode_batches(fetched.batches) if record.offset >= offset)
                offset = fetched.next_offset
        except OffsetOutOfRangeError:
            # Retention may overtake a reader.
            assert offset < await self.offset_of(OffsetQuery.EARLIEST, topic=topic, number=number)
            return await self.records(topic, number)
        return records

    async def read(self, topic: str = TOPIC, number: int = 0) -> dict[int, str]:
        return {record.offset: (record.value or b"").decode() for record in await self.records(topic, number)}

    async def delete_before(self, offset: int, topic: str = TOPIC, number: int = 0) -> None:
        deletion = await self.leader(topic, number).delete_records.delete(ANYBODY, topic, number, offset)
        if deletion.error is not None:
            raise deletion.error

    async def until_stable(self) -> None:
        def is_stable() -> bool:
            replicas = (replica for broker in self.brokers() for replica in broker.replicas.partitions.values())
            return all(replica.last_stable_offset == replica.log.log_end_offset for replica in replicas)

        await until(is_stable, LIMIT_S, "the end of all transactions")

    async def commit_offset(
        self, offset: int, producer: RawProducer | None = None, generation: int = -1, retention_ms: int = -1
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

    async def restart_all(self) -> None:
        """Cut the power of all nodes, which also empties their caches."""
        await self.cut_power(*self.ids)
        await self.start(*self.ids)
        await self.offset_of(OffsetQuery.LATEST)


def numbered(offsets: range) -> dict[int, str]:
    """Return what `fill` writes."""
    return {offset: str(offset) for offset in offsets}
