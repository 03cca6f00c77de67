"""A group's offsets belong to one topic, not to its name."""

import pytest

from ottla.cluster.groups.offsets import CommittedOffset, OffsetPartition
from ottla.cluster.groups.requests import Commit
from ottla.kraft.metadata.requests import (
    AlterPartitionReassignments,
    CreateTopics,
    DeleteTopics,
    ElectLeaders,
    NewTopic,
    Reassignment,
)
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.simulator.cluster import until
from ottla.wire.messages.offset_commit import OffsetCommitRequest
from tests.simulation.brokers import TOPIC
from tests.simulation.object_storage.backed_up import LIMIT_S, BackedUpCluster, backed_up_cluster
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time


async def commit_without_topic_id(cluster: BackedUpCluster, offset: int) -> None:
    await cluster.offset()
    offsets = {OffsetPartition(TOPIC, 0): CommittedOffset(offset, -1, "", cluster.wall_ms())}
    await cluster.leader(OFFSETS_TOPIC).coordinators.shard("g").call(Commit(OffsetCommitRequest(group_id="g"), offsets))


@pytest.mark.parametrize("commit", ["usual", "with-retention", "without-id", "without-id-until-the-deletion"])
async def test_a_topic_does_not_get_the_offsets_that_a_failed_coordinator_has_not_deleted(commit: str) -> None:
    async with backed_up_cluster(3, url="") as cluster:
        await cluster.create({})
        await cluster.fill(range(4))
        if commit.startswith("without-id"):
            await commit_without_topic_id(cluster, 4)
        else:
            await cluster.commit_offset(4, retention_ms=3_600_000 if commit == "with-retention" else -1)
        if commit == "without-id":
            node_id = cluster.leader(OFFSETS_TOPIC).node_id
            await cluster.kill(node_id)
            await cluster.start(node_id)
        assert await cluster.offset() == 4
        coordinator = cluster.leader(OFFSETS_TOPIC)
        if coordinator.controller.active:
            coordinator.driver.transfer_leadership()
        others = [broker for broker in cluster.brokers() if broker is not coordinator]
        await until(lambda: any(broker.controller.active for broker in others), LIMIT_S, "another controller")
        cluster.pause(coordinator.node_id)
        await others[0].admin.change(ANYBODY, DeleteTopics(names=(TOPIC,)), None)
        await until(lambda: not any(broker.image.topic(TOPIC) for broker in others), LIMIT_S, "the deletion")
        await cluster.kill(coordinator.node_id)
        await cluster.start(coordinator.node_id)
        if commit == "without-id-until-the-deletion":
            # No coordinator has added the old topic's id, so one must see that it is gone.
            await cluster.offset()
        await cluster.create({})
        assert await cluster.offset() == -1
        assert cluster.leader(OFFSETS_TOPIC).groups.positions(ANYBODY, "g", None) == {}
        await cluster.commit_offset(0)
        assert await cluster.offset() == 0


async def test_a_coordinator_that_learns_late_of_a_deletion_keeps_the_offsets_of_the_new_topic() -> None:
    async def coordinate_on(*replicas: int) -> None:
        reassignment = Reassignment(topic=OFFSETS_TOPIC, partition=0, replicas=replicas)
        await cluster.change(AlterPartitionReassignments(reassignments=(reassignment,)))
        await cluster.change(ElectLeaders(partitions=((OFFSETS_TOPIC, 0),)))

    async with backed_up_cluster(3, url="") as cluster:
        await cluster.create({})
        await cluster.commit_offset(4)
        controller = next(broker.node_id for broker in cluster.brokers() if broker.controller.active)
        first, late = (node_id for node_id in cluster.ids if node_id != controller)
        await coordinate_on(first, late, controller)
        assert await cluster.offset() == 4
        cluster.cut(controller, late)
        # After a cut, the first entry arrives alone, and all others together.
        await cluster.configure({"retention.ms": "1000000"})
        await cluster.change(DeleteTopics(names=(TOPIC,)))
        await cluster.change(CreateTopics(topics=(NewTopic(name=TOPIC, assignments=((first, controller),)),)))
        coordinator = cluster.leader(OFFSETS_TOPIC)
        await coordinator.metadata.applied(cluster.broker.image.offset)
        await cluster.commit_offset(2)
        await coordinate_on(late, first, controller)
        cluster.heal_all()
        await until(lambda: len({broker.image.offset for broker in cluster.brokers()}) == 1, 5, "the metadata")
        await cluster.offset()
        offsets_log = cluster.replica(OFFSETS_TOPIC)
        await until(lambda: offsets_log.high_watermark == offsets_log.log.log_end_offset, 5, "any tombstone")
        assert cluster.leader(OFFSETS_TOPIC).node_id == late
        assert await cluster.offset() == 2


async def test_old_offsets_are_hidden_until_enough_replicas_are_in_sync_to_delete_them() -> None:
    async with backed_up_cluster(3, url="") as cluster:
        await cluster.create({})
        await cluster.commit_offset(4)
        await cluster.configure({"min.insync.replicas": "3"}, OFFSETS_TOPIC)
        coordinator = cluster.leader(OFFSETS_TOPIC)
        follower = next(node_id for node_id in cluster.ids if node_id != coordinator.node_id)
        await cluster.kill(follower)
        await until(lambda: not cluster.replica(OFFSETS_TOPIC).leader().has_enough_replicas, LIMIT_S, "a smaller ISR")
        await cluster.change(DeleteTopics(names=(TOPIC,)))
        await cluster.change(CreateTopics(topics=(NewTopic(name=TOPIC, assignments=((coordinator.node_id,),)),)))
        await coordinator.metadata.applied(cluster.broker.image.offset)
        offsets = coordinator.coordinators.shard("g").require_loaded().offsets
        assert (await cluster.offset(), len(offsets.of("g"))) == (-1, 1)
        await cluster.start(follower)
        await until(lambda: not offsets.of("g"), 5, "the tombstone")
