"""A cluster below the lowest metadata level is raised, but only when no older release runs any more."""

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random
from unittest.mock import AsyncMock, patch

import pytest
import structlog
from msgspec.structs import replace
from structlog.testing import capture_logs

from ottla.cluster.membership import cluster_joiner
from ottla.cluster.membership.join_decision import NodeIntroduction
from ottla.cluster.membership.old_levels import find_old_directory
from ottla.cluster.node.broker import Broker
from ottla.kraft.metadata import records
from ottla.kraft.metadata.requests import UpdateMetadataLevel
from ottla.kraft.metadata_cache import MetadataCache
from ottla.kraft.quorum_controller import QuorumController
from ottla.kraft.raft.membership import Member, Membership
from ottla.kraft.raft.messages import Entry, EntryKind, HardState
from ottla.kraft.raft.ready import Persist
from ottla.kraft.snapshot_file import describe
from ottla.kraft.store import FOLDER, RaftStore
from ottla.migrations.lowest_level import opening_obstacle
from ottla.simulator.cluster import SimCluster, until
from ottla.simulator.disk import SimDisk

pytestmark = pytest.mark.virtual_time

OLD, SUPPORTED = 5, records.MIN_METADATA_LEVEL
LIMIT_S = 60.0


class OldCluster(SimCluster):
    """Nodes in `older` register and introduce themselves as a release that supports only OLD, and never raise it."""

    def __init__(self, nodes: int) -> None:
        super().__init__(1, nodes, initial_metadata_level=OLD)
        self.older = set(self.ids)
        self.on_opened.add(self._choose_release)

    def _choose_release(self, broker: Broker) -> None:
        if broker.node_id in self.older:
            registration = replace(broker.incarnation.registration(), min_metadata_level=1, max_metadata_level=OLD)
            introduction = broker.joiner.introduction
            broker.incarnation.registration = lambda: registration
            broker.joiner.introduction = lambda: replace(introduction(), min_metadata_level=1)
            broker.controller.__class__ = type("OlderController", (QuorumController,), {"_has_old_level": False})

    async def upgrade(self, *node_ids: int) -> None:
        await self.kill(*node_ids)
        self.older -= set(node_ids)
        for node_id in node_ids:
            self.node(node_id).start()

    def levels(self) -> set[int]:
        return {broker.image.metadata_level for broker in self.brokers()}

    async def until_serving(self, *node_ids: int) -> None:
        await until(lambda: all(self.node(node_id).serves for node_id in node_ids), LIMIT_S, "the nodes serve")


@asynccontextmanager
async def old_cluster() -> AsyncIterator[OldCluster]:
    cluster = OldCluster(3)
    try:
        with patch.object(cluster_joiner, "older_nodes_obstacle", lambda _: ""):
            await cluster.found()
        await cluster.until_serving(1, 2, 3)
        assert cluster.levels() == {OLD}
        yield cluster
    finally:
        await cluster.stop()


async def test_a_stopped_cluster_raises_itself_and_a_node_that_was_down_follows() -> None:
    async with old_cluster() as cluster:
        await cluster.kill(3)
        structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.INFO))
        with capture_logs() as lines:
            await cluster.upgrade(1, 2)
            await cluster.until_serving(1, 2)
            assert cluster.levels() == {SUPPORTED}
            await cluster.upgrade(3)
            await cluster.until_serving(3)
            for _ in range(2):
                await cluster.node(3).broker.controller_client.call(UpdateMetadataLevel(level=SUPPORTED + 1), 5)
    raises = [(line["previous_level"], line["metadata_level"]) for line in lines if "level raised" in line["event"]]
    assert raises == [(OLD, SUPPORTED), (SUPPORTED, SUPPORTED + 1)]


async def test_the_level_stays_while_an_older_node_answers() -> None:
    async with old_cluster() as cluster:
        # Node 3 answers, but cannot be elected.
        cluster.node(3).broker.driver.receive = lambda _: None
        await cluster.upgrade(1, 2)
        await asyncio.sleep(20)
        assert any(broker.controller.elected for broker in cluster.brokers() if broker.node_id != 3)
        assert cluster.levels() == {OLD}
        await cluster.kill(3)
        await cluster.until_serving(1, 2)
        assert cluster.levels() == {SUPPORTED}


async def test_an_older_node_that_was_paused_during_the_raise_is_refused() -> None:
    async with old_cluster() as cluster:
        paused = cluster.node(3)
        cluster.pause(3)
        await cluster.upgrade(1, 2)
        await cluster.until_serving(1, 2)
        # A real one stops when its next registration is refused.
        paused.broker.lease.register_broker = registers = AsyncMock(side_effect=asyncio.Event().wait)
        cluster.resume(3)
        await until(lambda: registers.called, LIMIT_S, "the refusal of its heartbeat")
        assert not paused.broker.lease.holds
        assert cluster.node(1).broker.image.brokers[3].fenced
        await cluster.upgrade(3)
        await cluster.until_serving(3)


async def test_a_new_node_does_not_join_nodes_of_an_older_release() -> None:
    async with old_cluster() as cluster:
        await cluster.node(3).lose_folder()
        members = cluster.node(1).broker.driver.node.membership
        await cluster.upgrade(3)
        await asyncio.sleep(20)
        assert "a release before 0.6.0" in cluster.node(3).broker.controller_location.waits_for
        assert cluster.node(1).broker.driver.node.membership == members
        await cluster.upgrade(1, 2)
        await cluster.until_serving(1, 2, 3)


def introduction(min_level: int, leader_id: int = -1) -> NodeIntroduction:
    return NodeIntroduction(0, b"", "", False, (), leader_id, min_metadata_level=min_level)


@pytest.mark.parametrize(
    ("voters", "answers", "obstacle"),
    [
        ([1], {}, ""),
        ([1, 2, 3], {}, "start nodes 2 and 3"),
        ([1, 2], {}, "start node 2"),
        ([1, 2, 3], {2: introduction(8)}, ""),
        ([1, 2, 3], {2: introduction(7)}, ""),
        ([1, 2, 3], {2: introduction(6)}, "node 2 runs a release before 0.6.0"),
        ([1, 2, 3], {4: introduction(8)}, "start nodes 2 and 3"),
        ([1, 2, 3], {4: introduction(8, leader_id=4)}, ""),
        ([1, 2, 3], {2: introduction(8), 3: introduction(1)}, "node 3 runs a release before 0.6.0"),
    ],
)
def test_an_old_directory_is_opened_only_when_the_raise_is_possible(voters, answers, obstacle) -> None:
    found = opening_obstacle(1, voters, answers)
    assert obstacle in found if obstacle else not found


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
async def test_only_a_member_whose_log_ends_at_an_old_level_waits(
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

    assert (find_old_directory(disk) is not None) == ((directory_id, end) == (b"founder", 2))
