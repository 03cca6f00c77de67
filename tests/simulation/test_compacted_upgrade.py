"""Replicas of a compacted log agree although release 0.1.0 has had a part in their history.

In an unclean election, node 4 is the lost leader, node 5 has a partial copy, and node 1 is a stale replica.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import msgspec
import pytest

from ottla.cluster.replication import high_watermarks, replica_manager, uploaded_end
from ottla.cluster.replication.frames import Subscribe
from ottla.cluster.replication.housekeeping import Housekeeping
from ottla.cluster.replication.leader_session import LeaderSession
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.replica_fetcher import ReplicaFetcher, _common_end
from ottla.kraft.metadata.records import LATEST_METADATA_LEVEL
from ottla.kraft.metadata.requests import ElectLeaders, UpdateMetadataLevel
from ottla.simulator.cluster import until
from ottla.storage import log_checkpoint
from ottla.storage.compaction.compactor import CompactionLimits
from ottla.storage.log_checkpoint import LogCheckpoint
from ottla.storage.log_directory import STRAY_SUFFIX
from tests.simulation.object_storage.backed_up import COMPACTED, LIMIT_S
from tests.simulation.replicated_topic import ReplicatedTopic, replicated_topic
from tests.simulation.test_compacted_replicas import (
    compact,
    copy_without_a_superseded_value,
    lose_the_leader,
    values_on,
)

pytestmark = pytest.mark.virtual_time

OF_THE_PARTIAL_COPY = {b"kept": b"new", b"copied": b"last"}
CHECKPOINT_FIELDS_OF_0_1_0 = 11
DEFAULT_LEVEL_OF_0_1_0 = 2


def purge_as_0_1_0(monkeypatch: pytest.MonkeyPatch, nodes: set[int]) -> None:
    """Make these nodes remove tombstones whoever lacks them."""
    compact_log = Housekeeping._compact

    async def old_compact(
        housekeeping: Housekeeping, partition: Partition, now_ms: int, limits: CompactionLimits
    ) -> None:
        if partition._node_id not in nodes:
            await compact_log(housekeeping, partition, now_ms, limits)
        elif not partition.is_compaction_paused:
            await partition.log.compact(high_watermark=partition.high_watermark, now_ms=now_ms)

    monkeypatch.setattr(Housekeeping, "_compact", old_compact)


@pytest.fixture
def old_nodes(monkeypatch: pytest.MonkeyPatch) -> set[int]:
    """The nodes that replicate as release 0.1.0 does: they send no new field, and never copy a log again."""
    nodes = set[int]()
    subscribe, subscription = LeaderSession._subscribe, ReplicaFetcher._subscription
    truncate, may_have_lost = ReplicaFetcher._truncate_diverged, vars(Partition)["may_have_lost_superseding_records"]

    def without_new_fields(request: Subscribe) -> Subscribe:
        return msgspec.structs.replace(request, purge_number=None, superseding_offset=None)

    def old_subscribe(session: LeaderSession, request: Subscribe, **options: Any) -> None:
        partition = session._replicas.partitions.get((request.topic_id, request.partition))  # type: ignore[call-overload]
        if partition is not None and partition._node_id in nodes:
            request = without_new_fields(request)
        subscribe(session, request, **options)

    def old_subscription(fetcher: ReplicaFetcher, *arguments: Any) -> Subscribe:
        request = subscription(fetcher, *arguments)
        return without_new_fields(request) if fetcher._incarnation.node_id in nodes else request

    async def old_truncate(fetcher: ReplicaFetcher, following: Any, diverged_at: tuple[int, int]) -> None:
        if fetcher._incarnation.node_id not in nodes:
            return await truncate(fetcher, following, diverged_at)
        partition = following.partition
        target = _common_end(partition, *diverged_at)
        await fetcher._truncations.before_truncation(partition, target)
        partition.truncate(target)
        return fetcher._subscribe_soon(partition.identity)

    def old_continue(partition: Partition, *arguments: Any) -> bool:
        return partition._node_id in nodes or uploaded_end.continue_after_uploads(partition, *arguments)

    purge_as_0_1_0(monkeypatch, nodes)
    monkeypatch.setattr(LeaderSession, "_subscribe", old_subscribe)
    monkeypatch.setattr(ReplicaFetcher, "_subscription", old_subscription)
    monkeypatch.setattr(ReplicaFetcher, "_truncate_diverged", old_truncate)
    monkeypatch.setattr(replica_manager, "continue_after_uploads", old_continue)
    old_may_have_lost = property(lambda replica: replica._node_id not in nodes and may_have_lost.fget(replica))
    monkeypatch.setattr(Partition, "may_have_lost_superseding_records", old_may_have_lost)
    # A copy that compacts on its own would learn its superseding end.
    monkeypatch.setattr(Partition, "is_compaction_paused", property(lambda replica: replica._node_id == 5))
    return nodes


@asynccontextmanager
async def cluster_of_0_1_0(min_insync_replicas: int = 1) -> AsyncIterator[ReplicatedTopic]:
    configs = COMPACTED | {"min.insync.replicas": str(min_insync_replicas)}
    async with replicated_topic((4, 1), configs, nodes=5, initial_metadata_level=DEFAULT_LEVEL_OF_0_1_0) as cluster:
        yield cluster


async def change_checkpoint(
    cluster: ReplicatedTopic, node_id: int, change: Callable[[LogCheckpoint], LogCheckpoint]
) -> None:
    disk = cluster.node(node_id).disk
    saved = log_checkpoint.load(disk, "t-0")
    assert saved is not None
    await log_checkpoint.save(disk, "t-0", change(saved))


async def upgrade(cluster: ReplicatedTopic, old_nodes: set[int], node_id: int) -> None:
    """Stop a node, and leave it with a checkpoint that release 0.1.0 has written."""
    if cluster.node(node_id).alive:
        await cluster.node(node_id).leave()
    names = LogCheckpoint.__struct_fields__[:CHECKPOINT_FIELDS_OF_0_1_0]
    await change_checkpoint(
        cluster, node_id, lambda saved: LogCheckpoint(**{name: getattr(saved, name) for name in names})
    )
    old_nodes.discard(node_id)


async def raise_level(cluster: ReplicatedTopic) -> None:
    await cluster.change(UpdateMetadataLevel(level=LATEST_METADATA_LEVEL))


async def assert_the_partial_copy_has_won(cluster: ReplicatedTopic) -> None:
    assert await values_on(cluster, 5, 1) == OF_THE_PARTIAL_COPY
    assert await values_on(cluster, 1, 5) == OF_THE_PARTIAL_COPY
    await until(lambda: not cluster.folders(1, "-replaced"), LIMIT_S, "the end of the copy")
    (stray,) = cluster.folders(1, STRAY_SUFFIX)
    files = cluster.node(1).disk.files()
    assert any(b"replaced" in files[path] for path in files if path.startswith(stray) and path.endswith(".log"))


@pytest.mark.parametrize("level_rises", ["never", "before the election", "after the election"])
async def test_a_partial_copy_of_0_1_0_is_elected_after_its_upgrade(level_rises: str, old_nodes: set[int]) -> None:
    old_nodes |= {4, 5}
    async with cluster_of_0_1_0() as cluster:
        await copy_without_a_superseded_value(cluster)
        await lose_the_leader(cluster)
        await upgrade(cluster, old_nodes, 5)
        await cluster.start(5)
        if level_rises == "before the election":
            await raise_level(cluster)
        await cluster.change(ElectLeaders(unclean=True))
        await cluster.write("first", key="other")
        if level_rises == "after the election":
            await raise_level(cluster)
        await cluster.start(1)
        await assert_the_partial_copy_has_won(cluster)


async def test_an_elected_partial_copy_of_0_1_0_makes_every_follower_copy_it(old_nodes: set[int]) -> None:
    """The stale replica knows its own superseding end, so it has no reason of its own."""
    old_nodes |= {4, 5}
    async with cluster_of_0_1_0() as cluster:
        await copy_without_a_superseded_value(cluster)
        await lose_the_leader(cluster)
        await upgrade(cluster, old_nodes, 5)
        await change_checkpoint(cluster, 1, lambda saved: msgspec.structs.replace(saved, knows_superseding_end=True))
        await cluster.start(5)
        await raise_level(cluster)
        await cluster.change(ElectLeaders(unclean=True))
        await cluster.start(1)
        await assert_the_partial_copy_has_won(cluster)


async def test_a_replica_that_misses_the_rest_of_the_upgrade_copies_a_winner_of_0_1_0(old_nodes: set[int]) -> None:
    old_nodes |= {4, 5}
    async with cluster_of_0_1_0() as cluster:
        await copy_without_a_superseded_value(cluster)
        await lose_the_leader(cluster)
        await cluster.change(ElectLeaders(unclean=True))
        await cluster.write("first", key="other")
        await upgrade(cluster, old_nodes, 5)
        await cluster.start(5)
        await raise_level(cluster)
        await cluster.write("second", key="other")
        await cluster.start(1)
        await assert_the_partial_copy_has_won(cluster)


async def test_a_copy_from_0_1_0_passes_on_a_superseding_end_once_the_level_is_raised(old_nodes: set[int]) -> None:
    old_nodes.add(4)
    async with cluster_of_0_1_0() as cluster:
        await cluster.write("old", key="replaced")
        await compact(cluster, 1)
        superseding_offset = await cluster.write("new", key="replaced")
        await compact(cluster)
        await cluster.move_to(4, 5)
        await cluster.move_to(5, 1)
        await raise_level(cluster)
        await cluster.move_to(5, 2)
        log = cluster.replica_on(2).log
        assert (log.knows_superseding_end, log.superseding_end.end_offset > superseding_offset) == (True, True)


async def test_an_unclean_election_after_the_upgrade_copies_no_complete_log(old_nodes: set[int]) -> None:
    async with cluster_of_0_1_0() as cluster:
        await compact(cluster)
        await cluster.move_to(4, 1, 2)
        for node_id in (1, 2):
            await upgrade(cluster, old_nodes, node_id)
            await cluster.start(node_id)
        await raise_level(cluster)
        await compact(cluster)
        await cluster.until_in_sync()
        await cluster.kill(1, 2)
        await cluster.until_in_sync(4)
        await cluster.kill(4)
        await cluster.start(2)
        await until(lambda: cluster.registration.leader == -1, LIMIT_S, "no leader")
        await cluster.change(ElectLeaders(unclean=True))
        await cluster.start(1)
        await cluster.until_in_sync(1, 2)
        assert cluster.folders(1, "-replaced") == cluster.folders(1, STRAY_SUFFIX) == []


async def test_a_leader_with_an_old_high_watermark_passes_on_its_whole_superseding_end(old_nodes: set[int]) -> None:
    old_nodes |= {1, 4, 5}
    async with cluster_of_0_1_0(min_insync_replicas=2) as cluster:
        await cluster.write("old", key="replaced")
        await compact(cluster, 1)
        superseding_offset = await cluster.write("new", key="replaced")
        await compact(cluster)
        await cluster.move_to(5, 1)
        await cluster.node(1).leave()
        await cluster.until_in_sync(5)
        await upgrade(cluster, old_nodes, 5)
        await high_watermarks.write(cluster.node(5).disk, {}, DEFAULT_LEVEL_OF_0_1_0)
        old_nodes.clear()
        await cluster.start(5, 1)
        await cluster.until_in_sync(1, 5)
        await raise_level(cluster)
        await cluster.move_to(5, 2)
        assert cluster.replica_on(2).log.superseding_end.end_offset > superseding_offset


async def has_tombstone(cluster: ReplicatedTopic) -> bool:
    return any((record.key, record.value) == (b"deleted", None) for record in await cluster.records())


async def test_tombstones_stay_until_the_level_excludes_0_1_0() -> None:
    async with cluster_of_0_1_0() as cluster:
        await cluster.write(None, key="deleted")
        await compact(cluster)
        assert await has_tombstone(cluster)
        await raise_level(cluster)
        await compact(cluster)
        assert not await has_tombstone(cluster)


async def miss_a_tombstone_that_0_1_0_removes(cluster: ReplicatedTopic) -> None:
    """Node 1 is down while node 4 removes a tombstone."""
    await compact(cluster, 1)
    await cluster.write("old", key="deleted")
    await cluster.write("new", key="kept")
    await cluster.node(1).leave()
    await cluster.write(None, key="deleted")
    await compact(cluster)
    assert not await has_tombstone(cluster)


@pytest.mark.parametrize("leader_id", [4, 5])
async def test_a_follower_that_has_missed_a_tombstone_before_the_upgrade_copies_again(
    leader_id: int, old_nodes: set[int]
) -> None:
    old_nodes |= {1, 4, 5}
    async with cluster_of_0_1_0() as cluster:
        await miss_a_tombstone_that_0_1_0_removes(cluster)
        if leader_id == 5:
            await cluster.change_assignment(5, 4, 1)
            await cluster.until_in_sync(4, 5)
            await cluster.node(4).leave()
        await upgrade(cluster, old_nodes, leader_id)
        await cluster.start(leader_id)
        await until(lambda: cluster.registration.leader == leader_id, LIMIT_S, "the leader")
        await cluster.write("first", key="other")
        await upgrade(cluster, old_nodes, 1)
        await cluster.start(1)
        assert await values_on(cluster, 1, leader_id) == {b"kept": b"new"}
        assert not cluster.registration.unclean_epoch, "such an election is another reason to copy a log again"
        assert cluster.folders(1, STRAY_SUFFIX) == []


async def test_a_reassignment_makes_replicas_equal_that_0_1_0_has_left_different(old_nodes: set[int]) -> None:
    """These are the steps of the upgrade guide."""
    old_nodes |= {1, 4}
    async with cluster_of_0_1_0(min_insync_replicas=2) as cluster:
        await cluster.move_to(4, 1, 2)
        await miss_a_tombstone_that_0_1_0_removes(cluster)
        await cluster.start(1)
        for node_id in (1, 4):
            await cluster.until_in_sync()
            await upgrade(cluster, old_nodes, node_id)
            await cluster.start(node_id)
        await raise_level(cluster)
        assert await values_on(cluster, 1, 4, 2) == {b"kept": b"new", b"deleted": b"old"}
        await cluster.move_to(4, 1, 2)
        for follower, other in ((1, 2), (2, 1)):
            await cluster.move_to(4, other)
            await cluster.move_to(4, other, follower)
        for replicas in ((1, 2, 4), (2, 4, 1), (4, 1, 2)):
            assert await values_on(cluster, *replicas) == {b"kept": b"new"}
