"""A producer and a consumer group that keep running during cluster operations."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import confluent_kafka

from ottla import Admin
from tests.integration.load import Load, full_isr, leader
from tests.support.timeouts import LIMIT_S

RATE = 100
TOPIC = "orders"


class Clients:
    """load: the producer. stopped: set when the group has read enough."""

    def __init__(self, admin: Admin, load: Load) -> None:
        self.load = load
        self.stopped = False
        self._admin = admin
        self._read: set[str] = set()
        self._progress = asyncio.Event()

    async def leader(self) -> int:
        """Return the partition leader, which the clients write to and read from."""
        return await leader(self._admin, TOPIC)

    async def wait_for_acks(self) -> None:
        """Wait until all replicas are in sync and more records are acknowledged."""
        await full_isr(self._admin, TOPIC)
        await self.load.more_acks()

    async def all_read(self) -> None:
        """Wait until the group has every record that is acknowledged by now."""
        wanted = set(self.load.acked)
        async with asyncio.timeout(LIMIT_S):
            while not wanted <= self._read:
                self._progress.clear()
                await self._progress.wait()

    async def consume(self, bootstrap: str) -> None:
        """Read as a member of a group, until `stopped`."""
        settings = {"group.id": "billing", "auto.offset.reset": "earliest"}
        consumer = confluent_kafka.Consumer({"bootstrap.servers": bootstrap, **settings})
        try:
            consumer.subscribe([TOPIC])
            while not self.stopped:
                found = await asyncio.to_thread(consumer.consume, 500, 0.2)
                # Errors mean that no broker responds right now; librdkafka keeps retrying.
                self._read.update((message.value() or b"").decode() for message in found if not message.error())
                self._progress.set()
        finally:
            await asyncio.to_thread(consumer.close)


@asynccontextmanager
async def working(grpc: str, kafka: str) -> AsyncIterator[Clients]:
    """Run a gRPC producer and a group that uses the Kafka protocol. At the end, every acknowledged record must be in
    the log, and the group must have read it.
    """
    async with Admin(grpc) as admin:
        await admin.create_topic(TOPIC, partitions=1, replication_factor=3)
        load = Load(grpc, TOPIC, rate=RATE, delivery_timeout_s=4 * LIMIT_S)
        clients = Clients(admin, load)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(clients.consume(kafka))
            try:
                async with load.running():
                    await load.more_acks()
                    yield clients
                    await load.more_acks()
                await clients.all_read()
            finally:
                clients.stopped = True
        await load.check()
