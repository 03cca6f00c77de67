"""A simulated cluster with an object store, and the calls that its tests need."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from itertools import count
from typing import Any
from unittest.mock import patch

from ottla import Admin
from ottla.client.channels import CHANNELS
from ottla.cluster.object_storage.backups import garbage_collection
from ottla.cluster.object_storage.backups.garbage_collection import GarbageCollection
from ottla.cluster.object_storage.keys import ObjectName, RestorePoint
from ottla.cluster.object_storage.messages import Restore, StorageReply
from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import until
from ottla.simulator.object_store import SimObjectStores
from tests.cluster.security.authorization.secured import BOOTSTRAP
from tests.simulation.brokers import TOPIC
from tests.simulation.topic_cluster import TopicCluster, retried

URL = "s3://bucket/prefix"
LIMIT_S = 90.0
SMALL_SEGMENTS = {"segment.bytes": "400"}
TIERED = SMALL_SEGMENTS | {"remote.storage.enable": "true", "local.retention.bytes": "0"}
COMPACTED = SMALL_SEGMENTS | {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "0"}


class BackedUpCluster(TopicCluster):
    async def until_remote(self, offset: int, number: int = 0) -> None:
        """Wait until no live node has a record before this offset on its disk."""

        def is_freed() -> bool:
            logs = (self.replica(TOPIC, number, broker).log for broker in self.brokers())
            return all(log.state.segments[0].base_offset >= offset for log in logs)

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

    async def problems_of(self, point: RestorePoint, url: str = URL) -> list[str]:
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

    def objects(self) -> list[str]:
        """Return the objects with this cluster's records, by offset."""
        folder = f"/logs/{self.broker.image.cluster_id}/"
        names = {key: name for key in self.stores.objects if folder in key and (name := ObjectName.parse(key))}
        return sorted(names, key=names.__getitem__)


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
