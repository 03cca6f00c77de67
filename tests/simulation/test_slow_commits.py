"""Commits that take longer than their callers wait make the cluster slow, but do not stop it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import count

import pytest

from ottla.client.admin import Admin
from ottla.client.producer import Producer
from ottla.common.concurrency import run_until_first_ends
from ottla.kraft.metadata.requests import AllocateProducerIds, BrokerHeartbeat
from ottla.simulator.cluster import until
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.object_storage.backed_up import LIMIT_S
from tests.simulation.replicated_topic import ReplicatedTopic, replicated_topic

pytestmark = pytest.mark.virtual_time


@asynccontextmanager
async def slow_cluster(sync_s: float) -> AsyncIterator[ReplicatedTopic]:
    """Yield a cluster whose disks are all slow, so that no node can be avoided."""
    async with replicated_topic((1, 2, 3)) as cluster:
        for node in cluster.nodes:
            node.disk.sync_seconds = sync_s, sync_s
        yield cluster


async def test_a_producer_starts_although_no_call_outlasts_the_commit_of_its_id() -> None:
    async with slow_cluster(1.2) as cluster:
        offset = cluster.broker.image.offset
        async with Producer(connect_clients(cluster)) as producer:
            await producer.send_and_wait(TOPIC, b"first", partition=0)
        assert cluster.broker.image.offset - offset <= cluster.size, "one block for each node"


async def test_a_slow_change_is_not_refused_as_a_repetition_of_itself() -> None:
    async with slow_cluster(2.5) as cluster, Admin(connect_clients(cluster)) as admin:
        await admin.create_topic("new", partitions=1)
        await admin.delete_topic("new")


async def test_brokers_keep_their_leases_during_one_slow_commit_after_another() -> None:
    async with slow_cluster(1.2) as cluster:
        expired: list[int] = []
        for broker in cluster.brokers():
            broker.lease.on_end.add(lambda: expired.append(1))
        for _ in range(5):
            await cluster.broker.controller_client.call(AllocateProducerIds(node_id=1, broker_epoch=-1), LIMIT_S)
        assert not expired


async def test_a_heartbeat_waits_for_an_uncommitted_change_of_its_own_broker() -> None:
    async with slow_cluster(1.2) as cluster, asyncio.TaskGroup() as tasks:
        (broker,) = (broker for broker in cluster.brokers() if broker.controller.active)
        other = broker.image.brokers[broker.node_id % 3 + 1]
        heartbeat = BrokerHeartbeat(
            node_id=other.node_id,
            broker_epoch=other.broker_epoch,
            metadata_offset=broker.image.offset,
            wants_fence=True,
        )
        first = tasks.create_task(broker.controller.submit(heartbeat))
        second = tasks.create_task(broker.controller.submit(heartbeat))
    assert second.result().offset == first.result().offset


async def test_a_read_of_the_metadata_does_not_wait_for_a_commit_that_is_under_way() -> None:
    async with slow_cluster(1.2) as cluster, asyncio.TaskGroup() as tasks:
        (broker,) = (broker for broker in cluster.brokers() if broker.controller.active)
        tasks.create_task(broker.controller.submit(AllocateProducerIds(node_id=1, broker_epoch=-1)))
        await until(lambda: broker.driver.node.last_index > broker.image.offset, LIMIT_S, "the proposal")
        assert await broker.admin.catch_up()


async def test_a_leader_is_not_blamed_for_the_slow_disks_of_all_its_followers() -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        for node_id in (2, 3):
            cluster.node(node_id).disk.sync_seconds = 2.0, 2.0
        await cluster.fill(range(30))
        assert (cluster.registration.partition_epoch, cluster.broker.lease.health.degradations) == (0, ())


@pytest.mark.parametrize("sync_s", [1.2, 2.5])
async def test_a_controller_is_elected_after_a_restart_of_all_nodes(sync_s: float) -> None:
    async with slow_cluster(sync_s) as cluster:
        await cluster.cut_power(1, 2, 3)
        cluster.start_all()
        await until(lambda: any(broker.controller.active for broker in cluster.brokers()), 12 * sync_s, "a controller")


async def test_a_restarted_node_rejoins_the_isr() -> None:
    async with slow_cluster(2.5) as cluster:
        follower = max(broker.node_id for broker in cluster.brokers() if not broker.controller.active)
        await cluster.kill(follower)
        await cluster.until_in_sync(*{1, 2, 3} - {follower})
        await cluster.start(follower)
        await cluster.until_in_sync()


async def test_a_replica_is_replaced_after_its_slow_removal_from_the_isr() -> None:
    async with slow_cluster(2.5) as cluster:
        broker = cluster.node(3).broker
        broker.replicas.on_copy_needed.run(cluster.replica_on(3).identity, "it is damaged", True)
        await until(lambda: broker.replicas.replaced_logs.logs, LIMIT_S, "the replacement")


async def test_a_transaction_begins_while_others_keep_its_coordinator_waiting_for_commits() -> None:
    async with slow_cluster(1.2) as cluster:
        bootstrap = connect_clients(cluster)

        async def initialize_others(name: str) -> None:
            for number in count():
                async with Producer(bootstrap, transactional_id=f"{name}-{number}"):
                    pass

        async def commit_one() -> None:
            async with asyncio.timeout(LIMIT_S), producer.transaction() as transaction:
                await transaction.send(TOPIC, b"committed", partition=0)

        async with Producer(bootstrap, transactional_id="waiting") as producer:
            await run_until_first_ends(commit_one(), *map(initialize_others, "abc"))
