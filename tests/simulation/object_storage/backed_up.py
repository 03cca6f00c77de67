"""A simulated cluster with an object store, and the calls that its tests need."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from itertools import count
from typing import Any
from unittest.mock import patch

from ottla import Admin
from ottla.client.channels import CHANNELS
from ottla.cluster.node.broker import Broker
from ottla.cluster.object_storage.backups import garbage_collection
from ottla.cluster.object_storage.backups.garbage_collection import GarbageCollection
from ottla.cluster.object_storage.keys import ObjectName, RestorePoint
from ottla.cluster.object_storage.messages import Restore, StorageReply
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.services.fetch import FetchClient, Fetched, FetchPosition, Isolation
from ottla.cluster.services.offsets import OffsetQuery
from ottla.cluster.services.produce import ACKS_ALL, PartitionBatches
from ottla.kraft.metadata.effective_config import topic_resource
from ottla.kraft.metadata.records import CLUSTER
from ottla.kraft.metadata.replies import ConfigsAltered, Reply, TopicsCreated
from ottla.kraft.metadata.requests import AlterConfigs, ConfigChange, ControllerRequest, CreateTopics, NewTopic
from ottla.lab.object_store import SimObjectStores
from ottla.lab.sim_channels import SimChannels
from ottla.lab.sim_cluster import until
from ottla.records.record import BatchBuilder, Record
from ottla.records.stream import decode_batches
from ottla.storage.errors import OffsetOutOfRangeError
from tests.cluster.security.authorization.secured import BOOTSTRAP
from tests.simulation.brokers import TOPIC
from tests.simulation.transactions.clients import TransactionCluster, retried
from tests.support.callers import ANYBODY

URL = "s3://bucket/prefix"
LIMIT_S = 90.0
SMALL_SEGMENTS = {"segment.bytes": "400"}
TIERED = SMALL_SEGMENTS | {"remote.storage.enable": "true", "local.retention.bytes": "0"}
COMPACTED = SMALL_SEGMENTS | {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0"}


class BackedUpCluster(TransactionCluster):
    @property
    def broker(self) -> Broker:
        return max(self.brokers(), key=lambda broker: broker.image.offset)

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

    async def until_remote(self, offset: int, number: int = 0) -> None:
        """Wait until no live node has a record before this offset on its disk."""

        def is_freed() -> bool:
            logs = (self.replica(TOPIC, number, broker).log for broker in self.brokers())
            return all(log.segments[0].base_offset >= offset for log in logs)

        await until(is_freed, LIMIT_S, f"the deletion of the segments before {offset}")

    async def back_up(self) -> RestorePoint:
        point = (await self.broker.object_storage.create_restore_point(LIMIT_S)).restore_point
        assert point is not None
        return point

    async def restore(self, url: str = URL, **options: Any) -> StorageReply:
        return await retried(lambda: self.broker.object_storage.restore(Restore(url, **options), LIMIT_S))

    async def until_independent(self) -> None:
        async with asyncio.timeout(LIMIT_S):
            while (status := await self.broker.object_storage.status()).sources or status.downloading_partitions:  # noqa: ASYNC110
                await asyncio.sleep(0.1)

    async def verify(self, point: RestorePoint, url: str = URL) -> list[str]:
        verify, problems = self.broker.object_storage.runtime.verifier.verify, []
        position: tuple[int, int] | None = (0, 0)
        while position is not None:
            _, damaged, position = await verify(url, point.key, position)
            problems += damaged
        return problems

    async def problems(self) -> list[str]:
        """Return what `ottla backup status` prints as errors."""
        storage = self.broker.object_storage
        status = await storage.status()
        return [*map(str, status.losses), *status.problems, *await storage.problems()]

    async def until_problem(self, text: str) -> None:
        async with asyncio.timeout(LIMIT_S):
            while text not in "".join(await self.problems()):  # noqa: ASYNC110
                await asyncio.sleep(0.1)

    async def until_healthy(self) -> None:
        deadline_s = asyncio.get_running_loop().time() + LIMIT_S
        while problems := await self.problems():
            assert asyncio.get_running_loop().time() < deadline_s, problems
            await asyncio.sleep(0.1)

    async def accept_losses(self) -> list[range | None]:
        """Do what `ottla backup accept-loss --yes` does, once there is a loss to accept."""
        await self.until_problem("accept-loss")
        storage = self.broker.object_storage
        losses = [loss for loss in (await storage.status()).losses if loss.needs_operator]
        offsets = [loss.loss.offsets if loss.loss else None for loss in losses]
        for loss, accepted in zip(losses, offsets, strict=True):
            await storage.accept_loss(loss.identity, accepted)
        return offsets

    def lose_object(self, index: int, *, only_a_bit: bool = False) -> range:
        """Remove or damage one of `objects`, and return its offsets."""
        name = ObjectName.parse(key := self.objects()[index])
        assert name is not None
        data, modified_ms = self.stores.objects.pop(key)
        if only_a_bit:
            at = name.manifest_bytes + 20
            self.stores.objects[key] = data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :], modified_ms
        return range(name.base_offset, name.end_offset)

    async def restart_all(self) -> None:
        """Cut the power of all nodes, which also empties their caches."""
        await self.cut_power(*self.ids)
        await self.start(*self.ids)
        await self.offset_of(OffsetQuery.LATEST)

    def objects(self) -> list[str]:
        """Return the objects with this cluster's records, by offset."""
        folder = f"/logs/{self.broker.image.cluster_id}/"
        names = {key: name for key in self.stores.objects if folder in key and (name := ObjectName.parse(key))}
        return sorted(names, key=names.__getitem__)


def numbered(offsets: range) -> dict[int, str]:
    """Return what `fill` writes."""
    return {offset: str(offset) for offset in offsets}


@asynccontextmanager
async def backed_up_cluster(
    nodes: int = 1, *, seed: int = 1, stores: SimObjectStores | None = None, url: str = URL, **settings: Any
) -> AsyncIterator[BackedUpCluster]:
    cluster = BackedUpCluster(seed, nodes, lag_time_max_ms=2000, log_retention_check_interval_ms=500, **settings)
    cluster.stores = stores or cluster.stores
    cluster.static |= {
        "remote.storage.url": url,
        "default.replication.factor": str(min(nodes, 3)),
        "min.insync.replicas": "2",
        "offsets.topic.num.partitions": "1",
        "transaction.state.log.num.partitions": "1",
        "auto.leader.rebalance.enable": "false",
    }
    try:
        await cluster.found()
        await until(lambda: all(node.serves for node in cluster.nodes), LIMIT_S, "all nodes")
        yield cluster
    finally:
        await cluster.stop()


@asynccontextmanager
async def connected(**options: Any) -> AsyncIterator[tuple[BackedUpCluster, Admin]]:
    async with backed_up_cluster(**options) as cluster:
        CHANNELS.set(SimChannels(cluster))
        async with Admin(BOOTSTRAP) as admin:
            yield cluster, admin


@asynccontextmanager
async def restored(source: BackedUpCluster, url: str = URL, **options: Any) -> AsyncIterator[BackedUpCluster]:
    await source.stop()
    async with backed_up_cluster(seed=2, stores=source.stores, url=url) as cluster:
        await cluster.restore(**options)
        yield cluster


async def collect_garbage(cluster: BackedUpCluster, *, after_a_day: bool, url: str = URL) -> int:
    objects, runtime = cluster.stores.objects, cluster.broker.object_storage.runtime
    age_ms = garbage_collection.MIN_AGE_MS * after_a_day
    objects |= {key: (data, modified_ms - age_ms) for key, (data, modified_ms) in objects.items()}
    kept = await runtime.catalog.restore_points(url, (await cluster.back_up()).cluster_id)
    return await GarbageCollection(runtime._node, runtime.catalog, url, kept).delete_unused()


async def back_up_during(
    cluster: BackedUpCluster, step: int, work: Callable[[], Awaitable[object]], wait_s: float = 2
) -> None:
    """Make one attempt at a restore point, which pauses after a step while the work can proceed."""
    await cluster.back_up()
    controller = next(broker for broker in cluster.brokers() if broker.controller.active)
    read, reads, attempt, tasks = controller.driver.read, count(), asyncio.current_task(), []

    async def delayed_read() -> object:
        # The attempt reads from the quorum before each step, and after the last. Not every step sends other requests.
        if asyncio.current_task() is attempt and next(reads) == step + 1:
            tasks.append(asyncio.ensure_future(work()))
            await asyncio.wait(tasks, timeout=wait_s)
        return await read()

    try:
        with patch.object(controller.driver, "read", delayed_read):
            await controller.object_storage.runtime.restore_points.create()
    finally:
        await tasks[0]
