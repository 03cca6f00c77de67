"""Share groups while leaders and coordinators fail, and after a restore."""

import asyncio
from contextlib import suppress
from itertools import count
from random import Random
from typing import Any
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.object_storage.backups.consistent_cut import STEPS
from ottla.cluster.object_storage.keys import RestorePoint
from ottla.cluster.object_storage.leaders.downloads import Downloader
from ottla.cluster.replication.partition import Partition
from ottla.cluster.services.offsets import OffsetQuery
from ottla.cluster.shares.core.coordinator import WriteState
from ottla.cluster.shares.core.group_requests import StatesDeleted
from ottla.cluster.shares.core.records import SharePartitionKey
from ottla.cluster.shares.group_states import GroupStates
from ottla.cluster.shares.messages import LoadSharePartition
from ottla.errors import ErrorCode
from ottla.kraft import recovery
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC, SHARE_STATE_TOPIC
from ottla.kraft.store import RaftStore
from ottla.records.batch import iter_headers
from ottla.simulator.cluster import until
from ottla.simulator.object_store import SimObjectStores
from tests.simulation.brokers import TOPIC
from tests.simulation.object_storage.backed_up import TIERED, back_up_during
from tests.simulation.shares.clients import ACCEPT, GROUP, RELEASE, RawShareConsumer, ShareCluster, share_cluster
from tests.simulation.transactions.clients import LIMIT_S
from tests.support.error_codes import codes

pytestmark = pytest.mark.virtual_time


def refusing_writes(cluster: ShareCluster) -> Any:
    """Return a context in which the share coordinator is alive, but cannot store anything."""
    error = CoordinatorNotAvailableError("its disk is full")
    return patch.object(cluster.share_coordinator().shares.coordinators, "handle_rpc", side_effect=error)


async def recover_metadata(cluster: ShareCluster) -> None:
    """Lose all nodes except the partition's leader, and rebuild the cluster from that one."""
    survivor = cluster.node(node_id := cluster.leader(TOPIC).node_id)
    await cluster.kill(*cluster.ids)
    store = await RaftStore.open(survivor.disk)
    await recovery.continue_as_only_voter(store, node_id, survivor.address, cluster.stream("recovery"))
    await store.close()
    await cluster.start(node_id)
    for other in set(cluster.ids) - {node_id}:
        await cluster.node(other).lose_folder()
        await cluster.start(other)
    await until(cluster.is_whole, LIMIT_S, "three voters")


async def test_a_failover_before_the_first_fetch_skips_nothing() -> None:
    async with share_cluster() as cluster:
        await cluster.produce(2)
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(2)
        await cluster.restart_all()
        assert await consumer.drain() == {2: 1, 3: 1}


async def test_q2_records_between_accepted_ones_are_delivered_after_a_failover() -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(7)
        await consumer.fetch()
        assert not await consumer.acknowledge(ACCEPT, 1, 3, 5)
        assert not await consumer.acknowledge(RELEASE, 4)
        await cluster.kill(cluster.leader(TOPIC).node_id)
        assert await consumer.drain() == {0: 1, 2: 1, 4: 2, 6: 1}


@pytest.mark.parametrize("is_committed", [False, True])
@pytest.mark.parametrize("write", range(3))
async def test_q4_a_member_joins_although_a_coordinator_dies_at_any_write(write: int, is_committed: bool) -> None:
    """The first heartbeat stores the member, the start offset, and that the partition is initialized."""
    async with share_cluster() as cluster:
        append, writes, reached = CoordinatorShard._append, count(), asyncio.Event()
        victims: list[tuple[CoordinatorShard[Any], int]] = []

        def noting_append(shard: CoordinatorShard[Any], *arguments: Any) -> Any:
            appended = append(shard, *arguments)
            if next(writes) == write:
                victims.append((shard, appended.end_offset))
                reached.set()
            return appended

        async def kill_the_writer() -> None:
            await reached.wait()
            ((shard, end_offset),) = victims
            await shard.wait_until(lambda: not is_committed or shard.partition.high_watermark >= end_offset)
            await cluster.kill(cluster.leader(shard.partition.topic, shard.partition.identity.partition).node_id)

        consumer = RawShareConsumer(cluster)
        with patch.object(CoordinatorShard, "_append", noting_append):
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(kill_the_writer())
                with suppress(EOFError):
                    await consumer.heartbeat()
        await consumer.join()
        await cluster.produce(2)
        assert await consumer.drain() == {0: 1, 1: 1}
        await consumer.leave()
        assert (await cluster.delete_group(), cluster.stored_keys()) == (ErrorCode.NONE, [])


async def test_a_new_group_coordinator_keeps_the_members_and_removes_silent_ones() -> None:
    async with share_cluster(partitions=2) as cluster:
        staying, silent = await RawShareConsumer(cluster, "a").join(), await RawShareConsumer(cluster, "b").join()
        await staying.heartbeat()
        assert (staying.assigned, silent.assigned) == ([0], [1])
        await cluster.kill(cluster.leader(OFFSETS_TOPIC).node_id)
        response = await staying.heartbeat()
        assert (response.error_code, response.assignment) == (ErrorCode.NONE, None)
        async with asyncio.timeout(50):
            while staying.assigned != [0, 1]:
                await asyncio.sleep(1)
                assert not (await staying.heartbeat()).error_code
        assert (await silent.heartbeat()).error_code == ErrorCode.UNKNOWN_MEMBER_ID


async def test_q5_a_reset_holds_after_a_restart_and_a_late_request_does_not_repeat_it() -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(4)
        assert len(await consumer.drain()) == 4
        await consumer.leave()
        assert await cluster.reset(1) == ErrorCode.NONE
        await cluster.restart_all()
        assert await cluster.offsets() == {0: (1, 3)}
        assert await (await consumer.join()).drain() == {1: 1, 2: 1, 3: 1}
        late = LoadSharePartition(SharePartitionKey(GROUP, cluster.topic_id, 0), TOPIC, has_change=True)
        await cluster.leader(TOPIC).shares.leaders.handle_rpc(late)
        assert await consumer.drain() == {}


async def test_a_reset_reaches_a_leader_that_has_the_state_in_memory() -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(2)
        assert len(await consumer.drain()) == 2
        await consumer.leave()
        assert await cluster.reset(0) == ErrorCode.NONE
        assert await (await consumer.join()).fetch() == {0: 1, 1: 1}


@pytest.mark.parametrize("delay_ms", [0, 0.5, 1, 2, 4, 8])
async def test_q6_a_connection_that_breaks_with_acknowledgements_in_flight_loses_no_record(delay_ms: float) -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(4)
        assert await consumer.fetch(max_records=2) == {0: 1, 1: 1}
        with suppress(TimeoutError):
            async with asyncio.timeout(delay_ms / 1000):
                await consumer.fetch(accepted=[0], max_records=1)
        consumer.disconnect()
        await until(lambda: not len(cluster.leader(TOPIC).shares.fetch.sessions), 1, "the end of the session")
        assert await consumer.acknowledge(ACCEPT, 1, share_session_epoch=2) == ErrorCode.SHARE_SESSION_NOT_FOUND
        assert (await consumer.drain()).keys() - {0} == {1, 2, 3}
        assert await cluster.offsets() == {0: (4, 0)}


async def test_q1_nothing_is_confirmed_or_delivered_while_the_state_cannot_be_stored() -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(3)
        assert await consumer.fetch(max_records=1) == {0: 1}
        with refusing_writes(cluster):
            (entry,) = (await consumer.send_fetch(accepted=[0])).responses[0].partitions
            assert entry.acknowledge_error_code == ErrorCode.COORDINATOR_NOT_AVAILABLE
            assert (entry.error_code, entry.records, entry.acquired_records) == (
                ErrorCode.NOT_LEADER_OR_FOLLOWER,
                b"",
                (),
            )
            assert await consumer.acknowledge(ACCEPT, 0) == ErrorCode.COORDINATOR_NOT_AVAILABLE
            assert await consumer.fetch() == {}
        assert await consumer.fetch(max_wait_ms=5_000) == {1: 1, 2: 1}, "records that were not sent have no delivery"


async def test_a_leader_that_does_not_know_of_its_successor_delivers_and_confirms_nothing() -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(2)
        assert await consumer.fetch(max_records=1) == {0: 1}
        coordinators = cluster.share_coordinator().shares.coordinators
        key = SharePartitionKey(GROUP, cluster.topic_id, 0)
        state = coordinators.runtime.shard(key.coordinator_key).machine.state_of(key)
        assert state.snapshot is not None
        accepted = replace(state.snapshot, snapshot_epoch=state.version.successor().snapshot_epoch, start_offset=2)
        await coordinators.handle_rpc(WriteState(key, state.version, accepted))
        (entry,) = (await consumer.send_fetch(accepted=[0])).responses[0].partitions
        assert entry.error_code == entry.acknowledge_error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert not entry.acquired_records
        assert await consumer.fetch() == {}


async def test_a_waiting_fetch_learns_of_the_new_leader_at_once() -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await consumer.fetch()
        replicas = sorted(cluster.ids, key=lambda node_id: node_id == cluster.leader(TOPIC).node_id)
        async with asyncio.timeout(5), asyncio.TaskGroup() as tasks:
            waiting = tasks.create_task(consumer.send_fetch(max_wait_ms=60_000))
            await cluster.move_leader(*replicas)
        (entry,) = waiting.result().responses[0].partitions
        assert (entry.error_code, entry.current_leader.leader_id) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, replicas[0])
        assert [endpoint.node_id for endpoint in waiting.result().node_endpoints] == replicas[:1]


@pytest.mark.parametrize("configs", [{}, TIERED], ids=["local", "tiered"])
async def test_records_that_replace_lost_ones_after_an_unclean_election_are_delivered(configs: dict[str, str]) -> None:
    async with share_cluster(partitions=0, stores=SimObjectStores(Random(1)) if configs else None) as cluster:
        settings = {"unclean.leader.election.enable": "true", "min.insync.replicas": "1", **configs}
        await cluster.change(CreateTopics(topics=(NewTopic(name=TOPIC, assignments=((1, 2),), configs=settings),)))
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(1)
        assert await consumer.drain() == {0: 1}
        await cluster.kill(2)
        await cluster.produce(3)
        assert len(await consumer.fetch(max_wait_ms=5_000)) == 3
        assert not await consumer.acknowledge(ACCEPT, 1, 2, 3)
        cluster.pause(1)
        await cluster.start(2)
        await cluster.kill(1)
        await until(lambda: cluster.leader(TOPIC).node_id == 2, LIMIT_S, "the unclean election")
        await cluster.fill(range(1, 41))
        if configs:
            await until(lambda: cluster.replica().log.local_start_offset > 4, LIMIT_S, "the deletion of segments")
        assert list(await consumer.drain()) == list(range(1, 41))


async def test_records_that_a_second_unclean_election_brings_back_are_delivered() -> None:
    async def elect(old: int, new: int) -> None:
        cluster.pause(old)
        await cluster.start(new)
        await cluster.kill(old)
        await until(lambda: cluster.leader(TOPIC).node_id == new, LIMIT_S, "the unclean election")

    async with share_cluster(partitions=0) as cluster:
        settings = {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"}
        await cluster.change(CreateTopics(topics=(NewTopic(name=TOPIC, assignments=((1, 2),), configs=settings),)))
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(1)
        await cluster.kill(2)
        await cluster.produce(5)
        await elect(1, 2)
        await cluster.produce(3)
        assert list(await consumer.drain()) == [0, 1, 2, 3]
        await elect(2, 1)
        assert list(await consumer.drain()) == [1, 2, 3, 4, 5]


@pytest.mark.parametrize("has_outage", [False, True])
@pytest.mark.parametrize("batch", [0, -1])
@pytest.mark.parametrize("topic", [TOPIC, SHARE_STATE_TOPIC, OFFSETS_TOPIC])
async def test_a_damaged_log_of_a_leader_skips_and_repeats_nothing(topic: str, batch: int, has_outage: bool) -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.fill(range(6))
        assert await consumer.fetch(max_records=3) == {0: 1, 1: 1, 2: 1}
        assert not await consumer.acknowledge(ACCEPT, 0, 2)
        broker = cluster.share_coordinator() if topic == SHARE_STATE_TOPIC else cluster.leader(topic)
        disk = cluster.node(broker.node_id).disk
        files = {path: data for path, data in disk.files().items() if path.startswith(topic) and path.endswith(".log")}
        path = max(files, key=lambda path: len(files[path]))
        disk.flip_bit(path, [position for position, _ in iter_headers(files[path])][batch] + 65, 6)
        if has_outage:
            await cluster.restart_all()
        elif topic == TOPIC:
            # The first response may have the intact records before the damage.
            responses = await consumer.send_fetch(), await consumer.send_fetch()
            assert any(ErrorCode.KAFKA_STORAGE_ERROR in codes(response) for response in responses)
            await until(lambda: not broker.repairs.has_damage(), LIMIT_S, "the repair")
        assert list(await consumer.drain()) == [1, 3, 4, 5]
        await cluster.restart_all()
        assert await (await consumer.join()).drain() == {}


async def test_a_lost_state_repeats_records_and_skips_none() -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(2)
        coordinators = cluster.share_coordinator().shares.coordinators
        key = SharePartitionKey(GROUP, cluster.topic_id, 0)
        version = coordinators.runtime.shard(key.coordinator_key).machine.state_of(key).version
        await coordinators.handle_rpc(WriteState(key, version, None))
        await cluster.restart_all()
        assert await consumer.drain() == {0: 1, 1: 1}


@pytest.mark.parametrize("step", range(1, len(STEPS)))
async def test_a_restore_never_has_an_acceptance_without_its_output(step: int) -> None:
    async with share_cluster(stores=SimObjectStores(Random(1))) as source:
        await source.create({}, "output")
        consumer = await RawShareConsumer(source).join()
        await source.produce(2)
        await consumer.fetch()
        assert not await consumer.acknowledge(ACCEPT, 0)

        async def process() -> None:
            await source.write("result", topic="output")
            assert not await consumer.acknowledge(ACCEPT, 1)

        await back_up_during(source, step, process)
    async with share_cluster(partitions=0, seed=2, stores=source.stores) as cluster:
        await cluster.restore()
        again = await (await RawShareConsumer(cluster).join()).drain()
        # The third step cuts the offsets, and the last one the output.
        assert (list(again), len(await cluster.read("output"))) == ([1] * (step >= 2), int(step < len(STEPS) - 1))


@pytest.mark.parametrize("step", range(len(STEPS)))
async def test_a_group_that_starts_during_a_cut_gets_every_restored_job(step: int) -> None:
    async with share_cluster(stores=SimObjectStores(Random(1))) as source:
        # The group's first topic creates the internal topics.
        await source.create({}, "other")
        await RawShareConsumer(source, "b", topic="other").join()

        async def start_group() -> None:
            await RawShareConsumer(source).join()
            await source.produce(2)

        await back_up_during(source, step, start_group)
    async with share_cluster(partitions=0, seed=2, stores=source.stores) as cluster:
        await cluster.restore()
        jobs = list(await cluster.read())
        assert list(await (await RawShareConsumer(cluster).join()).drain()) == jobs
        assert jobs == ([0, 1] if step < 2 else [])


async def drain_after_a_restore(stores: SimObjectStores, point: RestorePoint) -> list[int]:
    """Return the offsets that the group gets in a restored cluster."""
    async with share_cluster(partitions=0, seed=3, stores=stores) as cluster:
        await cluster.restore(cluster_id=point.cluster_id, at_ms=point.time_ms)
        return list(await (await RawShareConsumer(cluster).join()).drain())


async def restored_progress(cluster: ShareCluster) -> tuple[int, int]:
    """Return the stored start offset, and the number of complete records after it."""
    await until(lambda: len(cluster.stored_keys()) == 1, LIMIT_S, "the download of the state")
    (key,) = cluster.stored_keys()
    coordinators = cluster.share_coordinator().shares.coordinators
    snapshot = coordinators.runtime.shard(key.coordinator_key).machine.snapshots[key]
    return snapshot.start_offset, snapshot.complete_count


async def partial_backup(configs: dict[str, str]) -> SimObjectStores:
    """Return a store whose newest restore point has four records, and a group that has accepted 0 to 4, and 6."""
    async with share_cluster(partitions=0, stores=SimObjectStores(Random(1))) as source:
        await source.change(CreateTopics(topics=(NewTopic(name=TOPIC, assignments=((3,),), configs=configs),)))
        consumer = await RawShareConsumer(source).join()
        await source.fill(range(4))
        await source.back_up()
        await source.fill(range(4, 8))
        assert len(await consumer.fetch() | await consumer.fetch()) == 8
        assert not await consumer.acknowledge(ACCEPT, *range(5), 6)
        await source.kill(3)
        assert (await source.back_up()).incomplete_partitions == 1
    return source.stores


@pytest.mark.parametrize("configs", [{}, TIERED], ids=["local", "tiered"])
async def test_a_group_that_is_beyond_a_partial_restore_point_gets_the_new_records(configs: dict[str, str]) -> None:
    async with share_cluster(partitions=0, seed=2, stores=await partial_backup(configs)) as cluster:
        await cluster.restore(partial=True)
        assert await restored_progress(cluster) == (4, 0)
        await cluster.fill(range(4, 60))
        if configs:
            replica = cluster.replica()
            await until(lambda: replica.log.local_start_offset > 8, LIMIT_S, "the deletion of local segments")
        point = await cluster.back_up()
        assert not point.incomplete_partitions
        assert list(await (await RawShareConsumer(cluster).join()).drain()) == list(range(4, 60))
    assert await drain_after_a_restore(cluster.stores, point) == list(range(4, 60))


async def test_a_restore_lowers_the_state_that_an_earlier_one_had_not_downloaded_yet() -> None:
    download = Downloader.download

    async def download_other_topics(downloader: Downloader, partition: Partition, epoch: int) -> None:
        await (
            asyncio.Event().wait() if partition.topic == SHARE_STATE_TOPIC else download(downloader, partition, epoch)
        )

    with patch.object(Downloader, "download", download_other_topics):
        async with share_cluster(partitions=0, seed=2, stores=await partial_backup({})) as first:
            await first.restore(partial=True)
            await first.fill(range(4, 10))
            point = await first.back_up()
    async with share_cluster(partitions=0, seed=3, stores=first.stores) as cluster:
        await cluster.restore(cluster_id=point.cluster_id)
        assert await restored_progress(cluster) == (4, 0)


@pytest.mark.parametrize("configs", [{}, TIERED], ids=["local", "tiered"])
async def test_a_group_that_has_not_run_since_an_unclean_election_skips_nothing_after_a_restore(
    configs: dict[str, str],
) -> None:
    async with share_cluster(partitions=0, stores=SimObjectStores(Random(1))) as source:
        settings = {"unclean.leader.election.enable": "true", "min.insync.replicas": "1", **configs}
        await source.change(CreateTopics(topics=(NewTopic(name=TOPIC, assignments=((1, 2),), configs=settings),)))
        consumer = await RawShareConsumer(source).join()
        await source.produce(1)
        assert await consumer.drain() == {0: 1}
        await source.kill(2)
        await source.produce(3)
        assert len(await consumer.fetch(max_wait_ms=5_000)) == 3
        assert not await consumer.acknowledge(ACCEPT, 1, 2, 3)
        source.pause(1)
        await source.start(2)
        await source.kill(1)
        await until(lambda: source.leader(TOPIC).node_id == 2, LIMIT_S, "the unclean election")
        await source.start(1)
        await source.fill(range(1, 41))
        point = await source.back_up()
        assert not point.incomplete_partitions
    assert await drain_after_a_restore(source.stores, point) == list(range(1, 41))


async def test_a_metadata_recovery_long_after_a_partial_restore_repeats_nothing() -> None:
    async with share_cluster(partitions=0, stores=SimObjectStores(Random(1))) as source:
        await source.change(CreateTopics(topics=(NewTopic(name=TOPIC, assignments=((3,),)),)))
        await source.fill(range(4))
        await source.back_up()
        await source.kill(3)
        assert (await source.back_up()).incomplete_partitions == 1
    async with share_cluster(partitions=0, seed=2, stores=source.stores) as cluster:
        await cluster.restore(partial=True)
        await cluster.offset_of(OffsetQuery.LATEST)
        consumer = await RawShareConsumer(cluster).join()
        await cluster.fill(range(4, 8))
        assert len(await consumer.drain()) == 4
        await recover_metadata(cluster)
        assert await consumer.drain() == {}


@pytest.mark.parametrize("configs", [{}, TIERED], ids=["local", "tiered"])
async def test_a_metadata_recovery_after_a_leader_without_records_repeats_nothing(configs: dict[str, str]) -> None:
    async with share_cluster(partitions=0, stores=SimObjectStores(Random(1)) if configs else None) as cluster:
        await cluster.change(CreateTopics(topics=(NewTopic(name=TOPIC, assignments=((1, 2, 3),), configs=configs),)))
        consumer = await RawShareConsumer(cluster).join()
        await cluster.fill(range(40))
        assert len(await consumer.drain()) == 40
        await cluster.move_leader(2, 1, 3)
        assert await consumer.drain() == {}
        await cluster.move_leader(3, 1, 2)
        await cluster.fill(range(40, 80))
        if configs:
            await until(lambda: cluster.replica().log.local_start_offset > 40, LIMIT_S, "the deletion of segments")
        await recover_metadata(cluster)
        assert list(await consumer.drain()) == list(range(40, 80))


async def test_a_deletion_that_finds_a_partition_offline_changes_nothing() -> None:
    async with share_cluster(partitions=0) as cluster:
        await cluster.change(CreateTopics(topics=(NewTopic(name=TOPIC, assignments=((1,), (2,))),)))
        await cluster.produce(1)
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(2)
        await consumer.leave()
        await cluster.kill(2)
        await until(lambda: cluster.broker.image.brokers[2].fenced, LIMIT_S, "the failure")
        assert await cluster.delete_group() == ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert await (await consumer.join()).drain() == {1: 1, 2: 1}


async def test_a_group_whose_deletion_was_interrupted_skips_nothing() -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(2)
        await consumer.leave()
        with patch.object(StatesDeleted, "decide", side_effect=CoordinatorNotAvailableError("its disk is full")):
            assert await cluster.delete_group() == ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert cluster.stored_keys() == []
        await cluster.restart_all()
        assert await (await consumer.join()).drain() == {0: 1, 1: 1}


async def test_a_member_that_joins_during_a_deletion_joins_a_new_group() -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await consumer.leave()
        group = cluster.leader(OFFSETS_TOPIC).coordinators.shard(GROUP).machine.groups.share.groups[GROUP]
        async with asyncio.TaskGroup() as tasks:
            deletion = tasks.create_task(cluster.delete_group())
            while not group.pending:  # noqa: ASYNC110 - `until` would miss this moment
                await asyncio.sleep(0.0001)
            await consumer.join()
        assert deletion.result() == ErrorCode.NONE
        await cluster.produce(1)
        assert await consumer.drain() == {0: 1}


async def test_a_hanging_group_coordinator_does_not_delay_the_states_that_exist() -> None:
    async with share_cluster() as cluster:
        consumer = await RawShareConsumer(cluster).join()
        await cluster.produce(1)
        await cluster.move_leader(*sorted(cluster.ids, key=lambda node_id: node_id == cluster.leader(TOPIC).node_id))
        leaders, replica = cluster.leader(TOPIC).shares.leaders, cluster.replica()
        with patch.object(GroupStates, "handle_rpc", lambda *_: asyncio.Event().wait()):
            for number in range(300):
                leaders.open(SharePartitionKey(f"invented-{number}", cluster.topic_id, 0), replica)
            assert await consumer.fetch() == {0: 1}
