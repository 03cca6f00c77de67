"""A job queue on simulated brokers, and the calls of its workers."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any
from unittest.mock import Mock

from ottla.client.admin import Admin
from ottla.cluster.limits.shared_limit import SharedLimit
from ottla.cluster.listeners.grpc.handlers.messaging.pull import GrpcPull
from ottla.cluster.node.broker import Broker
from ottla.kraft.metadata.records import LATEST_METADATA_LEVEL
from ottla.simulator.cluster import SimCluster
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.messages.clients import Line
from tests.support.callers import ANYBODY
from tests.support.listeners import consume_handler, publish_handler, pull_handler
from tests.support.small_cluster import SETTLE_S, small_cluster

GROUP, DEADLINE_MS = "workers", 1000
WAIT_MS = 15_000
"""Longer than a deadline and the pause before a record's last delivery."""


class Queue:
    """Sends each call to a random node."""

    def __init__(self, cluster: SimCluster) -> None:
        self.cluster = cluster
        self.topic = TOPIC
        self.brokers: Sequence[Broker] = ()
        """The nodes that get the calls; by default all."""
        self.waiting: SharedLimit | None = None
        self._rng = cluster.stream("clients")

    def broker(self) -> Broker:
        return self._rng.choice(self.brokers or self.cluster.brokers())

    def _listener(self) -> GrpcPull:
        return pull_handler(self.broker(), self.waiting)

    async def publish(self, *jobs: str, partition: int = 0, key: str | None = None, ttl_ms: int = 0) -> None:
        broker = self.broker()
        publisher = publish_handler(broker)
        records = [log_pb2.Record(value_text=job, key=key.encode() if key else None) for job in jobs]
        await publisher.publish(
            ANYBODY, pb.PublishRequest(topic=self.topic, partition=partition, records=records, ttl_ms=ttl_ms), 30
        )

    async def pull(self, **options: Any) -> Sequence[pb.ReceivedRecord]:
        return (await self.pull_response(**options)).records

    async def pull_response(self, **options: Any) -> pb.PullResponse:
        request = pb.PullRequest(
            group=options.pop("group", GROUP),
            topics=options.pop("topics", [self.topic]),
            max_wait_ms=options.pop("max_wait_ms", WAIT_MS),
            ack_deadline_ms=options.pop("ack_deadline_ms", DEADLINE_MS),
            max_records=options.pop("max_records", 100),
            text=True,
            **options,
        )
        return await self._listener().pull(ANYBODY, request, None)

    async def settle(self, **fields: Any) -> list[str]:
        """Call Acknowledge, and return `ack_lost`."""
        request = pb.AcknowledgeRequest(group=GROUP, **fields)
        return list((await self._listener().acknowledge(ANYBODY, request, None)).ack_lost)

    async def ack(self, records: Sequence[pb.ReceivedRecord]) -> None:
        assert not await self.settle(ack=[each.ack_id for each in records])

    async def nack(self, records: Sequence[pb.ReceivedRecord], delay_ms: int = 1, **fields: Any) -> None:
        await self.settle(nack=[pb.Nack(ack_id=each.ack_id, delay_ms=delay_ms, **fields) for each in records])

    @asynccontextmanager
    async def stream(self, broker: Broker | None = None, **options: Any) -> AsyncIterator[Line]:
        broker = broker or self.broker()
        line: Any = Line(self._rng, Mock())
        subscription = pb.Subscription(group=options.pop("group", GROUP), topics=[self.topic], text=True, **options)
        line.say(pb.ConsumeRequest(subscribe=subscription))
        listener = consume_handler(broker)
        async with asyncio.TaskGroup() as tasks:
            serving = tasks.create_task(listener.serve(ANYBODY, line))
            yield line
            serving.cancel()

    async def work(self, **options: Any) -> list[str]:
        """Acknowledge jobs until none is left, and return them. The job "crash" ends the work on its batch."""
        done: list[str] = []
        while records := await self.pull(**options):
            if "crash" not in jobs(records):
                await self.ack(records)
                done += jobs(records)
        return done

    async def dead_letters(self) -> Sequence[pb.ReceivedRecord]:
        topic = f"{GROUP}.dead-letters"
        if topic not in self.broker().admin.image.topics_by_name:
            return []
        return await self.pull(group="operator", topics=[topic])


def now_s() -> float:
    return asyncio.get_running_loop().time()


async def next_records(line: Line) -> Sequence[pb.ReceivedRecord]:
    while not (records := (await line.hear()).records):
        pass
    return records


def jobs(records: Sequence[pb.ReceivedRecord]) -> list[str]:
    return [each.record.value_text for each in records]


def deliveries(records: Sequence[pb.ReceivedRecord]) -> dict[str, int]:
    return {each.record.value_text: each.delivery for each in records}


@asynccontextmanager
async def job_queue(
    *published: str, seed: int = 1, metadata_level: int = LATEST_METADATA_LEVEL
) -> AsyncIterator[Queue]:
    queue = Queue(await small_cluster(seed, metadata_level))
    if published:
        await queue.publish(*published)
    async with asyncio.timeout(5 * SETTLE_S):
        yield queue
    await queue.cluster.stop()


@asynccontextmanager
async def operated_queue(
    *published: str, metadata_level: int = LATEST_METADATA_LEVEL
) -> AsyncIterator[tuple[Queue, Admin]]:
    async with (
        job_queue(*published, metadata_level=metadata_level) as queue,
        Admin(connect_clients(queue.cluster)) as admin,
    ):
        yield queue, admin
