"""A start and a truncation read only the end of a log, and have the same result as if they had read all of it."""

import random
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from ottla.errors import OttlaError
from ottla.records.batch import BatchHeader, parse_header
from ottla.records.buffer import Buffer
from ottla.simulator.disk import SimDisk
from ottla.storage import log_checkpoint, segment_check
from ottla.storage.log_config import LogConfig
from ottla.storage.log_replay import rewind_producers
from ottla.storage.partition_log import PartitionLog
from ottla.storage.producers import recent_snapshots
from ottla.storage.producers.recent_snapshots import INTERVAL, REPLAYED_PER_REMOVED, RecentSnapshots
from ottla.storage.producers.request_ids import id_of
from ottla.storage.work_steps import run_steps
from tests.storage.batches import NOW_MS, batch, batches_of, flush
from tests.support.log_repair import assert_equal, copies_from, disk_of, repair, restart, scrub, unreadable_offsets
from tests.support.seeds import seeds
from tests.support.transactional_logs import end, write

pytestmark = pytest.mark.virtual_time

CONFIG = LogConfig(index_interval_bytes=1000)
OLD = 3000
"""The batches of an old log."""
FEW = 2 * INTERVAL
SIZE = len(batch(b"v"))
PRODUCER = 7
BatchesRead = Callable[[], int]


@pytest.fixture
def batches_read(monkeypatch: pytest.MonkeyPatch) -> BatchesRead:
    """Provide a function that returns how many batches scans and replays have read since its last call."""
    count = 0

    def counting(data: Buffer) -> BatchHeader:
        nonlocal count
        count += 1
        return parse_header(data)

    def since_last_call() -> int:
        nonlocal count
        result, count = count, 0
        return result

    monkeypatch.setattr(segment_check, "parse_header", counting)
    return since_last_call


def grow(log: PartitionLog, count: int) -> PartitionLog:
    """Append batches of an idempotent producer and of requests, in turn. No timestamp is larger than the first."""
    for offset in range(log.log_end_offset, log.log_end_offset + count):
        producer_id, sequence = (id_of(str(offset)), 0) if offset % 2 else (PRODUCER, offset // 2)
        data = batch(b"v", timestamp_ms=NOW_MS - offset, producer_id=producer_id, base_sequence=sequence)
        log.append_as_leader(data, 1, NOW_MS)
    return log


def log_of(count: int, config: LogConfig = CONFIG, seed: int = 0) -> PartitionLog:
    return grow(PartitionLog.create(SimDisk(random.Random(seed)), "t-0", config, now_ms=NOW_MS), count)


async def checkpointed(count: int = OLD) -> PartitionLog:
    log = log_of(count)
    await log.maintenance.checkpoint()
    return log


def copy_of(log: PartitionLog) -> PartitionLog:
    """Return a log that has got the same batches by appends alone."""
    copy = log_of(0)
    for _, _, data in batches_of(log):
        copy.append_as_follower(data)
    return copy


def index_path(log: PartitionLog) -> str:
    return f"{log.state.segments[0].stem}.activeindex"


@pytest.mark.parametrize("then", ["nothing", "a roll", "a torn write", "a hole", "a truncation", "an older truncation"])
async def test_a_start_reads_only_what_was_appended_since_the_checkpoint(then: str, batches_read: BatchesRead) -> None:
    log, end_offset = grow(await checkpointed(), 50), OLD + 50
    path = log.state.segments[0].path
    if then == "a roll":
        log.state.roll(NOW_MS)
    elif then.endswith("truncation"):
        end_offset = OLD + 20 if then == "a truncation" else OLD - 20
        log.truncate_to(end_offset)
    await flush(log)
    if then == "a torn write":
        disk_of(log).overwrite(path, disk_of(log).files()[path] + batch(b"v")[:40])
    elif then == "a hole":
        end_offset = OLD + 10
        disk_of(log).patch(path, end_offset * SIZE, bytes(1024))
    batches_read()
    log = restart(log)
    assert batches_read() < FEW
    await grow(log, 30).maintenance.checkpoint()
    assert_equal(log, log_of(end_offset + 30))
    assert await scrub(log) == []


@pytest.mark.parametrize("removed", [1, 10, 300])
async def test_the_work_of_a_truncation_depends_on_what_it_removes(removed: int, batches_read: BatchesRead) -> None:
    log = log_of(OLD)
    batches_read()
    log.truncate_to(OLD - removed, await log.plan_truncation(OLD - removed))
    assert batches_read() < FEW + REPLAYED_PER_REMOVED * removed
    assert_equal(log, log_of(OLD - removed))
    assert (log.state.segments[0].max_timestamp, log.state.segments[0].max_timestamp_offset) == (NOW_MS, 0)


@pytest.mark.parametrize("appended_since_checkpoint", [0, 5, 2000])
async def test_a_killed_leader_truncates_its_uncommitted_tail_quickly(
    appended_since_checkpoint: int, batches_read: BatchesRead
) -> None:
    log = grow(await checkpointed(), appended_since_checkpoint)
    await flush(log)
    log, committed = restart(log), log.log_end_offset - 20
    batches_read()
    log.truncate_to(committed)
    assert batches_read() < FEW
    assert_equal(log, log_of(committed))


async def test_a_snapshot_of_truncated_records_is_not_used() -> None:
    """After the crash, the checkpoint still has it, but other records have taken its offsets."""
    log = await checkpointed(2 * INTERVAL + 10)
    log.truncate_to(INTERVAL - 10)
    for _ in range(INTERVAL):
        log.append_as_leader(batch(b"other"), 2, NOW_MS)
    await flush(log)
    log.truncate_to(INTERVAL + 10)
    await flush(log)
    saved = log_checkpoint.load(log.disk, "t-0")
    assert INTERVAL in [snapshot.offset for snapshot in saved.snapshots]
    stale, segments = RecentSnapshots(saved.snapshots), log.state.segments[:-1]
    producers = run_steps(rewind_producers(segments, INTERVAL + 10, NOW_MS, stale, log.state.producers))
    assert producers.view() == copy_of(log).state.producers.view()
    copy = copy_of(log)
    assert_equal(restart(log), copy)


def test_a_log_keeps_few_snapshots(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recent_snapshots, "INTERVAL", 1)
    log = log_of(OLD)
    assert 5 < len(list(log.state.snapshots)) < 15
    monkeypatch.setattr(recent_snapshots, "BYTES_MAX", 1)
    assert len(list(grow(log, 2).state.snapshots)) == 2


@pytest.mark.parametrize("lost_bytes", [1, SIZE, 100 * SIZE, OLD * SIZE])
async def test_a_start_notices_a_file_that_is_shorter_than_its_checkpoint(lost_bytes: int) -> None:
    log = await checkpointed()
    path = log.state.segments[0].path
    disk_of(log).overwrite(path, disk_of(log).files()[path][:-lost_bytes])
    log = restart(log)
    assert log.lost_end
    assert_equal(log, log_of((OLD * SIZE - lost_bytes) // SIZE))


@pytest.mark.parametrize("byte", [7, 11, 15, SIZE - 1], ids=["offset", "length", "leader epoch", "record"])
async def test_a_start_verifies_the_last_batch_before_the_checkpoint(byte: int) -> None:
    log = await checkpointed(200)
    disk_of(log).flip_bit(log.state.segments[0].path, 199 * SIZE + byte)
    log = restart(log)
    assert (log.lost_end, log.log_end_offset) == (True, 199)


async def test_a_start_that_finds_damage_checks_the_whole_segment() -> None:
    log = grow(await checkpointed(200), 20)
    await flush(log)
    for offset in (50, 210):
        disk_of(log).flip_bit(log.state.segments[0].path, offset * SIZE + SIZE - 1)
    assert restart(log).damage.ranges() == [range(50, 211)]


@pytest.mark.parametrize("finder", ["a read", "the scrub"])
async def test_earlier_damage_is_found_as_in_a_closed_segment(finder: str) -> None:
    log, intact = await checkpointed(200), log_of(200)
    disk_of(log).flip_bit(log.state.segments[0].path, 50 * SIZE + SIZE - 1)
    log = restart(log)
    if finder == "a read":
        assert 50 in unreadable_offsets(log, intact)
        await log.repair.check_segments(0)
    else:
        await scrub(log)
    log = restart(log)
    assert log.damage.ranges() == [range(50, 51)]
    await repair(log, copies_from(intact))
    assert_equal(log, intact)


async def test_each_start_finds_the_replaced_batches_that_the_first_has_found() -> None:
    """Only the CRCs in the checkpoint's index tell which batches these are."""
    log, other = await checkpointed(200), log_of(0)
    for _ in range(200):
        other.append_as_leader(batch(b"x"), 1, NOW_MS)
    path = log.state.segments[0].path
    disk_of(log).patch(path, 170 * SIZE, disk_of(other).files()[path][170 * SIZE : 198 * SIZE])
    for _ in range(2):
        log = restart(log)
        (damaged,) = await scrub(log)
        assert 150 < damaged.start <= 170 < 198 <= damaged.stop
        await log.maintenance.checkpoint()


async def test_a_log_that_does_not_resume_at_its_checkpoint_is_checked_from_its_start() -> None:
    """The metadata log is such a log."""
    config = replace(CONFIG, resumes_at_checkpoint=False)
    log = log_of(200, config)
    await log.maintenance.checkpoint()
    disk_of(log).flip_bit(log.state.segments[0].path, SIZE - 1)
    with pytest.raises(OttlaError, match="offsets 0 to 0 are lost"):
        PartitionLog.open(log.disk, "t-0", config, clean=False, now_ms=NOW_MS)


@pytest.mark.parametrize("fault", ["removed", "damaged", "removed while the node runs"])
async def test_a_lost_index_file_costs_at_most_one_long_start(fault: str, batches_read: BatchesRead) -> None:
    log = await checkpointed()
    if fault == "damaged":
        disk_of(log).flip_bit(index_path(log), 100)
    else:
        await log.disk.remove(index_path(log))
    if fault == "removed while the node runs":
        await grow(log, 500).maintenance.checkpoint()
    else:
        log = restart(log)
        assert log.state.recovery_cost > OLD
    assert log.maintenance.checkpoint_is_due(NOW_MS)
    await log.maintenance.checkpoint()
    batches_read()
    log = restart(log)
    assert batches_read() < FEW
    assert_equal(log, log_of(log.log_end_offset))


async def test_a_disk_without_room_for_the_index_still_gets_a_checkpoint() -> None:
    log = log_of(0, replace(CONFIG, index_interval_bytes=0))
    for _ in range(1000):
        log.append_as_leader(batch(b"v"), 1, NOW_MS)
    disk_of(log).capacity = disk_of(log).used_bytes() + 2000
    log.state.advance_local_start(10)
    await log.maintenance.checkpoint()
    assert restart(log).local_start_offset == 10


async def test_a_checkpoint_adds_to_the_index_and_an_idle_log_writes_none() -> None:
    log, steps = await checkpointed(), list[str]()
    before = disk_of(log).files()[index_path(log)]
    assert grow(log, 1000).state.recovery_cost == 1000
    await log.maintenance.checkpoint()
    after = disk_of(log).files()[index_path(log)]
    assert after.startswith(before)
    assert len(before) < len(after) < 1.4 * len(before)
    assert (log.state.recovery_cost, log.maintenance.checkpoint_is_due(NOW_MS + 10**10)) == (0, False)
    disk_of(log).on_step = steps.append
    await log.maintenance.checkpoint()
    assert steps == []
    log.state.roll(NOW_MS)
    await log.maintenance.checkpoint()
    assert not log.disk.exists(index_path(log))


@pytest.mark.parametrize("seed", seeds(8))
@pytest.mark.parametrize("fatal_step", [1, 2, 3, 4])
async def test_a_power_cut_during_a_checkpoint_damages_nothing(fatal_step: int, seed: int) -> None:
    """The steps sync the records, the index and the checkpoint. The power fails before one, or after the last."""
    log, steps = log_of(400, seed=seed), list[str]()
    await log.maintenance.checkpoint()

    def on_step(step: str) -> None:
        steps.append(step)
        if len(steps) == fatal_step:
            disk_of(log).crash()

    disk_of(log).on_step = on_step
    try:
        await grow(log, 400).maintenance.checkpoint()
    except OttlaError:
        assert len(steps) == fatal_step
    disk_of(log).on_step = None
    for _ in range(2):
        log = restart(log)
        assert not log.lost_end
        assert log.log_end_offset >= (400 if fatal_step == 1 else 800)
        assert_equal(log, log_of(log.log_end_offset))
        await grow(log, 400).maintenance.checkpoint()


@pytest.mark.parametrize("seed", seeds(40))
async def test_a_log_equals_its_copy_whatever_happens_to_it(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recent_snapshots, "INTERVAL", 4)
    rng = random.Random(seed)
    log = log_of(0, replace(CONFIG, index_interval_bytes=rng.choice((0, 200, 1000)), segment_bytes=8000), seed)
    await log.maintenance.checkpoint()
    for _ in range(25):
        for _ in range(rng.randrange(25)):
            _append_any_batch(log, rng)
        if rng.random() < 0.5:
            await log.maintenance.checkpoint()
        if rng.random() < 0.4:
            log.truncate_to(max(0, log.log_end_offset - rng.randrange(30)))
        if rng.random() < 0.5:
            await flush(log)
        if rng.random() < 0.5:
            log = restart(log)
            await flush(log)
        # A torn write in truncated bytes makes their segment suspect.
        await log.repair.check_segments(0)
        copy, end_offset, time_ms = copy_of(log), log.log_end_offset, NOW_MS + rng.randrange(1000)
        assert not log.lost_end
        assert_equal(log, copy)
        assert await log.max_timestamp(end_offset=end_offset) == await copy.max_timestamp(end_offset=end_offset)
        record = await log.offset_for_timestamp(time_ms, end_offset=end_offset)
        assert record == await copy.offset_for_timestamp(time_ms, end_offset=end_offset)
    assert await scrub(log) == []


def _append_any_batch(log: PartitionLog, rng: random.Random) -> None:
    match rng.choice(("transactional", "transactional", "marker", "request")):
        case "transactional":
            write(log, rng.randrange(3))
        case "marker":
            end(log, rng.randrange(3), commit=rng.random() < 0.5)
        case _:
            time_ms, request = NOW_MS + log.log_end_offset + rng.randrange(300), id_of(str(rng.random()))
            log.append_as_leader(batch(b"v", timestamp_ms=time_ms, producer_id=request, base_sequence=0), 0, NOW_MS)
