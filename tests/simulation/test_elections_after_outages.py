"""After an outage of all nodes, a damaged copy must not win against an intact one."""

import asyncio

import pytest

from ottla.client.consumer import Consumer
from ottla.client.records import TopicPartition
from ottla.cluster.errors import OffsetNotAvailableError
from ottla.cluster.replication import applied_metadata, high_watermarks
from ottla.cluster.services.offsets import OffsetQuery
from ottla.lab.sim_cluster import until
from ottla.storage import log_checkpoint
from tests.simulation.brokers import TOPIC, connect_clients, controller_id
from tests.simulation.object_storage.backed_up import LIMIT_S, numbered
from tests.simulation.one_partition import batch
from tests.simulation.replicated_topic import ReplicatedTopic, replicated_topic
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time

RECORDS = range(20)


async def damage_log(cluster: ReplicatedTopic, node_id: int, damage: str) -> None:
    disk, (path,) = cluster.node(node_id).disk, cluster.segment_paths(node_id)
    data = disk.read_file(path)
    if damage == "last batch":
        disk.flip_bit(path, len(data) - 3)
    elif damage == "half":
        disk.overwrite(path, data[: len(data) // 2])
    else:
        await disk.remove(f"{TOPIC}-0")


async def stop_with_eligible(cluster: ReplicatedTopic) -> None:
    """Cut the power so that nodes 2 and 3 stay eligible."""
    await cluster.kill(1)
    await cluster.until_in_sync(2, 3)
    await cluster.cut_power(2, 3)


@pytest.mark.parametrize("is_known", [True, False])
@pytest.mark.parametrize("damage", ["last batch", "half", "folder"])
@pytest.mark.parametrize("victim", [2, 3])
async def test_a_damaged_replica_that_returns_first_is_not_elected(victim: int, damage: str, is_known: bool) -> None:
    async with replicated_topic((1, victim, 5 - victim)) as cluster:
        await cluster.fill(RECORDS)
        await asyncio.sleep(high_watermarks.INTERVAL_S + 1 if is_known else 0)
        await stop_with_eligible(cluster)
        await damage_log(cluster, victim, damage)
        await cluster.start(1, victim)
        await asyncio.sleep(10)
        assert (cluster.registration.leader, victim in cluster.registration.elr) == (-1, not is_known)
        await cluster.start(5 - victim)
        await cluster.until_in_sync()
        assert await cluster.read() == numbered(RECORDS)
        assert (cluster.replica_on(victim).log.log_end_offset, cluster.broker.image.unclean_elections) == (20, 0)


async def test_a_loss_is_remembered_until_a_controller_has_learnt_of_it() -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.fill(RECORDS)
        await asyncio.sleep(high_watermarks.INTERVAL_S + 1)
        await stop_with_eligible(cluster)
        await damage_log(cluster, 2, "folder")
        cluster.node(2).start()
        await asyncio.sleep(2 * high_watermarks.INTERVAL_S)
        await cluster.node(2).leave()
        await cluster.start(1, 2)
        await until(lambda: cluster.registration.elr == (3,), 10, "the report")


async def test_after_the_wait_the_election_is_unclean_and_truncated_records_are_set_aside() -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.configure({"eligible.leader.wait.ms": "8000"}, topic=None)
        await cluster.fill(RECORDS)
        await stop_with_eligible(cluster)
        await damage_log(cluster, 2, "last batch")
        await cluster.start(1, 2)
        await asyncio.sleep(7)
        assert cluster.registration.leader == -1
        await until(lambda: cluster.registration.leader == 2, 4, "the end of the wait")
        await cluster.start(3)
        await cluster.until_in_sync()
        assert cluster.broker.image.unclean_elections == 1
        for broker in cluster.brokers():
            strays = [(stray.start_offset, stray.end_offset) for stray in broker.replicas.stray_logs.known]
            assert strays == ([] if broker.node_id == 2 else [(18, 20)])


@pytest.mark.parametrize(("damage", "end_offset"), [("last batch", 18), ("folder", 0)])
async def test_the_only_replica_leads_after_a_loss_through_an_unclean_election(damage: str, end_offset: int) -> None:
    async with replicated_topic((1,), nodes=1) as cluster:
        await cluster.fill(RECORDS)
        await asyncio.sleep(high_watermarks.INTERVAL_S + 1)
        await cluster.cut_power(1)
        await damage_log(cluster, 1, damage)
        await cluster.start(1)
        assert (await cluster.write("next"), cluster.broker.image.unclean_elections) == (end_offset, 1)


@pytest.mark.parametrize("path", [high_watermarks.FILE, applied_metadata.FILE])
async def test_a_node_starts_without_a_file_that_it_can_write_again(path: str) -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.fill(RECORDS)
        await cluster.node(1).leave()
        cluster.node(1).disk.flip_bit(path, 20)
        await cluster.start(1)
        await cluster.until_in_sync()


async def test_a_deposed_leader_commits_nothing_under_a_lower_minimum() -> None:
    """It learns of its successor and of the new minimum in one step."""

    async with replicated_topic((1, 2, 3)) as cluster:
        controller = controller_id(cluster) or 0
        old, new = (node_id for node_id in cluster.ids if node_id != controller)
        await cluster.move_to(old, new)
        await cluster.configure({"eligible.leader.wait.ms": "0"}, topic=None)
        await cluster.write("first")
        await cluster.kill(new)
        await asyncio.gather(cluster.append(batch(b"uncommitted")), return_exceptions=True)
        await until(lambda: cluster.replica_on(old).leader().isr == {old}, LIMIT_S, "a smaller ISR")
        assert cluster.replica_on(old).log.log_end_offset == 2
        cluster.split(old, new)
        cluster.split(old, controller)
        cluster.node(new).start()
        await until(lambda: cluster.registration.leader == new, LIMIT_S, "a failover")
        await cluster.configure({"min.insync.replicas": "1"})
        await cluster.write("second")
        await asyncio.sleep(1)
        cluster.heal(old, controller)
        cluster.heal(controller, old)
        await until(lambda: cluster.replica_on(old).leader_epoch == cluster.registration.leader_epoch, 20, "news")
        assert cluster.replica_on(old).high_watermark == 1


async def test_a_new_leader_does_not_deny_a_record_that_may_be_committed() -> None:
    async with replicated_topic((1, 2)) as cluster:
        await cluster.write("early", at_ms=1000)
        await asyncio.sleep(1)
        await cluster.write("late", at_ms=2000)
        await cluster.kill(1)
        await until(lambda: cluster.replica_on(2).role.leader_epoch == 1, LIMIT_S, "a failover")
        find = cluster.leader(TOPIC, 0).offsets.find
        assert (await find(ANYBODY, TOPIC, 0, OffsetQuery.TIMESTAMP, 1000)).offset == 0
        assert isinstance((await find(ANYBODY, TOPIC, 0, OffsetQuery.TIMESTAMP, 2000)).error, OffsetNotAvailableError)


async def test_a_replaced_leader_does_not_deny_a_record_of_its_successor() -> None:
    """It still has its lease."""

    async with replicated_topic((1, 2, 3)) as cluster:
        controller = controller_id(cluster) or 0
        old, new = (node_id for node_id in cluster.ids if node_id != controller)
        await cluster.move_to(old, new, controller)
        await cluster.write("early", at_ms=1000)
        async with Consumer(connect_clients(cluster)) as consumer:
            where = TopicPartition(TOPIC, 0)
            assert (await consumer.offsets({where: 1000}))[where].offset == 0
            cluster.split(old, controller)
            cluster.split(old, new)
            await cluster.change_assignment(new, controller)
            await until(lambda: cluster.replica_on(new).leader_epoch > cluster.replica_on(old).leader_epoch, 1, "")
            await cluster.write("late", at_ms=2000)
            assert (await consumer.offsets({where: 2000}))[where].offset == 1


async def test_a_replica_that_has_forgotten_a_deletion_is_not_preferred() -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        await cluster.fill(RECORDS)
        assert (await cluster.leader(TOPIC, 0).delete_records.delete(ANYBODY, TOPIC, 0, 2)).error is None
        await until(lambda: all(cluster.replica_on(node).start_offset == 2 for node in cluster.ids), 5, "the start")
        for node_id in cluster.ids:
            await cluster.replica_on(node_id).log.checkpoint()
        await asyncio.gather(*map(cluster.kill, cluster.ids))
        cluster.node(1).disk.flip_bit(f"{TOPIC}-0/{log_checkpoint.FILE_NAME}", 20)
        await asyncio.gather(cluster.start(1), cluster.start(2))
        await cluster.until_in_sync(1, 2)
        assert cluster.replica_on(cluster.registration.leader).start_offset == 2
