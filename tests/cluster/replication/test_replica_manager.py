"""All replicas of a broker: restarts, role changes, and deleted, kept or lost logs."""

import asyncio
import errno
from collections.abc import Awaitable, Callable
from uuid import UUID

from ottla.cluster.replication import high_watermarks
from ottla.cluster.replication.frames import FollowerFrame, LeaderFrame, PartitionData, encode
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.replication.replica_fetcher import KEEPALIVE_S
from ottla.cluster.replication.replica_manager import IN_USE_MS
from ottla.simulator.cluster import until
from ottla.simulator.disk import SimDisk
from ottla.simulator.loop import simulate
from ottla.storage.append_times import AppendTimes
from ottla.storage.log_config import LogConfig
from tests.cluster.replication.harness import T0, Harness, led_by
from tests.cluster.replication.replicas import TOPIC_ID, disk, flush
from tests.storage.batches import NOW_MS, batch

LAG_MS = 10_000


def append(partition: Partition) -> None:
    partition.append_as_leader(batch(), acks_all=False, now_wall_ms=NOW_MS, now_ms=0)


def alone(harness: Harness, *, min_isr: int = 1) -> Partition:
    """Become the leader of partition 0, as the only ISR member."""
    harness.manager.lead(T0, led_by(1, 1, isr=(1,)), min_isr)
    return harness.manager.partitions[T0]


def run(work: Callable[[Harness], Awaitable[None]], on: SimDisk | None = None) -> None:
    """Run `work` while the replica manager is running."""

    async def running() -> None:
        harness = await Harness.opened(on or disk())
        task = asyncio.get_running_loop().create_task(harness.manager.run_replication())
        try:
            await work(harness)
        finally:
            task.cancel()
            await asyncio.wait([task])

    simulate(running())


def test_a_restart_does_not_forget_what_is_committed() -> None:
    """I6: a leader whose high watermark restarted at 0 would return lower offsets than before."""
    on = disk()

    async def first(harness: Harness) -> None:
        await harness.have()
        partition = alone(harness)
        append(partition)
        harness.manager.request_flush(partition)
        await until(lambda: partition.high_watermark == 1, 5.0, "the commit")
        await harness.manager.save_high_watermarks()
        await harness.directory.close()

    async def second(harness: Harness) -> None:
        partition = await harness.have()
        assert partition.high_watermark == 1
        harness.manager.follow(T0, led_by(2, 2))
        assert partition.high_watermark == 1

    run(first, on)
    run(second, on)


def test_high_watermarks_are_written_without_being_asked() -> None:
    on = disk()

    async def work(harness: Harness) -> None:
        await harness.have()
        partition = alone(harness)
        append(partition)
        harness.manager.request_flush(partition)
        await until(lambda: high_watermarks.read(on) != {}, 60.0, "a saved high watermark")
        assert high_watermarks.read(on) == {(str(TOPIC_ID), 0): 1}

    run(work, on)


def test_a_saved_high_watermark_is_not_believed_beyond_the_log() -> None:
    """KAFKA-14704: the offsets beyond this log's end may later hold other records."""
    on = disk()

    async def work(harness: Harness) -> None:
        assert (await harness.have()).high_watermark == 0

    simulate(high_watermarks.write(on, {(str(TOPIC_ID), 0): 100}, 1))
    run(work, on)


def test_a_new_leader_counts_its_own_tail_only_once_it_is_durable() -> None:
    """S5: the tail was appended as a follower and is not synced yet. Nothing else will request that sync."""

    async def work(harness: Harness) -> None:
        partition = await harness.have()
        harness.manager.follow(T0, led_by(2, 1))
        partition.append_as_follower(batch(leader_epoch=1), AppendTimes(NOW_MS, NOW_MS))
        harness.manager.lead(T0, led_by(1, 2, isr=(1,)), 1)
        assert partition.high_watermark == 0
        await until(lambda: partition.high_watermark == 1, 5.0, "the commit of the tail")
        assert partition.log.state.flush_state.synced_offset == 1

    run(work)


def test_a_new_leader_alone_in_its_isr_commits_what_is_durable() -> None:
    """No ack or append will come to advance the high watermark."""

    async def work(harness: Harness) -> None:
        partition = await harness.have()
        harness.manager.follow(T0, led_by(2, 1))
        partition.append_as_follower(batch(leader_epoch=1), AppendTimes(NOW_MS, NOW_MS))
        flush(partition)
        harness.manager.lead(T0, led_by(1, 2, isr=(1,)), 1)
        assert partition.high_watermark == 1

    run(work)


def test_a_follower_unsubscribes_from_a_replaced_leader() -> None:
    """I1: the old leader's stream may stay open for long, and deliver records that the new leader never had."""

    async def work(harness: Harness) -> None:
        partition = await harness.have()
        harness.manager.follow(T0, led_by(2, 1))
        number = (await harness.hears(2)).subscribe[0].subscription
        harness.manager.follow(T0, led_by(3, 2))
        assert (await harness.hears(3)).subscribe[0].leader_epoch == 2
        assert (await harness.hears(2)).unsubscribe == [number]
        stale = PartitionData(number, 0, 0, batch(leader_epoch=1))
        await harness.streams[2].send(encode(LeaderFrame([stale])))
        await asyncio.sleep(0.1)
        assert partition.log.log_end_offset == 0

    run(work)


def test_a_follower_knows_which_partitions_of_a_leader_get_records() -> None:
    """If that leader dies, these partitions get a new leader first."""

    async def work(harness: Harness) -> None:
        partition = await harness.have()
        harness.manager.follow(T0, led_by(2, 1))
        assert not harness.manager.in_use(2), "it is empty"
        now_ms = harness.clock.wall_ms()
        partition.append_as_follower(batch(leader_epoch=1), AppendTimes(0, now_ms - IN_USE_MS - 1))
        assert not harness.manager.in_use(2), "its records are old"
        later = batch(leader_epoch=1, base_offset=1)
        partition.append_as_follower(later, AppendTimes(0, now_ms))
        assert harness.manager.in_use(2) == {T0}
        assert not harness.manager.in_use(3)

    run(work)


def test_a_new_leader_stops_following() -> None:
    async def work(harness: Harness) -> None:
        partition = await harness.have()
        harness.manager.follow(T0, led_by(2, 1))
        number = (await harness.hears(2)).subscribe[0].subscription
        alone(harness)
        assert (await harness.hears(2)).unsubscribe == [number]
        stale = PartitionData(number, 0, 0, batch(leader_epoch=1))
        await harness.streams[2].send(encode(LeaderFrame([stale])))
        await asyncio.sleep(0.1)
        assert partition.log.log_end_offset == 0

    run(work)


def test_a_follower_acknowledges_what_is_synced_and_nothing_before() -> None:
    """S5: the leader counts this offset for the high watermark."""

    async def work(harness: Harness) -> None:
        log = (await harness.have()).log
        harness.directory.disk.sync_seconds = (0.05, 0.05)
        harness.manager.follow(T0, led_by(2, 1))
        number = (await harness.hears(2)).subscribe[0].subscription
        for offset in (0, 1):
            data = batch(base_offset=offset, leader_epoch=1)
            await harness.streams[2].send(encode(LeaderFrame([PartitionData(number, 0, 0, data)])))
            await until(lambda end=offset + 1: log.log_end_offset == end, 1.0, "the record")
        assert log.state.flush_state.synced_offset == 0, "the second one came while the first was on its way to disk"
        heard: list[tuple[int, int]] = []
        while not heard or heard[-1][1] < 2:
            for ack in (await harness.hears(2)).acks:
                assert ack.flushed_offset <= log.state.flush_state.synced_offset
                heard.append((ack.end_offset, ack.flushed_offset))
        assert heard == [(2, 1), (2, 2)]

    run(work)


def test_a_follower_says_what_it_holds_durably_when_it_subscribes() -> None:
    """S5."""

    async def work(harness: Harness) -> None:
        partition = await harness.have()
        harness.manager.follow(T0, led_by(2, 1))
        await harness.hears(2)
        partition.append_as_follower(batch(leader_epoch=1), AppendTimes(NOW_MS, NOW_MS))
        harness.manager.follow(T0, led_by(3, 2))
        subscribed = (await harness.hears(3)).subscribe[0]
        assert (subscribed.offset, subscribed.flushed_offset) == (1, 0)

    run(work)


def test_a_follower_that_cannot_cut_its_log_goes_offline() -> None:
    """S1: the follower's log differs from the leader's, and must not be reported as matching."""

    async def work(harness: Harness) -> None:
        partition = await harness.have()
        harness.manager.follow(T0, led_by(2, 1))
        number = (await harness.hears(2)).subscribe[0].subscription
        partition.append_as_follower(batch(leader_epoch=1), AppendTimes(NOW_MS, NOW_MS))
        harness.directory.disk.fail_writes = errno.EIO
        cut = PartitionData(number, 0, 0, diverged_at=(0, 0))
        await harness.streams[2].send(encode(LeaderFrame([cut])))
        await until(lambda: harness.logs_lost == 1, 1.0, "the word that a log is lost")
        assert partition.offline is not None

    run(work)


def test_the_high_watermark_waits_until_the_logs_agree() -> None:
    """KAFKA-14704, I6: one truncation may be followed by another, below the leader's high watermark (KIP-279)."""

    async def work(harness: Harness) -> None:
        partition = await harness.have()
        harness.manager.follow(T0, led_by(3, 4))
        for offset, epoch in enumerate((1, 2, 4)):
            partition.append_as_follower(batch(base_offset=offset, leader_epoch=epoch), AppendTimes(NOW_MS, NOW_MS))
        harness.manager.follow(T0, led_by(2, 5))
        number = (await harness.hears(2)).subscribe[0].subscription
        cut = PartitionData(number, 3, 0, diverged_at=(3, 3))
        await harness.streams[2].send(encode(LeaderFrame([cut])))
        again = (await harness.hears(2)).subscribe[0]
        assert (again.offset, again.last_epoch) == (2, 2)
        assert partition.high_watermark == 0

    run(work)


def test_with_flush_policy_os_an_append_counts_at_once() -> None:
    async def work(harness: Harness) -> None:
        await harness.have(LogConfig(flush="os"))
        partition = alone(harness)
        append(partition)
        harness.manager.request_flush(partition)
        assert partition.high_watermark == 1

    run(work)


def test_a_failed_sync_takes_the_replica_offline_until_a_restart() -> None:
    """S1: another replica must lead, and the next role change must not bring this log back into use."""

    async def work(harness: Harness) -> None:
        await harness.have()
        partition = alone(harness)
        harness.directory.disk.failing = "t-"
        append(partition)
        harness.manager.request_flush(partition)
        await until(lambda: harness.logs_lost > 0, 5.0, "the word that a log is lost")
        assert partition.offline is not None
        assert harness.logs_lost == 1
        harness.manager.lead(T0, led_by(1, 2, isr=(1,)), 1)
        assert not isinstance(partition.role, LeaderState)
        harness.manager.follow(T0, led_by(2, 3))
        await asyncio.sleep(0.1)
        assert harness.streams == {}

    run(work)


def test_a_removed_replica_leaves_nothing_for_a_recreated_topic() -> None:
    """I8, KAFKA-12257."""

    async def work(harness: Harness) -> None:
        append(await harness.have() and alone(harness))
        await harness.manager.delete({T0: "the topic was deleted"})
        assert harness.directory.get(str(TOPIC_ID), 0) is None
        namesake = TopicIdPartition(UUID(int=8), 0)
        await harness.manager.prepare([(namesake, "t", LogConfig())])
        assert harness.manager.partitions[namesake].log.log_end_offset == 0

    run(work)


def test_an_idle_follower_sends_heartbeats() -> None:
    """A cut connection is detected only when sent data stays unacknowledged."""

    async def work(harness: Harness) -> None:
        await harness.have()
        harness.manager.follow(T0, led_by(2, 1))
        assert (await harness.hears(2)).subscribe
        loop = asyncio.get_running_loop()
        began_s = loop.time()
        assert await harness.hears(2) == FollowerFrame()
        assert loop.time() - began_s <= KEEPALIVE_S

    run(work)


def test_a_changed_min_isr_counts_at_once() -> None:
    """I4: raising it stops the high watermark, and lowering it lets the high watermark advance without an append."""

    async def work(harness: Harness) -> None:
        await harness.have()
        partition = alone(harness)
        harness.manager.partitions[T0].set_min_insync_replicas(2)
        append(partition)
        flush(partition)
        assert partition.high_watermark == 0
        waiting = partition.committed(partition.append_as_leader(batch(), acks_all=False, now_wall_ms=NOW_MS, now_ms=0))
        flush(partition)
        assert waiting is not None
        harness.manager.partitions[T0].set_min_insync_replicas(1)
        assert partition.high_watermark == 2
        assert waiting.done()

    run(work)


def test_an_isr_shrink_completes_waiting_requests() -> None:
    async def work(harness: Harness) -> None:
        await harness.have()
        harness.manager.lead(T0, led_by(1, 1), 1)
        partition = harness.manager.partitions[T0]
        waiting = partition.committed(partition.append_as_leader(batch(), acks_all=True, now_wall_ms=NOW_MS, now_ms=0))
        flush(partition)
        assert not waiting.done()
        harness.manager.update(T0, led_by(1, 1, isr=(1,), partition_epoch=1), 1)
        assert waiting.done()

    run(work)


def test_silent_followers_are_proposed_for_removal_in_time() -> None:
    async def work(harness: Harness) -> None:
        await harness.have()
        harness.manager.set_lag_time_max(LAG_MS)
        harness.manager.lead(T0, led_by(1, 1), 1)
        append(harness.manager.partitions[T0])
        began_s = asyncio.get_running_loop().time()
        await until(lambda: harness.proposed != [], 2 * LAG_MS / 1000, "a proposal")
        assert dict(harness.proposed[0].members) == {1: -1}
        assert asyncio.get_running_loop().time() - began_s >= LAG_MS / 1000

    run(work)


def test_leaders_hear_of_a_new_registration() -> None:
    """KIP-903: otherwise they would propose this broker with an epoch that the controller rejects."""

    async def work(harness: Harness) -> None:
        await harness.have()
        harness.manager.follow(T0, led_by(2, 1))
        await harness.hears(2)
        harness.broker_epoch = 11
        harness.manager.registered_again()
        frame = await harness.hears(2)
        assert frame.broker_epoch == 11
        assert len(frame.subscribe) == 1

    run(work)
