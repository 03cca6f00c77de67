"""Data directories and clusters below the lowest supported metadata level are refused, but their history replays."""

from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random
from unittest.mock import patch

import msgspec
import pytest

from ottla.cluster.membership.old_levels import refuse_old_directory
from ottla.cluster.node.broker import Broker
from ottla.kraft.metadata import records
from ottla.kraft.metadata.errors import UnsupportedMetadataLevelError
from ottla.kraft.metadata.requests import UpdateMetadataLevel
from ottla.kraft.metadata_cache import MetadataCache
from ottla.kraft.raft.membership import Member, Membership
from ottla.kraft.raft.messages import Entry, EntryKind, HardState
from ottla.kraft.raft.ready import Persist
from ottla.kraft.snapshot_file import describe
from ottla.kraft.store import FOLDER, RaftStore
from ottla.simulator.cluster import SimCluster, until
from ottla.simulator.disk import SimDisk
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time

OLD, SUPPORTED = records.MIN_METADATA_LEVEL - 1, records.MIN_METADATA_LEVEL
LIMIT_S = 60.0


@asynccontextmanager
async def _old_cluster() -> AsyncIterator[tuple[SimCluster, Broker]]:
    """Node 1 runs an earlier release at an old level. Node 2 is empty, and has not started yet."""
    cluster = SimCluster(1, 2, initial_metadata_level=OLD)
    first = cluster.node(1)
    first.voters = (1,)
    try:
        with patch.object(records, "MIN_METADATA_LEVEL", 1):
            first.start()
            await until(lambda: first.serves, LIMIT_S, "the first node serves")
        (broker,) = cluster.brokers()
        introduction = msgspec.structs.replace(broker.joiner.introduction(), min_metadata_level=1)
        with patch.object(broker.joiner, "introduction", lambda: introduction):
            yield cluster, broker
    finally:
        await cluster.stop()


async def test_a_new_node_is_refused_by_an_old_cluster_and_joins_once_the_level_is_raised() -> None:
    async with _old_cluster() as (cluster, first):
        new, end = cluster.node(2), first.driver.node.last_index
        new.start()
        await until(lambda: not new.alive, LIMIT_S, "the refusal")
        assert f"the cluster is at metadata level {OLD}" in new.take_outcome()
        assert first.driver.node.last_index == end

        await first.admin.change(ANYBODY, UpdateMetadataLevel(level=SUPPORTED), LIMIT_S)
        new.start()
        await until(lambda: new.serves and cluster.is_whole(), LIMIT_S, "the new node serves")
        await new.cut_power()
        new.start()
        await until(lambda: new.serves, LIMIT_S, "the new node serves again")


def _history() -> list[Entry]:
    """The log of a cluster that is created by one directory, is raised, and then admits another."""
    founder, later = Member(1, "a:1", directory_id=b"founder"), Member(2, "b:1", directory_id=b"later")
    contents = [
        (EntryKind.MEMBERSHIP, Membership((founder,)).encode()),
        (EntryKind.COMMAND, records.encode([records.FeatureLevel(metadata_level=OLD)], OLD)),
        (EntryKind.COMMAND, records.encode([records.FeatureLevel(metadata_level=SUPPORTED)], SUPPORTED)),
        (EntryKind.MEMBERSHIP, Membership((founder, later)).encode()),
    ]
    return [Entry(index, 1, kind, data) for index, (kind, data) in enumerate(contents, 1)]


@pytest.mark.parametrize("directory_id", [b"founder", b"later"])
@pytest.mark.parametrize(("end", "snapshot_at"), [(end, at) for end in range(1, 5) for at in range(end + 1)])
async def test_only_a_member_whose_log_ends_at_an_old_level_is_refused(
    directory_id: bytes, end: int, snapshot_at: int
) -> None:
    disk, entries = SimDisk(Random(1)), _history()[:end]
    store = await RaftStore.open(disk, new_id=directory_id)
    await store.persist(deque([Persist(1, HardState(1), snapshot=None, truncate_from=None, entries=tuple(entries))]))
    if included := entries[:snapshot_at]:
        cache = MetadataCache()
        cache.apply(included)
        *_, members = (entry.data for entry in included if entry.kind is EntryKind.MEMBERSHIP)
        data = cache.snapshot()
        await store.save_snapshot(describe(snapshot_at, 1, Membership.decode(members), data), data)
    await store.close()
    (segment,) = (name for name in disk.list(FOLDER) if name.endswith(".log"))
    disk.open(f"{FOLDER}/{segment}").append(b"a torn write")

    if (directory_id, end) == (b"founder", 2):
        with pytest.raises(UnsupportedMetadataLevelError, match=f"the data directory is at metadata level {OLD}"):
            refuse_old_directory(disk)
    else:
        refuse_old_directory(disk)
