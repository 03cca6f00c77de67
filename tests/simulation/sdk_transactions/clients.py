"""SDK clients for transactions on a simulated cluster."""

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import Any

from ottla import Admin, Consumer, OffsetSpec, Producer, TopicPartition
from ottla.client.channels import CHANNELS
from ottla.cluster.coordination.placement import partition_for
from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import SimCluster
from ottla.simulator.loop import simulate

SOURCE, TARGET = TopicPartition("source", 0), TopicPartition("target", 0)
LIMIT_S = 300.0


class RollbackError(Exception):
    """The program's reason to abort."""


class Clients:
    """Creates clients, which are closed at the end of the test."""

    def __init__(self, cluster: SimCluster, stack: AsyncExitStack) -> None:
        self.cluster = cluster
        self.addresses = [node.address for node in cluster.nodes]
        self.admin = Admin(self.addresses)
        self._stack = stack
        self._rng = cluster.stream("clients")

    async def producer(self, transactional_id: str | None = "copier", **settings: Any) -> Producer:
        rng = random.Random(self._rng.random())
        return await self._stack.enter_async_context(
            Producer(self.addresses, transactional_id=transactional_id, rng=rng, **settings)
        )

    async def member(self, **settings: Any) -> Consumer:
        """Return a member of the group "copiers", which reads the source."""
        settings = {"enable_auto_commit": False, "rng": random.Random(self._rng.random()), **settings}
        consumer = await self._stack.enter_async_context(Consumer(self.addresses, group_id="copiers", **settings))
        await consumer.subscribe(SOURCE.topic)
        return consumer

    async def fill_source(self, *values: bytes) -> None:
        """Write each value in a transaction of its own, and abort those with b"aborted"."""
        producer = await self.producer("filler")
        for value in values:
            with suppress(RollbackError):
                async with producer.transaction() as tx:
                    await (await tx.send(SOURCE.topic, value, key=value))
                    if value == b"aborted":
                        raise RollbackError

    async def end(self, where: TopicPartition) -> int:
        return (await self.admin.offsets({where: OffsetSpec.LATEST}))[where].offset

    async def values(self, where: TopicPartition = TARGET, **settings: Any) -> list[bytes | None]:
        """Read up to the high watermark, which waits for open transactions."""
        end, values = await self.end(where), []
        async with Consumer(self.addresses, **settings) as consumer:
            consumer.assign([where])
            while (consumer.position(where) or 0) < end:
                values += [record.value for record in await consumer.poll(0.1)]
        return values

    async def committed(self) -> int | None:
        async with Consumer(self.addresses, group_id="copiers") as consumer:
            committed = (await consumer.committed([SOURCE]))[SOURCE]
        return None if committed is None else committed.offset

    @property
    def coordinator(self) -> int:
        """The node that coordinates the transactional id "copier"."""
        partitions = self.cluster.brokers()[0].image.topics_by_name["__transaction_state"].partitions
        return partitions[partition_for("copier", len(partitions))].leader


@asynccontextmanager
async def running(cluster: SimCluster) -> AsyncIterator[Clients]:
    await cluster.found()
    CHANNELS.set(SimChannels(cluster))
    async with asyncio.timeout(LIMIT_S), AsyncExitStack() as stack:
        await cluster.start(*cluster.ids)
        clients = Clients(cluster, stack)
        for where in (SOURCE, TARGET):
            await clients.admin.create_topic(where.topic, partitions=1, replication_factor=len(cluster.ids))
        yield clients
    await cluster.stop()


def with_clients(scenario: Callable[[Clients], Awaitable[None]], seed: int = 1, nodes: int = 1) -> None:
    async def run() -> None:
        async with running(SimCluster(seed, nodes)) as clients:
            await scenario(clients)

    simulate(run())


def simulated(scenario: Callable[[Clients], Awaitable[None]]) -> Callable[[], None]:
    """Make a test of a scenario for one node."""
    return lambda: with_clients(scenario)
