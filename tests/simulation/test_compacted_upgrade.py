"""Replicas of a compacted log agree although their checkpoints lack the superseding end and the purged offset.

In an unclean election, node 4 is the lost leader, node 5 has a partial copy, and node 1 is a stale replica.
"""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from ottla.cluster.replication import high_watermarks
from ottla.cluster.replication.housekeeping import Housekeeping
from ottla.kraft.metadata.records import LATEST_METADATA_LEVEL
from ottla.kraft.metadata.requests import ElectLeaders
from ottla.simulator.cluster import until
from ottla.storage import log_checkpoint
from ottla.storage.leader_epochs import UNDEFINED
from ottla.storage.log_checkpoint import LogCheckpoint
from ottla.storage.log_directory import STRAY_SUFFIX
from ottla.storage.partition_log import PartitionLog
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
OLDEST_CHECKPOINT_FIELDS = 11


@pytest.fixture(autouse=True)
def node_5_never_compacts(monkeypatch: pytest.MonkeyPatch) -> None:
    """A copy that compacts on its own would learn its superseding end."""
    compact = Housekeeping._compact

    async def compact_elsewhere(housekeeping, partition, *args):
        if partition._node_id != 5:
            await compact(housekeeping, partition, *args)

    monkeypatch.setattr(Housekeeping, "_compact", compact_elsewhere)


def compacted_topic(min_insync_replicas: int = 1) -> AbstractAsyncContextManager[ReplicatedTopic]:
    return replicated_topic((4, 1), COMPACTED | {"min.insync.replicas": str(min_insync_replicas)}, nodes=5)


async def change_checkpoint(
    cluster: ReplicatedTopic, node_id: int, change: Callable[[LogCheckpoint], LogCheckpoint]
) -> None:
    disk = cluster.node(node_id).disk
    saved = log_checkpoint.load(disk, "t-0")
    assert saved is not None
    await log_checkpoint.save(disk, "t-0", change(saved))


async def leave_oldest_checkpoint(cluster: ReplicatedTopic, node_id: int) -> None:
    """Stop a node, and leave it with a checkpoint of level 2 that has none of the later fields."""
    if cluster.node(node_id).alive:
        await cluster.node(node_id).leave()
    names = LogCheckpoint.__struct_fields__[:OLDEST_CHECKPOINT_FIELDS]
    await change_checkpoint(
        cluster,
        node_id,
        lambda saved: replace(LogCheckpoint(**{name: getattr(saved, name) for name in names}), metadata_level=2),
    )


async def assert_the_partial_copy_has_won(cluster: ReplicatedTopic) -> None:
    assert await values_on(cluster, 5, 1) == OF_THE_PARTIAL_COPY
    assert await values_on(cluster, 1, 5) == OF_THE_PARTIAL_COPY
    await until(lambda: not cluster.folders(1, "-replaced"), LIMIT_S, "the end of the copy")
    (stray,) = cluster.folders(1, STRAY_SUFFIX)
    files = cluster.node(1).disk.files()
    assert any(b"replaced" in files[path] for path in files if path.startswith(stray) and path.endswith(".log"))


@pytest.mark.parametrize("stale_replica_knows_its_end", [False, True])
async def test_an_elected_partial_copy_makes_every_follower_copy_it(stale_replica_knows_its_end: bool) -> None:
    """A stale replica that knows its superseding end has no reason of its own."""
    async with compacted_topic() as cluster:
        await copy_without_a_superseded_value(cluster)
        await lose_the_leader(cluster)
        await leave_oldest_checkpoint(cluster, 5)
        await change_checkpoint(
            cluster, 1, lambda saved: replace(saved, knows_superseding_end=stale_replica_knows_its_end)
        )
        await cluster.start(5)
        await cluster.change(ElectLeaders(unclean=True))
        await cluster.write("first", key="other")
        await cluster.start(1)
        await assert_the_partial_copy_has_won(cluster)


async def test_a_stale_replica_copies_a_winner_that_took_itself_for_complete() -> None:
    async with compacted_topic() as cluster:
        await copy_without_a_superseded_value(cluster)
        await lose_the_leader(cluster)
        if cluster.node(5).alive:
            await cluster.node(5).leave()
        await change_checkpoint(cluster, 5, lambda saved: replace(saved, purged_offset=0, superseding_end=UNDEFINED))
        await cluster.start(5)
        await cluster.change(ElectLeaders(unclean=True))
        await cluster.write("first", key="other")
        await leave_oldest_checkpoint(cluster, 5)
        await cluster.start(5)
        await cluster.write("second", key="other")
        await change_checkpoint(cluster, 1, lambda saved: replace(saved, knows_superseding_end=False))
        await cluster.start(1)
        await assert_the_partial_copy_has_won(cluster)


async def test_an_unclean_election_after_the_upgrade_copies_no_complete_log() -> None:
    async with compacted_topic() as cluster:
        await compact(cluster)
        await cluster.move_to(4, 1, 2)
        for node_id in (1, 2):
            await leave_oldest_checkpoint(cluster, node_id)
            await cluster.start(node_id)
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


async def test_a_leader_with_an_old_high_watermark_passes_on_its_whole_superseding_end() -> None:
    async with compacted_topic(min_insync_replicas=2) as cluster:
        await cluster.write("old", key="replaced")
        await compact(cluster, 1)
        superseding_offset = await cluster.write("new", key="replaced")
        await compact(cluster)
        await cluster.move_to(5, 1)
        await cluster.node(1).leave()
        await cluster.until_in_sync(5)
        await leave_oldest_checkpoint(cluster, 5)
        await high_watermarks.write(cluster.node(5).disk, {}, LATEST_METADATA_LEVEL)
        await cluster.start(5, 1)
        await cluster.until_in_sync(1, 5)
        await cluster.move_to(5, 2)
        log = cluster.replica_on(2).log
        assert (log.state.knows_superseding_end, log.state.superseding_end.end_offset > superseding_offset) == (
            True,
            True,
        )


async def miss_a_tombstone(cluster: ReplicatedTopic) -> None:
    """Node 1 is down while node 4 removes a tombstone, whoever lacks it."""
    await compact(cluster, 1)
    await cluster.write("old", key="deleted")
    await cluster.write("new", key="kept")
    await cluster.node(1).leave()
    await cluster.write(None, key="deleted")
    compact_log = PartitionLog.compact
    with patch.object(PartitionLog, "compact", lambda log, **given: compact_log(log, **given | {"may_purge": True})):
        await compact(cluster)
    assert b"deleted" not in {record.key for record in await cluster.records()}


@pytest.mark.parametrize("leader_id", [4, 5])
async def test_a_follower_that_has_missed_a_tombstone_before_the_upgrade_copies_again(leader_id: int) -> None:
    async with compacted_topic() as cluster:
        await miss_a_tombstone(cluster)
        if leader_id == 5:
            await cluster.change_assignment(5, 4, 1)
            await cluster.until_in_sync(4, 5)
            await cluster.node(4).leave()
        await leave_oldest_checkpoint(cluster, leader_id)
        await cluster.start(leader_id)
        await until(lambda: cluster.registration.leader == leader_id, LIMIT_S, "the leader")
        await cluster.write("first", key="other")
        await leave_oldest_checkpoint(cluster, 1)
        await cluster.start(1)
        assert await values_on(cluster, 1, leader_id) == {b"kept": b"new"}
        assert not cluster.registration.unclean_epoch, "such an election is another reason to copy a log again"
        assert cluster.folders(1, STRAY_SUFFIX) == []
