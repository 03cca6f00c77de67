"""A broker applies metadata changes to its roles: the steps, their order, and retries."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from uuid import UUID

import pytest
from msgspec.structs import replace

from ottla.cluster.failover.metadata_follower import RETRY_MISSING_S, MetadataFollower
from ottla.cluster.replication import applied_metadata
from ottla.cluster.replication.partition_state import LeaderState
from ottla.kraft.metadata.image import (
    EMPTY_IMAGE,
    BrokerRegistration,
    MetadataImage,
    MetadataPosition,
    PartitionRegistration,
    TopicImage,
)
from ottla.kraft.metadata.records import CLUSTER, ConfigResource, ResourceType, TermStart
from ottla.simulator.cluster import until
from ottla.simulator.disk import SimDisk
from ottla.simulator.loop import simulate
from tests.cluster.replication.harness import T0, Harness, led_by
from tests.cluster.replication.replicas import TOPIC_ID, disk
from tests.support.clocks import SetClock

NEW_ID = UUID(int=8)
TOPIC = ConfigResource(ResourceType.TOPIC, "t")


def image(
    partition: PartitionRegistration | None,
    *,
    topic_id: UUID = TOPIC_ID,
    configs: Mapping[ConfigResource, Mapping[str, str]] | None = None,
    other: PartitionRegistration | None = None,
    offset: int = -1,
    term_id: bytes = b"",
) -> MetadataImage:
    """Return an image with this broker, node 1. The topics `t` and `other` each have one partition or do not exist."""
    topics = [] if partition is None else [TopicImage("t", topic_id, {0: partition})]
    topics += [] if other is None else [TopicImage("other", UUID(int=9), {0: other})]
    broker = BrokerRegistration(node_id=1, broker_epoch=10, incarnation=UUID(int=1), listeners={}, fenced=False)
    return MetadataImage(
        topics_by_id={each.topic_id: each for each in topics},
        topics_by_name={each.name: each for each in topics},
        brokers={1: broker},
        configs=configs or {},
        offset=offset,
        term_starts=(TermStart(term_id, 1),) if term_id else (),
    )


Work = Callable[[MetadataFollower, Harness], Awaitable[None]]


def run(work: Work, on: SimDisk | None = None, *, begun: bool = True) -> None:
    async def running() -> None:
        harness = await Harness.opened(on or disk())
        follower = MetadataFollower(1, harness.manager, {}, SetClock())
        tasks = [
            asyncio.get_running_loop().create_task(each)
            for each in (
                harness.manager.run_replication(),
                follower.follow_metadata(),
                harness.directory.run_removals(),
            )
        ]
        if begun:
            follower.start_following()
        await work(follower, harness)
        await harness.directory.close()
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)

    simulate(running())


def leads(harness: Harness) -> bool:
    found = harness.manager.partitions.get(T0)
    return found is not None and isinstance(found.role, LeaderState)


def test_no_role_is_taken_before_the_broker_is_registered() -> None:
    """KIP-631: the image may describe the broker's previous incarnation, which was the leader."""

    async def work(follower: MetadataFollower, harness: Harness) -> None:
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1)))
        await asyncio.sleep(1.0)
        assert harness.manager.partitions == {}
        follower.start_following()
        await until(lambda: leads(harness), 1.0, "the role")

    run(work, begun=False)


def test_an_isr_change_reaches_the_leader() -> None:
    async def work(follower: MetadataFollower, harness: Harness) -> None:
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1)))
        await until(lambda: leads(harness), 1.0, "the role")
        state = harness.manager.partitions[T0].leader()
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1, isr=(1, 2), partition_epoch=1)))
        await until(lambda: state.isr == {1, 2}, 1.0, "the ISR")
        assert harness.manager.partitions[T0].role is state

    run(work)


def test_the_same_leader_starts_a_new_epoch() -> None:
    async def work(follower: MetadataFollower, harness: Harness) -> None:
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1)))
        await until(lambda: leads(harness), 1.0, "the role")
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 2, partition_epoch=1)))
        await until(lambda: harness.manager.partitions[T0].leader_epoch == 2, 1.0, "the epoch")

    run(work)


def test_a_moved_or_deleted_replica_leaves_disk_and_memory() -> None:
    """I8."""
    elsewhere = PartitionRegistration(replicas=(2, 3), isr=(2, 3), leader=2, leader_epoch=2)
    for end in (image(elsewhere), image(None), image(led_by(2, 0), topic_id=NEW_ID)):

        async def work(follower: MetadataFollower, harness: Harness, end: MetadataImage = end) -> None:
            follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1)))
            await until(lambda: leads(harness), 1.0, "the role")
            follower.metadata_changed(EMPTY_IMAGE, end)
            assert T0 not in harness.manager.partitions, "served no longer, whatever the disk does"
            await until(lambda: harness.directory.get(str(TOPIC_ID), 0) is None, 1.0, "the removal")

        run(work)


def test_a_log_deleted_while_the_node_was_down_is_removed() -> None:
    """I8: the old log occupies the folder that a new topic with the same name needs."""
    on = disk()

    async def before(follower: MetadataFollower, harness: Harness) -> None:
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1)))
        await until(lambda: leads(harness), 1.0, "the role")

    async def after(follower: MetadataFollower, harness: Harness) -> None:
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1), topic_id=NEW_ID))
        await until(lambda: len(harness.manager.partitions) == 1, 1.0, "the namesake")
        assert harness.directory.get(str(TOPIC_ID), 0) is None
        assert harness.directory.get(str(NEW_ID), 0) is not None
        assert await harness.manager.stray_logs.all() == []

    async def kept(follower: MetadataFollower, harness: Harness) -> None:
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1)))
        await until(lambda: leads(harness), 1.0, "the role")

    run(before, on)
    run(kept, on)
    run(after, on)


def test_the_logs_of_a_deleted_topic_are_renamed_with_one_sync_before_anything_else_is_written() -> None:
    on, steps = disk(), list[str]()
    topic = TopicImage("t", TOPIC_ID, dict.fromkeys(range(20), led_by(1, 1)))

    async def work(follower: MetadataFollower, harness: Harness) -> None:
        deleted = image(None, offset=2, term_id=b"a")
        created = replace(deleted, offset=1, topics_by_id={TOPIC_ID: topic}, topics_by_name={"t": topic})
        follower.metadata_changed(EMPTY_IMAGE, created)
        await until(lambda: len(list(harness.manager.led())) == 20, 1.0, "the roles")
        on.on_step = steps.append
        follower.metadata_changed(created, deleted)
        await until(lambda: not any(name.startswith("t-") for name in on.list("")), 5.0, "the removal")
        assert [step for step in steps if step.startswith("sync_folder")] == steps[:1]

    run(work, on)


@pytest.mark.parametrize("busy", ["making logs", "idle"])
def test_a_role_ends_with_the_image_that_gives_it_to_another(busy: str) -> None:
    """A deposed leader that came back kept acting as leader while it created the logs of new topics."""
    slow = disk()

    async def work(follower: MetadataFollower, harness: Harness) -> None:
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1)))
        await until(lambda: leads(harness), 1.0, "the role")
        slow.sync_seconds = (5.0, 5.0)
        if busy == "making logs":
            follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1), other=led_by(1, 0)))
            await asyncio.sleep(0.1)
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(2, 2), other=led_by(1, 0)))
        assert not leads(harness)
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 3), other=led_by(1, 0)))
        assert leads(harness), "nor does a role wait for the disk"
        assert len(harness.manager.partitions) == 1
        await until(lambda: len(harness.manager.partitions) == 2, 20.0, "the other topic's log")

    run(work, slow)


def test_a_log_that_is_being_made_gets_the_role_of_the_newest_image() -> None:
    slow = disk()

    async def work(follower: MetadataFollower, harness: Harness) -> None:
        slow.sync_seconds = (1.0, 1.0)
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1)))
        await asyncio.sleep(0.1)
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(2, 2)))
        await until(lambda: T0 in harness.manager.partitions, 5.0, "the replica")
        assert not leads(harness)
        assert harness.manager.partitions[T0].leader_epoch == 2

    run(work, slow)


def test_a_replica_reassigned_during_its_deletion_gets_a_new_log() -> None:
    """The remains of the old log are neither served nor reused for the new replica, and the new log stays."""
    slow = disk()
    elsewhere = PartitionRegistration(replicas=(2, 3), isr=(2, 3), leader=2, leader_epoch=2)

    async def work(follower: MetadataFollower, harness: Harness) -> None:
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1)))
        await until(lambda: leads(harness), 1.0, "the role")
        old = harness.manager.partitions[T0].log
        slow.sync_seconds = (1.0, 1.0)
        for end in (image(elsewhere), image(led_by(1, 3)), image(elsewhere), image(led_by(1, 5))):
            follower.metadata_changed(EMPTY_IMAGE, end)
            assert T0 not in harness.manager.partitions
        await until(lambda: leads(harness), 10.0, "the new role")
        await asyncio.sleep(2 * RETRY_MISSING_S)
        assert harness.manager.partitions[T0].log is not old
        assert harness.directory.get(str(TOPIC_ID), 0) is harness.manager.partitions[T0].log

    run(work, slow)


def test_log_creation_is_retried_when_there_is_disk_space() -> None:
    """S7."""
    full = disk()

    async def work(follower: MetadataFollower, harness: Harness) -> None:
        follower.metadata_changed(EMPTY_IMAGE, image(None, offset=9, term_id=b"a"))
        await until(lambda: harness.manager.applied is not None, 1.0, "the position")
        full.capacity = full.used_bytes()
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1), offset=9, term_id=b"a"))
        await asyncio.sleep(2.5 * RETRY_MISSING_S)
        assert not leads(harness)
        full.capacity = None
        await until(lambda: leads(harness), 1.5 * RETRY_MISSING_S, "the role")

    run(work, full)


def test_a_role_from_newer_metadata_is_not_restarted() -> None:
    """A restart would discard the followers' progress, which they do not report twice."""
    full = disk()

    async def work(follower: MetadataFollower, harness: Harness) -> None:
        full.capacity = full.used_bytes()
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1)))
        await asyncio.sleep(0.1)
        assert not leads(harness)
        full.capacity = None
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 2, partition_epoch=1)))
        await until(lambda: leads(harness), 1.0, "the role")
        state = harness.manager.partitions[T0].leader()
        await asyncio.sleep(2.5 * RETRY_MISSING_S)
        assert harness.manager.partitions[T0].leader() is state

    run(work, full)


def test_changed_settings_reach_the_replicas_that_are_here() -> None:
    async def work(follower: MetadataFollower, harness: Harness) -> None:
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1)))
        await until(lambda: leads(harness), 1.0, "the role")
        partition = harness.manager.partitions[T0]
        settings = {"min.insync.replicas": "3", "retention.ms": "12345"}
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1), configs={TOPIC: settings}))
        await until(lambda: partition.log.config.retention_ms == 12345, 1.0, "the setting")
        assert partition.leader().min_insync_replicas == 3

    run(work)


def test_a_cluster_wide_setting_reaches_each_replica() -> None:
    async def work(follower: MetadataFollower, harness: Harness) -> None:
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1)))
        await until(lambda: leads(harness), 1.0, "the role")
        log = harness.manager.partitions[T0].log
        for key, resource in enumerate((CLUSTER, ConfigResource(ResourceType.BROKER, "1"))):
            settings = {"log.retention.ms": str(key + 5)}
            follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1), configs={resource: settings}))
            assert log.config.retention_ms == key + 5

    run(work)


def test_a_setting_that_changes_while_the_log_is_made_is_not_forgotten() -> None:
    slow = disk()

    async def work(follower: MetadataFollower, harness: Harness) -> None:
        slow.sync_seconds = (1.0, 1.0)
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1)))
        await asyncio.sleep(0.1)
        settings = {"retention.ms": "12345"}
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1), configs={TOPIC: settings}))
        await until(lambda: leads(harness), 5.0, "the role")
        assert harness.manager.partitions[T0].log.config.retention_ms == 12345

    run(work, slow)


def test_a_newly_eligible_replica_joins_without_another_ack() -> None:
    """The replica may have sent its last acknowledgement while fenced, and sends no other without new records."""

    async def work(follower: MetadataFollower, harness: Harness) -> None:
        harness.unfit.add(2)
        partition = led_by(1, 1, isr=(1,))
        follower.metadata_changed(EMPTY_IMAGE, image(partition))
        await until(lambda: leads(harness), 1.0, "the role")
        state = harness.manager.partitions[T0].leader()
        state.follower_acked(2, 0, log_end_offset=0, broker_epoch=20, now_ms=0)
        harness.unfit.clear()
        follower.metadata_changed(EMPTY_IMAGE, image(partition))
        await until(lambda: harness.proposed != [], 1.0, "the proposal")
        assert dict(harness.proposed[0].members) == {1: -1, 2: 20}

    run(work)


async def _leads_in_term_a(follower: MetadataFollower, harness: Harness) -> None:
    follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1), offset=9, term_id=b"a"))
    await until(lambda: leads(harness), 1.0, "the role")


def test_a_log_is_kept_if_the_metadata_that_named_it_are_lost() -> None:
    """The log's topic may have been created by metadata entries that the cluster has lost."""
    on = disk()

    async def after(follower: MetadataFollower, harness: Harness) -> None:
        namesake = image(led_by(1, 1), topic_id=NEW_ID, offset=99, term_id=b"b")
        follower.metadata_changed(EMPTY_IMAGE, namesake)
        await until(lambda: len(harness.manager.partitions) == 1, 1.0, "the namesake")
        assert [each.identity.topic_id for each in await harness.manager.stray_logs.all()] == [str(TOPIC_ID)]

    run(_leads_in_term_a, on)
    run(after, on)


def test_metadata_may_also_be_lost_while_a_node_runs() -> None:
    async def work(follower: MetadataFollower, harness: Harness) -> None:
        await _leads_in_term_a(follower, harness)
        follower.metadata_changed(EMPTY_IMAGE, image(None, offset=99, term_id=b"b"))
        assert T0 not in harness.manager.partitions
        await until(lambda: harness.directory.get(str(TOPIC_ID), 0) is None, 1.0, "the renaming")
        assert len(await harness.manager.stray_logs.all()) == 1

    run(work)


def test_no_log_takes_records_before_its_metadata_position_is_durable() -> None:
    """Otherwise, after a power loss, the log would look like that of an older topic that has since been deleted."""
    on = disk()

    async def work(follower: MetadataFollower, harness: Harness) -> None:
        on.failing = applied_metadata.FILE
        follower.metadata_changed(EMPTY_IMAGE, image(led_by(1, 1), offset=9, term_id=b"a"))
        await until(lambda: T0 in harness.manager.partitions, 1.0, "the log")
        await asyncio.sleep(5.0)
        assert not leads(harness)
        on.failing = None
        await until(lambda: leads(harness), 5.0, "the role")
        assert applied_metadata.read(on) == MetadataPosition(9, b"a")

    run(work, on)


def test_persisting_the_metadata_position_does_not_delay_a_leader() -> None:
    on = disk()

    async def work(follower: MetadataFollower, harness: Harness) -> None:
        loop = asyncio.get_running_loop()
        on.sync_seconds = (0.1, 0.1)
        took_s = []
        first = image(led_by(1, 1), offset=9, term_id=b"a")
        # The metadata position of the second image is already on disk.
        second = image(led_by(1, 1), other=led_by(1, 1), offset=9, term_id=b"a")
        for made, found in enumerate((first, second), start=1):
            began_s = loop.time()
            follower.metadata_changed(EMPTY_IMAGE, found)
            await until(lambda made=made: len(list(harness.manager.led())) == made, 1.0, "the role")
            took_s.append(loop.time() - began_s)
        assert took_s[0] == pytest.approx(took_s[1], abs=0.05)

    run(work, on)


def test_a_log_that_cannot_be_read_when_metadata_are_lost_is_kept_at_the_next_start() -> None:
    on = disk()

    async def unreadable(follower: MetadataFollower, harness: Harness) -> None:
        assert harness.manager.has_unreadable_logs
        follower.metadata_changed(EMPTY_IMAGE, image(None, offset=99, term_id=b"b"))
        await until(lambda: harness.manager.applied is None, 1.0, "the doubt")

    async def readable(follower: MetadataFollower, harness: Harness) -> None:
        follower.metadata_changed(EMPTY_IMAGE, image(None, offset=120, term_id=b"b"))
        await until(lambda: harness.directory.get(str(TOPIC_ID), 0) is None, 1.0, "the renaming")
        assert len(await harness.manager.stray_logs.all()) == 1

    run(_leads_in_term_a, on)
    identity = on.read_file("t-0/partition.meta")
    on.overwrite("t-0/partition.meta", b"damaged")
    run(unreadable, on)
    on.overwrite("t-0/partition.meta", identity)
    run(readable, on)


def test_a_log_that_cannot_be_renamed_is_kept_at_the_next_start() -> None:
    on = disk()

    async def failing(follower: MetadataFollower, harness: Harness) -> None:
        on.failing = ""
        follower.metadata_changed(EMPTY_IMAGE, image(None, offset=99, term_id=b"b"))
        await until(lambda: bool(harness.directory.failed), 1.0, "the failure")
        on.failing = None
        await until(lambda: harness.manager.applied is None, 5.0, "the doubt")

    async def again(follower: MetadataFollower, harness: Harness) -> None:
        follower.metadata_changed(EMPTY_IMAGE, image(None, offset=120, term_id=b"b"))
        await until(lambda: harness.directory.get(str(TOPIC_ID), 0) is None, 1.0, "the renaming")
        assert len(await harness.manager.stray_logs.all()) == 1

    run(_leads_in_term_a, on)
    run(failing, on)
    run(again, on)
