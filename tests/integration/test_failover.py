"""Nodes are killed, paused and stopped under load: every acknowledged record is read back, once, in order.

These tests have their own clients and check, so that a bug in those of `ottla.chaos` cannot hide one in the brokers.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest

from ottla import Admin, Consumer, Producer
from ottla.client.batches import Delivery
from ottla.local import processes
from ottla.local.cluster import LocalCluster
from tests.integration.load import full_isr, leader
from tests.support.timeouts import LIMIT_S


@asynccontextmanager
async def loaded(cluster: LocalCluster, topic: str) -> AsyncIterator[tuple[Admin, Callable[[], Awaitable[None]]]]:
    """Send numbers during the block, and read them back. Yields a function that waits for 50 more acknowledgements."""
    sent: list[Delivery] = []

    async def send() -> None:
        while True:
            sent.append(await producer.send(topic, b"%d" % len(sent)))
            await asyncio.sleep(0.003)

    async def more_acks() -> None:
        number = len(sent) + 50
        async with asyncio.timeout(LIMIT_S):
            while len(sent) <= number:  # noqa: ASYNC110 - simpler than an event
                await asyncio.sleep(0.01)
            await sent[number]

    async with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap, linger_ms=1) as producer:
        await admin.create_topic(topic, partitions=1, replication_factor=3, configs={"min.insync.replicas": "2"})
        async with asyncio.TaskGroup() as tasks:
            sending = tasks.create_task(send())
            await more_acks()
            yield admin, more_acks
            await more_acks()
            sending.cancel()
        acknowledged = [((await delivery).offset, b"%d" % number) for number, delivery in enumerate(sent)]
    async with Consumer(cluster.bootstrap) as consumer, asyncio.timeout(LIMIT_S):
        consumer.assign([(topic, 0)])
        read: list[tuple[int, bytes | None]] = []
        while len(read) < len(sent):
            read += [(record.offset, record.value) for record in await consumer.poll(LIMIT_S)]
    assert read == acknowledged


@pytest.mark.parametrize(
    "role", ["leader", *(pytest.param(each, marks=pytest.mark.level("ci")) for each in ("follower", "controller"))]
)
async def test_sigkill_of_every_role_loses_nothing(cluster: LocalCluster, role: str) -> None:
    async with loaded(cluster, role) as (admin, more_acks):
        leads = await leader(admin, role)
        controller = (await admin.describe_cluster()).controller_id
        victim = {"leader": leads, "controller": controller, "follower": leads % 3 + 1}[role]
        await asyncio.to_thread(cluster.kill, victim)
        await more_acks()
        cluster.start(victim)
        await cluster.wait_serving([victim])
        await full_isr(admin, role)


async def test_a_paused_leader_is_replaced_and_comes_back_as_a_follower(cluster: LocalCluster) -> None:
    async with loaded(cluster, "pause") as (admin, more_acks):
        victim = await leader(admin, "pause")
        cluster.pause(victim)
        try:
            await more_acks()
            assert await leader(admin, "pause") != victim
        finally:
            cluster.resume(victim)
        await full_isr(admin, "pause")


async def test_a_planned_stop_is_no_error_to_anybody(cluster: LocalCluster) -> None:
    async with loaded(cluster, "stop") as (admin, more_acks):
        victim = await leader(admin, "stop")
        await asyncio.to_thread(cluster.stop, victim)
        await more_acks()
        cluster.start(victim)
        await cluster.wait_serving([victim])
        await full_isr(admin, "stop")


@pytest.mark.level("nightly")
async def test_all_nodes_killed_at_once_come_back_with_everything(own_cluster: LocalCluster) -> None:
    async with loaded(own_cluster, "all"):
        await asyncio.gather(*(asyncio.to_thread(own_cluster.kill, node) for node in (1, 2, 3)))
        await own_cluster.up()
    assert all(processes.pid(node) for node in own_cluster.nodes)
