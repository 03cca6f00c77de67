"""All replicas of a compacted log give the same final values, although each compacts on its own."""

import asyncio
from unittest import mock

import pytest

from ottla.kraft.metadata.requests import ElectLeaders
from ottla.records.record import BatchBuilder
from ottla.simulator.cluster import until
from ottla.storage.log_directory import STRAY_SUFFIX
from ottla.storage.replaced_logs import ReplacedLogs
from tests.simulation.object_storage.backed_up import COMPACTED, LIMIT_S
from tests.simulation.replicated_topic import ReplicatedTopic, replicated_topic
from tests.simulation.transactions.clients import RawProducer

pytestmark = pytest.mark.virtual_time


async def compact(cluster: ReplicatedTopic, rounds: int = 3) -> None:
    """Write another key for so long that the replicas compact `rounds` times."""
    for number in range(6 * rounds):
        await cluster.write(number, key="other")
        await asyncio.sleep(0.12)


async def values_on(cluster: ReplicatedTopic, *replicas: int) -> dict[bytes | None, bytes]:
    """Return the final values that a consumer reads from the first of these replicas."""
    await cluster.move_to(*replicas)
    values = {record.key: record.value for record in await cluster.records()}
    return {key: value for key, value in values.items() if value is not None and key != b"other"}


async def miss_a_purged_tombstone(cluster: ReplicatedTopic) -> None:
    """Node 1 is down and no replica while the others remove a tombstone, and is then assigned again."""
    await compact(cluster, 1)
    await cluster.write("old", key="deleted")
    await cluster.write("new", key="kept")
    await cluster.kill(1)
    await cluster.move_to(2, 3)
    await cluster.write(None, key="deleted")
    await compact(cluster)
    assert cluster.replica().log.state.purged_offset > 8
    await cluster.change_assignment(2, 3, 1)


async def test_tombstones_stay_while_a_replica_is_away() -> None:
    async with replicated_topic((1, 2, 3), COMPACTED) as cluster:
        await cluster.write("old", key="deleted")
        await cluster.kill(1)
        await cluster.write(None, key="deleted")
        await compact(cluster)
        assert [record.value for record in await cluster.records() if record.key == b"deleted"] == [None]
        await cluster.start(1)
        assert await values_on(cluster, 1, 2, 3) == {}
        await compact(cluster)
        assert b"deleted" not in {record.key for record in await cluster.records()}


@pytest.mark.parametrize("leader_restarts", [False, True])
async def test_a_replica_that_has_missed_a_tombstone_copies_again(leader_restarts: bool) -> None:
    async with replicated_topic((1, 2, 3), COMPACTED) as cluster:
        await miss_a_purged_tombstone(cluster)
        if leader_restarts:
            await cluster.cut_power(2, 3)
            await cluster.start(2, 3)
        await cluster.start(1)
        assert await values_on(cluster, 1, 2, 3) == {b"kept": b"new"}
        await until(lambda: not cluster.folders(1, "-replaced"), LIMIT_S, "the removal of the old log")
        assert not cluster.folders(1, STRAY_SUFFIX)


@pytest.mark.parametrize("is_leader_lost", [False, True])
async def test_the_old_log_stays_until_the_new_one_is_in_sync(is_leader_lost: bool) -> None:
    async with replicated_topic((1, 2, 3), COMPACTED, nodes=5) as cluster:
        await miss_a_purged_tombstone(cluster)
        cluster.node(2).disk.evict(5.0)
        cluster.node(1).start()
        await until(lambda: cluster.folders(1, "-replaced") and cluster.folders(1, "t-0"), LIMIT_S, "a new copy")
        await cluster.cut_power(1)
        if is_leader_lost:
            await cluster.kill(2, 3)
        cluster.node(2).disk.read_seconds = 0
        assert cluster.folders(1, "-replaced")
        await cluster.start(1)
        if is_leader_lost:
            await asyncio.sleep(5)
            assert cluster.registration.leader == -1
            await cluster.change(ElectLeaders(unclean=True))
        await until(lambda: not cluster.folders(1, "-replaced"), LIMIT_S, "the end of the copy")
        assert (1 in cluster.registration.isr, len(cluster.folders(1, STRAY_SUFFIX))) == (True, is_leader_lost)


async def test_a_copy_of_a_compacted_log_knows_where_an_old_leader_must_truncate() -> None:
    async with replicated_topic((1, 2, 3), COMPACTED | {"delete.retention.ms": "86400000"}, nodes=5) as cluster:
        await cluster.write("committed")
        cluster.cut(1, 2)
        cluster.cut(1, 3)
        builder = BatchBuilder()
        builder.append(cluster.wall_ms(), b"k", b"never committed")
        cluster.replica_on(1).append_as_leader(builder.build(), acks_all=True, now_wall_ms=cluster.wall_ms(), now_ms=0)
        await cluster.kill(1)
        await cluster.until_in_sync(2, 3)
        cluster.heal_all()
        await compact(cluster)
        await cluster.move_to(4, 1, 2)
        await cluster.start(1)
        assert await values_on(cluster, 1, 4, 2) == {b"k": b"committed"}


async def test_a_copy_from_two_leaders_has_no_aborted_record() -> None:
    """Node 2 still has the aborted record, and node 3 has removed its marker."""

    async with replicated_topic((2, 3, 1), COMPACTED) as cluster:
        with cluster.replica_on(2).compaction.pause():
            producer = await RawProducer(cluster, True).init()
            await cluster.write("first", key="other")
            await producer.send("aborted")
            await compact(cluster, 1)
            await producer.end(commit=False)
            await compact(cluster, 1)
            await producer.add(0)
            await producer.end(commit=True)
            async with asyncio.timeout(LIMIT_S):
                while not cluster.replica_on(3).log.state.purged_offset:
                    await compact(cluster, 1)
            assert not cluster.replica_on(2).log.state.purged_offset
            await cluster.node(1).lose_folder()
            cluster.node(2).disk.evict(1.0)
            await cluster.start(1)
            await until(lambda: cluster.segment_paths(1), LIMIT_S, "the beginning of a copy")
            await cluster.node(2).leave()
        await cluster.until_in_sync(1, 3)
        assert await values_on(cluster, 1, 2, 3) == {}


async def test_a_replica_copies_again_if_it_has_compacted_for_records_that_an_unclean_election_loses() -> None:
    async with replicated_topic((1, 2), COMPACTED | {"min.insync.replicas": "1"}) as cluster:
        await compact(cluster, 1)
        await cluster.write("survives")
        await cluster.write("last", key="next")
        await cluster.kill(2)
        await cluster.until_in_sync(1)
        await cluster.write("lost")
        await compact(cluster)
        await cluster.kill(1)
        await cluster.start(2)
        await until(lambda: cluster.registration.leader == -1, LIMIT_S, "no leader")
        await cluster.change(ElectLeaders(unclean=True))
        await cluster.start(1)
        assert await values_on(cluster, 1, 2) == {b"k": b"survives", b"next": b"last"}
        await until(lambda: not cluster.folders(1, "-replaced"), LIMIT_S, "the end of the copy")
        assert len(cluster.folders(1, STRAY_SUFFIX)) == 1


async def test_an_in_sync_replica_leaves_the_isr_before_it_copies_again() -> None:
    async with replicated_topic((1, 2), COMPACTED) as cluster:
        await compact(cluster)
        cluster.node(1).disk.evict(1.0)
        broker = cluster.node(2).broker
        assert broker is not None
        old = cluster.replica_on(2)
        broker.replicas.copy_again(old.identity, "a test")
        await until(lambda: cluster.folders(2, "-replaced"), LIMIT_S, "a new copy")
        await asyncio.sleep(0.5)
        assert (cluster.registration.isr, cluster.registration.elr) == ((1,), ())
        await cluster.until_in_sync()
        old.went_offline(OSError("a late reader has met the closed log"))
        assert broker.lease.in_service


async def test_a_replica_that_ends_where_an_elected_partial_copy_ends_does_not_keep_a_deleted_key() -> None:
    async with replicated_topic((4, 1), COMPACTED | {"min.insync.replicas": "1"}, nodes=5) as cluster:
        await compact(cluster, 1)
        await cluster.write("old", key="deleted")
        await cluster.write("new", key="kept")
        end_offset = cluster.replica().log.log_end_offset
        await cluster.kill(1)
        await cluster.move_to(4)
        await cluster.write(None, key="deleted")
        await compact(cluster)
        await cluster.move_to(4, 5)
        partial = cluster.replica_on(5)
        assert partial.log.state.purged_offset > end_offset
        cluster.split(4, 5)
        await cluster.write("lost", key="other")
        await until(lambda: cluster.registration.isr == (4,), LIMIT_S, "a smaller ISR")
        # As if the copy had only got this far.
        partial.truncate(end_offset)
        await cluster.change_assignment(4, 5, 1)
        await lose_the_leader(cluster)
        await cluster.change(ElectLeaders(unclean=True))
        await cluster.start(1)
        assert await values_on(cluster, 5, 1) == {b"kept": b"new"}
        assert await values_on(cluster, 1, 5) == {b"kept": b"new"}


async def copy_without_a_superseded_value(cluster: ReplicatedTopic) -> int:
    """Node 1 is down with the old value of a key. Node 5 has copied past that from node 4, but not up to the new one.

    Returns where the log of node 1 ends.
    """
    await compact(cluster, 1)
    await cluster.write("old", key="replaced")
    await cluster.write("new", key="kept")
    stale_end = cluster.replica().log.log_end_offset
    await cluster.kill(1)
    await cluster.move_to(4)
    await compact(cluster, 1)
    await cluster.write("last", key="copied")
    end_offset = cluster.replica().log.log_end_offset
    await cluster.write("new", key="replaced")
    await compact(cluster)
    await cluster.move_to(4, 5)
    partial = cluster.replica_on(5)
    assert not partial.log.state.purged_offset
    cluster.split(4, 5)
    await cluster.write("lost", key="other")
    await until(lambda: cluster.registration.isr == (4,), LIMIT_S, "a smaller ISR")
    # As if the copy had only got this far.
    partial.truncate(end_offset)
    broker = cluster.node(5).broker
    assert broker is not None
    broker.replicas.request_flush(partial)
    await broker.replicas.save_high_watermarks()
    await cluster.change_assignment(4, 5, 1)
    return stale_end


async def lose_the_leader(cluster: ReplicatedTopic) -> None:
    await cluster.kill(4)
    await until(lambda: cluster.registration.leader == -1, LIMIT_S, "no leader")
    cluster.heal_all()
    # If node 4 was the controller, it has fenced node 5 behind the cut link.
    await until(lambda: cluster.broker.image.brokers[5].eligible, LIMIT_S, "node 5")


@pytest.mark.parametrize("restarts", ["never", "before the election", "after the election"])
async def test_a_stale_replica_sets_a_value_aside_that_an_elected_partial_copy_lacks(restarts: str) -> None:
    async with replicated_topic((4, 1), COMPACTED | {"min.insync.replicas": "1"}, nodes=5) as cluster:
        await copy_without_a_superseded_value(cluster)
        await lose_the_leader(cluster)
        if restarts == "before the election":
            await cluster.cut_power(5)
            await cluster.start(5)
        await cluster.change(ElectLeaders(unclean=True))
        await cluster.write("first", key="other")
        if restarts == "after the election":
            await cluster.cut_power(5)
            await cluster.start(5)
        await cluster.start(1)
        assert await values_on(cluster, 5, 1) == {b"kept": b"new", b"copied": b"last"}
        assert await values_on(cluster, 1, 5) == {b"kept": b"new", b"copied": b"last"}
        await until(lambda: not cluster.folders(1, "-replaced"), LIMIT_S, "the end of the copy")
        (stray,) = cluster.folders(1, STRAY_SUFFIX)
        files = cluster.node(1).disk.files()
        assert any(b"replaced" in files[path] for path in files if path.startswith(stray) and path.endswith(".log"))


async def test_a_partial_copy_gets_a_superseded_value_from_an_elected_stale_replica() -> None:
    async with replicated_topic((4, 1), COMPACTED | {"min.insync.replicas": "1"}, nodes=5) as cluster:
        stale_end = await copy_without_a_superseded_value(cluster)
        cluster.replica_on(5).truncate(stale_end)
        await lose_the_leader(cluster)
        await cluster.start(1)
        await cluster.kill(5)
        await until(lambda: cluster.broker.image.brokers[5].fenced, LIMIT_S, "the fencing of node 5")
        await cluster.change(ElectLeaders(unclean=True))
        await cluster.start(5)
        assert await values_on(cluster, 1, 5) == {b"kept": b"new", b"replaced": b"old"}
        assert await values_on(cluster, 5, 1) == {b"kept": b"new", b"replaced": b"old"}


async def test_a_lagging_follower_continues_its_log_from_a_complete_copy_of_a_compacted_log() -> None:
    async with replicated_topic((4, 1), COMPACTED | {"min.insync.replicas": "1"}, nodes=5) as cluster:
        await copy_without_a_superseded_value(cluster)
        await cluster.kill(5)
        cluster.heal_all()
        await cluster.start(5)
        await cluster.until_in_sync(4, 5)
        await cluster.kill(4)
        await until(lambda: cluster.registration.leader == 5, LIMIT_S, "a clean failover")
        with mock.patch.object(ReplacedLogs, "replace_log", side_effect=AssertionError("the log is copied again")):
            await cluster.start(1)
            assert await values_on(cluster, 1, 5) == {b"kept": b"new", b"copied": b"last", b"replaced": b"new"}
