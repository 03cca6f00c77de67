"""The leader's side of a replication stream, with a follower that the test plays (KIP-320)."""

import asyncio
import errno
from collections.abc import Callable
from unittest.mock import Mock

import msgspec
import pytest

from ottla.cluster.event_loop.pace import Pace
from ottla.cluster.peers.network import PeerGoneError
from ottla.cluster.replication import frames
from ottla.cluster.replication.frames import (
    FollowerFrame,
    ReplicaAck,
    ReplicationGrant,
    Subscribe,
    decode_leader_frame,
    encode,
)
from ottla.cluster.replication.leader_session import ACK_WAIT_S, SMALL_FRAME_BYTES, LeaderSession
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.errors import ErrorCode
from ottla.records.stream import batch_count
from ottla.simulator.cluster import until
from ottla.simulator.loop import simulate
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.log_config import LogConfig
from tests.cluster.replication.replicas import TOPIC_ID, Led, Pipe, append, disk, flush, lead, pipes, quota, replica
from tests.storage.batches import NOW_MS, batch
from tests.support.clocks import SetClock
from tests.support.compaction import compact

pytestmark = pytest.mark.virtual_time


def subscription(number: int, *, epoch: int = 1, index: int = 0, offset: int = 0) -> Subscribe:
    return Subscribe(number, TOPIC_ID, index, epoch, offset, -1, offset)


def leader_with_8_mb() -> Partition:
    leader = replica(1)
    lead(leader, 1)
    for _ in range(40):
        append(leader, b"x" * 200_000)
    return leader


async def test_a_caught_up_follower_is_reported() -> None:
    """This is the first step of joining the ISR."""

    leader = replica(1)
    lead(leader, 1)
    there, here = pipes()
    led = Led(leader)
    session = LeaderSession(there, led, SetClock(), quota(), Pace())
    serving = asyncio.get_running_loop().create_task(session.serve_follower())
    await here.send(encode(FollowerFrame([subscription(1)], broker_epoch=20)))
    await until(lambda: led.caught_up == [leader], 1.0, "the word")
    serving.cancel()
    await asyncio.wait([serving])


async def test_a_follower_that_does_not_acknowledge_is_sent_no_more_than_the_window() -> None:
    """A5: the data in flight is bounded in bytes, however large the log is."""

    there, here = pipes()
    session = LeaderSession(there, Led(leader_with_8_mb()), SetClock(), quota(), Pace())
    serving = asyncio.get_running_loop().create_task(session.serve_follower())
    await here.send(encode(FollowerFrame(broker_epoch=20)))
    await here.send(encode(FollowerFrame([subscription(1)])))
    await asyncio.sleep(1.0)
    sent = there.bytes
    most = frames.WINDOW_BYTES + frames.FRAME_BYTES
    assert frames.WINDOW_BYTES <= sent <= most
    await here.send(encode(FollowerFrame(appended_bytes=1_000_000)))
    await asyncio.sleep(1.0)
    assert sent < there.bytes <= most + 1_000_000
    serving.cancel()
    await asyncio.wait([serving])


async def test_a_session_with_a_full_window_waits_without_polling(monkeypatch: pytest.MonkeyPatch) -> None:
    """This test counts rounds of the loop, because polling would stop the virtual clock."""

    there, here = pipes()
    session = LeaderSession(there, Led(leader_with_8_mb()), SetClock(), quota(), Pace())
    next_frame = Mock(wraps=session._next_frame)
    monkeypatch.setattr(session, "_next_frame", next_frame)
    serving = asyncio.get_running_loop().create_task(session.serve_follower())
    await here.send(encode(FollowerFrame([subscription(1)], broker_epoch=20)))
    for _ in range(1000):
        await asyncio.sleep(0)
    assert there.bytes >= frames.WINDOW_BYTES
    assert next_frame.call_count <= 40
    serving.cancel()
    await asyncio.wait([serving])


@pytest.mark.parametrize(
    ("request_", "code"),
    [
        (subscription(1, offset=5), ErrorCode.OFFSET_OUT_OF_RANGE),
        (subscription(1, epoch=0), ErrorCode.FENCED_LEADER_EPOCH),
        (subscription(1, epoch=2), ErrorCode.UNKNOWN_LEADER_EPOCH),
        (subscription(1, index=9), ErrorCode.UNKNOWN_TOPIC_ID),
    ],
)
async def test_a_subscription_must_fit_to_the_leaders_epoch_and_log(request_: Subscribe, code: ErrorCode) -> None:
    """KIP-320. An empty log that starts beyond the leader's log end has no epoch to compare."""

    leader = replica(1)
    lead(leader, 1)
    there, here = pipes()
    session = LeaderSession(there, Led(leader), SetClock(), quota(), Pace())
    serving = asyncio.get_running_loop().create_task(session.serve_follower())
    await here.send(encode(FollowerFrame([request_], broker_epoch=20)))
    news = decode_leader_frame(await here.receive())
    assert [each.error for each in news] == [code]
    serving.cancel()
    await asyncio.wait([serving])


async def _subscribed(work: Callable[[LeaderState, Partition, Pipe], object]) -> None:
    """Run `work` after node 2 has subscribed to a leader in epoch 1, which has one record that node 2 lacks."""
    leader = replica(1)
    state = lead(leader, 1, min_isr=1)
    append(leader, b"a")
    there, here = pipes()
    session = LeaderSession(there, Led(leader), SetClock(), quota(), Pace())
    serving = asyncio.get_running_loop().create_task(session.serve_follower())
    await here.send(encode(FollowerFrame([subscription(1)], broker_epoch=20)))
    await here.receive()
    result = work(state, leader, here)
    if asyncio.iscoroutine(result):
        await result
    serving.cancel()
    await asyncio.wait([serving])


@pytest.mark.parametrize(("release", "waited_s"), [("ack", 0.003), ("bytes", 0.003), ("nothing", ACK_WAIT_S)])
def test_small_appends_share_the_frame_after_the_next_acknowledgement(release: str, waited_s: float) -> None:
    async def work(_state: LeaderState, leader: Partition, here: Pipe) -> None:
        began_s = asyncio.get_running_loop().time()
        for _ in range(3):
            append(leader, b"small")
            await asyncio.sleep(0.001)
        if release == "ack":
            await here.send(encode(FollowerFrame(acks=[ReplicaAck(1, 1, 1)])))
        elif release == "bytes":
            append(leader, bytes(SMALL_FRAME_BYTES))
        (update,) = decode_leader_frame(await here.receive())
        assert batch_count(update.batches) == 3 + (release == "bytes")
        assert asyncio.get_running_loop().time() - began_s == pytest.approx(waited_s)

    simulate(_subscribed(work))


def test_a_leader_makes_nobody_truncate_while_damage_hides_its_epochs() -> None:
    async def work(_state: LeaderState, leader: Partition, here: Pipe) -> None:
        async def answer_to_longer_log(number: int) -> tuple[int, bool]:
            await here.send(encode(FollowerFrame(subscribe=[Subscribe(number, TOPIC_ID, 0, 1, 5, 1, 5)])))
            (update,) = decode_leader_frame(await here.receive())
            return update.error, update.diverged_at is not None

        assert await answer_to_longer_log(2) == (ErrorCode.NONE, True)
        leader.log.damage.note_skipped([range(1)])
        assert await answer_to_longer_log(3) == (ErrorCode.KAFKA_STORAGE_ERROR, False)

    simulate(_subscribed(work))


def test_only_what_a_follower_has_synced_counts() -> None:
    """S5: unsynced records do not count, whether the follower just appended them or had them when it subscribed."""

    async def work(state: LeaderState, leader: Partition, here: Pipe) -> None:
        await here.send(encode(FollowerFrame(acks=[ReplicaAck(1, 1, 0)])))
        await asyncio.sleep(0.01)
        assert leader.high_watermark == 0
        again = Subscribe(2, TOPIC_ID, 0, 1, 1, 1, 0)
        await here.send(encode(FollowerFrame(subscribe=[again])))
        await asyncio.sleep(0.01)
        assert (leader.high_watermark, state.followers[2].end_offset) == (0, 0)
        await here.send(encode(FollowerFrame(acks=[ReplicaAck(2, 1, 1)])))
        await asyncio.sleep(0.01)
        assert leader.high_watermark == 1

    simulate(_subscribed(work))


def test_acks_of_the_last_epoch_do_not_count_in_this_one() -> None:
    """KIP-320: the follower may have truncated its log since then, so it must first subscribe in the new epoch."""

    async def work(_: LeaderState, leader: Partition, here: Pipe) -> None:
        state = lead(leader, 2, min_isr=1)
        await here.send(encode(FollowerFrame(acks=[ReplicaAck(1, 1, 1)])))
        await asyncio.sleep(0.01)
        assert (leader.high_watermark, state.followers[2].end_offset) == (0, -1)

    simulate(_subscribed(work))


def test_a_new_epoch_ends_the_subscriptions_of_the_last() -> None:
    """KIP-320: the logs have not been checked for divergence in the new epoch."""

    async def work(_: LeaderState, leader: Partition, here: Pipe) -> None:
        lead(leader, 2, min_isr=1)
        append(leader, b"b")
        news = decode_leader_frame(await here.receive())
        assert [each.error for each in news] == [ErrorCode.NOT_LEADER_OR_FOLLOWER]
        assert not any(len(each.batches) for each in news)

    simulate(_subscribed(work))


@pytest.mark.parametrize("garbage", [b"", b"\xff", b"\x92\x01\x02", bytes(1000)])
async def test_garbage_ends_the_leaders_session_and_nothing_else(garbage: bytes) -> None:
    there, here = pipes()
    session = LeaderSession(there, Led(), SetClock(), quota(), Pace())
    await here.send(garbage)
    with pytest.raises(msgspec.MsgspecError):
        await session.serve_follower()


async def test_a_former_leader_notifies_its_followers() -> None:
    leader = replica(1)
    lead(leader, 1)
    there, here = pipes()
    session = LeaderSession(there, Led(leader), SetClock(), quota(), Pace())
    serving = asyncio.get_running_loop().create_task(session.serve_follower())
    await here.send(encode(FollowerFrame([subscription(1)], broker_epoch=20)))
    decode_leader_frame(await here.receive())
    leader.become_follower(2, 2)
    news = decode_leader_frame(await here.receive())
    assert [each.error for each in news] == [ErrorCode.NOT_LEADER_OR_FOLLOWER]
    there.into.put_nowait(b"end")
    with pytest.raises(PeerGoneError):
        await serving


async def test_a_frame_has_a_bounded_number_of_small_batches() -> None:
    leaders = [replica(1, index) for index in range(3)]
    for leader in leaders:
        lead(leader, 1)
        leader.append_as_leader(batch(b"x") * 1500, acks_all=False, now_wall_ms=NOW_MS, now_ms=0)
    there, here = pipes()
    session = LeaderSession(there, Led(*leaders), SetClock(), quota(), Pace())
    serving = asyncio.get_running_loop().create_task(session.serve_follower())
    await here.send(encode(FollowerFrame([subscription(index + 1, index=index) for index in range(3)])))
    for expected in ([1500, 1500], [1500]):
        assert [batch_count(data.batches) for data in decode_leader_frame(await here.receive())] == expected
    serving.cancel()
    await asyncio.wait([serving])


async def test_a_single_append_is_sent_without_reading_the_log(monkeypatch: pytest.MonkeyPatch) -> None:
    leader = replica(1)
    lead(leader, 1)
    there, here = pipes()
    session = LeaderSession(there, Led(leader), SetClock(), quota(), Pace())
    serving = asyncio.get_running_loop().create_task(session.serve_follower())
    await here.send(encode(FollowerFrame([subscription(1)])))
    await here.receive()
    for appends, reads in ((1, 0), (2, 1), (1, 0)):
        monkeypatch.setattr(leader, "read", read := Mock(wraps=leader.read))
        offsets = [append(leader, b"x") for _ in range(appends)]
        [data] = decode_leader_frame(await here.receive())
        assert data.batches == leader.log.read(offsets[0], 1000, end_offset=offsets[-1] + 1, reads=BLOCKING)
        assert read.call_count == reads
    serving.cancel()
    await asyncio.wait([serving])


async def test_a_purge_of_tombstones_that_were_not_sent_yet_ends_the_subscription() -> None:
    """Otherwise the follower would keep the deleted value forever."""
    leader = replica(1)
    leader.log.reconfigure(LogConfig(cleanup_policy="compact", min_cleanable_dirty_ratio=0, delete_retention_ms=0))
    lead(leader, 1, isr=(1,), min_isr=1)
    for key, value in ((b"k", b"deleted"), (b"k", None), (b"other", b"v")):
        leader.append_as_leader(batch(value, key=key), acks_all=False, now_wall_ms=NOW_MS, now_ms=0)
    flush(leader)
    there, here = pipes()
    serving = asyncio.create_task(LeaderSession(there, Led(leader), SetClock(), quota(), Pace()).serve_follower())
    # A higher superseding end would also end the subscription.
    request = msgspec.structs.replace(subscription(1, offset=1), granted=0, superseding_offset=4)
    await here.send(encode(FollowerFrame([request])))
    await asyncio.sleep(0.01)
    await compact(leader.log)
    leader.append_as_leader(batch(b"w", key=b"other"), acks_all=False, now_wall_ms=NOW_MS, now_ms=0)
    await compact(leader.log, NOW_MS + 1000)
    assert leader.log.state.purged_offset > 1
    await here.send(encode(FollowerFrame(grants=[ReplicationGrant(1, 1000)])))
    (update,) = decode_leader_frame(await here.receive())
    assert (update.error, len(update.batches)) == (ErrorCode.OFFSET_NOT_AVAILABLE, 0)
    serving.cancel()
    await asyncio.wait([serving])


async def test_a_failed_disk_read_ends_only_its_own_subscription() -> None:
    disks = [disk(), disk()]
    leaders = [replica(1, index, on=disks[index]) for index in range(2)]
    for leader, on in zip(leaders, disks, strict=True):
        lead(leader, 1)
        append(leader, b"v")
        on.evict(0.01)
    disks[0].fail_reads = errno.EIO
    there, here = pipes()
    serving = asyncio.create_task(LeaderSession(there, Led(*leaders), SetClock(), quota(), Pace()).serve_follower())
    await here.send(encode(FollowerFrame([subscription(1), subscription(2, index=1)])))
    for expected in ((1, ErrorCode.KAFKA_STORAGE_ERROR, 0), (2, ErrorCode.NONE, 1)):
        (update,) = decode_leader_frame(await asyncio.wait_for(here.receive(), 1))
        assert (update.subscription, update.error, batch_count(update.batches)) == expected
    serving.cancel()
    await asyncio.wait([serving])
