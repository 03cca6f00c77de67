"""All coordinators of a broker, as the metadata changes under them."""

import asyncio
import random
from collections.abc import Awaitable, Callable

import pytest

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError, NotCoordinatorError
from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.groups.coordinators import SHORT_EXPIRY_CHECK_S, Coordinators
from ottla.cluster.groups.offsets import CommittedOffset, OffsetPartition
from ottla.cluster.groups.requests import Commit
from ottla.cluster.groups.settings_source import GroupSettingsSource
from ottla.cluster.replication.partition import Partition
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage, PartitionRegistration, TopicImage
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.simulator.loop import simulate
from ottla.wire.messages.offset_commit import OffsetCommitRequest
from tests.cluster.groups.consumer.harness import topic_id
from tests.cluster.replication.replicas import TOPIC_ID, flush, lead, replica
from tests.storage.batches import NOW_MS
from tests.support.clocks import SetClock

G = "g"
ONE = {0: PartitionRegistration(replicas=(1,), isr=(1,), leader=1)}
LOAD_S = 0.1


def image(**lives: int) -> MetadataImage:
    """Return an image with these topics. Each value is the topic's `life`, which determines its id."""
    topics = {OFFSETS_TOPIC: TopicImage(OFFSETS_TOPIC, TOPIC_ID, ONE)}
    topics |= {name: TopicImage(name, topic_id(name, life), ONE) for name, life in lives.items()}
    return MetadataImage(topics_by_name=topics, topics_by_id={each.topic_id: each for each in topics.values()})


class Node:
    """A single broker that leads the only partition of the offsets topic."""

    def __init__(self, partition: Partition | None = None) -> None:
        self.image = EMPTY_IMAGE
        self.partition = partition or replica(1)
        if partition is None:
            lead(self.partition, 1, isr=(1,), min_isr=1)
        self.partitions = {self.partition.identity: self.partition}
        self.all = Coordinators(self, self, self, SetClock(), GroupSettingsSource(self, {}), random.Random(1))
        self.flushes = True
        self.has_lease = True

    def request_flush(self, partition: Partition) -> None:
        if self.flushes:
            flush(partition)

    def serve(self, _topic: str, _index: int) -> Partition:
        if not self.has_lease:
            raise NotLeaderOrFollowerError("no lease")
        return self.partition

    def see(self, new: MetadataImage) -> None:
        self.image = new
        self.all.roles_changed(new)

    async def commit(self, topic: str, offset: int, life: int = 1) -> None:
        request = OffsetCommitRequest(group_id=G, generation_id_or_member_epoch=-1)
        positions = {OffsetPartition(topic, 0): CommittedOffset(offset, -1, "", NOW_MS, topic_id=topic_id(topic, life))}
        await self.all.shard(G).call(Commit(request, positions))

    def committed(self) -> dict[str, int]:
        found = self.all.shard(G).require_loaded().offsets.of(G)
        return {where.topic: each.offset for where, each in found.items()}


def on_node(work: Callable[[Node], Awaitable[None]]) -> None:
    async def running() -> None:
        node = Node()
        node.see(image(t=1, other=1))
        loading = asyncio.create_task(node.all.run_coordinators())
        await asyncio.sleep(LOAD_S)
        await work(node)
        loading.cancel()

    simulate(running())


def test_a_coordinator_without_a_lease_lists_nothing() -> None:
    """Another coordinator may have changed or deleted its groups by now."""

    async def work(node: Node) -> None:
        assert len(node.all.shards()) == 1
        node.has_lease = False
        assert node.all.shards() == []

    on_node(work)


def test_waiting_requests_are_redirected_when_the_lease_ends() -> None:
    """If the lease returns and no other leader was elected meanwhile, the appended records are still there."""

    async def work(node: Node) -> None:
        await node.commit("t", 7)
        node.flushes = False
        async with asyncio.TaskGroup() as tasks:
            waiting = tasks.create_task(_refused(node.commit("t", 8)))
            await asyncio.sleep(LOAD_S)
            node.all.lease_ended()
        assert waiting.result()
        with pytest.raises(NotCoordinatorError):
            node.all.shard(G)
        flush(node.partition)
        node.see(node.image)
        await asyncio.sleep(LOAD_S)
        assert node.committed() == {"t": 8}, "it was not confirmed, and kept all the same"

    on_node(work)


async def _refused(work: Awaitable[None]) -> bool:
    try:
        await work
    except NotCoordinatorError:
        return True
    return False


def test_deleting_a_topic_deletes_its_offsets() -> None:
    """Otherwise consumers would read a new topic of that name from the old topic's offsets."""

    async def work(node: Node) -> None:
        await node.commit("t", 1000)
        await node.commit("other", 5)
        node.see(image(other=1))
        assert node.committed() == {"other": 5}
        node.see(image(t=2, other=1))
        await node.commit("t", 7, life=2)
        assert node.committed() == {"t": 7, "other": 5}

    on_node(work)


def test_a_topic_recreated_between_two_images_is_a_different_topic() -> None:
    async def work(node: Node) -> None:
        await node.commit("t", 1000)
        node.see(image(t=2, other=1))
        assert node.committed() == {}

    on_node(work)


def test_recreating_a_topic_drops_in_flight_offsets_but_not_new_ones() -> None:
    async def work(node: Node) -> None:
        node.flushes = False
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(node.commit("t", 1000))
            await asyncio.sleep(0)
            node.see(image(t=2))
            assert node.committed() == {}
            flush(node.partition)
            await asyncio.sleep(0)
            assert node.committed() == {}
            tasks.create_task(node.commit("t", 4, life=2))
            await asyncio.sleep(0)
            flush(node.partition)
        assert node.committed() == {"t": 4}

    on_node(work)


def test_a_coordinator_drops_offsets_of_deleted_topics_after_loading() -> None:
    async def work(node: Node) -> None:
        await node.commit("t", 1000)
        after = Node(node.partition)
        after.see(image(t=1))
        after.see(image())
        loading = asyncio.create_task(after.all.run_coordinators())
        await asyncio.sleep(LOAD_S)
        assert after.committed() == {}
        loading.cancel()

    on_node(work)


@pytest.mark.parametrize("lives", [{}, {"t": 2}], ids=["deleted", "created-again"])
def test_a_coordinator_deletes_the_offsets_that_its_predecessor_has_left(lives: dict[str, int]) -> None:
    async def work(node: Node) -> None:
        await node.commit("t", 1000)
        await node.commit("other", 5)
        after = Node(node.partition)
        after.see(image(other=1, **lives))
        loading = asyncio.create_task(after.all.run_coordinators())
        await asyncio.sleep(LOAD_S)
        assert after.committed() == {"other": 5}
        loading.cancel()

    on_node(work)


def test_a_commit_that_a_deletion_has_overtaken_stores_nothing() -> None:
    async def work(node: Node) -> None:
        node.see(image(t=2))
        await node.commit("t", 4, life=2)
        await node.commit("t", 1000)
        assert node.committed() == {"t": 4}

    on_node(work)


@pytest.mark.parametrize("has_new_metadata", [False, True])
def test_refused_tombstones_are_written_later_and_before_any_new_offset(has_new_metadata: bool) -> None:
    async def work(node: Node) -> None:
        await node.commit("t", 1000)
        state = lead(node.partition, 1, isr=(1,), min_isr=2)
        node.see(image(t=2, other=1))
        state.min_insync_replicas = 1
        await node.commit("other", 5)
        with pytest.raises(CoordinatorNotAvailableError, match="offsets of the deleted topic t"):
            await node.commit("t", 4, life=2)
        if has_new_metadata:
            node.see(node.image)
        else:
            await asyncio.sleep(SHORT_EXPIRY_CHECK_S)
        assert node.committed() == {"other": 5}
        await node.commit("t", 4, life=2)
        assert node.committed() == {"other": 5, "t": 4}

    on_node(work)
