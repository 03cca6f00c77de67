"""Compaction, compared with a dictionary, and with a power failure after every step."""

import asyncio
import random
import tracemalloc
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, patch

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ottla.errors import OttlaError
from ottla.records.batch import iter_validated
from ottla.records.compression import Compression
from ottla.records.record import Record, decode_batch
from ottla.simulator.disk import SimDisk
from ottla.storage.compaction import latest_offsets, segment_work
from ottla.storage.compaction.choice import DirtyFacts, grouped, worth_compacting
from ottla.storage.compaction.compactor import CompactionLimits, CompactionResult
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from ottla.storage.real_disk import RealDisk
from tests.storage.batches import NOW_MS, batch, batches_of, flush, run, values_of
from tests.storage.poison import SAME_OFFSET, UNDECODABLE
from tests.support.compaction import compact

CONFIG = LogConfig(
    cleanup_policy="compact",
    segment_bytes=250,
    index_interval_bytes=80,
    min_cleanable_dirty_ratio=0,
    delete_retention_ms=1000,
)


def records_of(log: PartitionLog) -> list[Record]:
    """Return all records."""
    return [record for _, _, data in batches_of(log) for record in decode_batch(data)]


def picture(log: PartitionLog) -> dict[bytes, bytes]:
    """Return the latest value of each key, as a consumer of the whole log sees it."""
    found: dict[bytes, bytes] = {}
    for record in records_of(log):
        assert record.key is not None
        found.pop(record.key, None)
        if record.value is not None:
            found[record.key] = record.value
    return found


def new_log(disk: SimDisk) -> PartitionLog:
    """Return an empty log of a compacted topic."""
    return PartitionLog.create(disk, "t-0", CONFIG, now_ms=NOW_MS)


def new_filled(disk: SimDisk, keys: int = 4) -> PartitionLog:
    """Return a log with fifteen values in small closed segments, some of which can be merged. It was truncated after
    the last checkpoint.
    """
    log = new_log(disk)
    for number in range(15):
        if number == 6:
            run(log.maintenance.checkpoint())
            log.append_as_leader(batch(b"cut away", key=b"k0"), 0, NOW_MS)
            log.truncate_to(6)
        log.append_as_leader(batch(b"%d" % number, key=b"k%d" % (number % keys)), 0, NOW_MS)
    log.state.roll(NOW_MS)
    run(flush(log))
    log.reconfigure(msgspec.structs.replace(CONFIG, segment_bytes=700))
    return log


WRITES = st.lists(
    st.tuples(
        st.sampled_from([b"a", b"b", b"c", b"d"]),
        st.none() | st.binary(max_size=20),
        st.sampled_from(list(Compression)),
        st.sampled_from(["write", "write", "write", "compact", "later", "restart"]),
    ),
    max_size=40,
)


@settings(max_examples=60, deadline=None)
@given(WRITES)
def test_compaction_keeps_the_latest_value_of_each_key(writes: list) -> None:
    disk, now_ms = SimDisk(random.Random(0)), NOW_MS
    log, model = new_log(disk), dict[bytes, bytes]()
    offsets: dict[int, tuple[bytes | None, bytes | None]] = {}
    for key, value, codec, then in writes:
        info = log.append_as_leader(batch(value, key=key, compression=codec), 0, now_ms)
        offsets[info.base_offset] = (key, value)
        model.pop(key, None)
        if value is not None:
            model[key] = value
        if then == "later":
            now_ms += 600
        elif then == "compact":
            run(compact(log, now_ms))
        elif then == "restart":
            disk.kill()
            log = PartitionLog.open(disk, "t-0", CONFIG, clean=False, now_ms=now_ms)
        assert picture(log) == model
        for record in records_of(log):
            assert offsets[record.offset] == (record.key, record.value)
        for offset in range(log.log_end_offset):
            data = log.read(offset, 1, end_offset=log.log_end_offset, reads=BLOCKING)
            for _, header in iter_validated(data):
                assert header.last_offset >= offset


def test_only_the_last_record_of_each_key_stays_at_its_offset() -> None:
    log = new_log(SimDisk(random.Random(0)))
    for number in range(12):
        log.append_as_leader(batch(b"%d" % number, key=b"k%d" % (number % 3)), 0, NOW_MS)
    assert run(compact(log)) > 0
    assert [(r.offset, r.value) for r in records_of(log)] == [(9, b"9"), (10, b"10"), (11, b"11")]
    assert log.log_end_offset == 12


def test_tombstones_are_deleted_after_delete_retention_ms() -> None:
    """KIP-534: the time starts with the first compaction that finds them."""
    log = new_log(SimDisk(random.Random(0)))
    log.append_as_leader(batch(b"v", key=b"k"), 0, NOW_MS)
    log.append_as_leader(batch(None, key=b"k"), 0, NOW_MS)
    log.append_as_leader(batch(b"other", key=b"o"), 0, NOW_MS)
    run(compact(log, NOW_MS + 5000))
    assert [r.value for r in records_of(log)] == [None, b"other"]
    assert records_of(log)[0].timestamp_ms == NOW_MS
    log.append_as_leader(batch(b"x", key=b"x"), 0, NOW_MS)
    run(compact(log, NOW_MS + 5999))
    assert [r.value for r in records_of(log)] == [None, b"other", b"x"]
    log.append_as_leader(batch(b"y", key=b"y"), 0, NOW_MS)
    run(compact(log, NOW_MS + 6000))
    assert [r.value for r in records_of(log)] == [b"other", b"x", b"y"]


def test_the_last_batch_of_a_producer_stays_without_records_to_detect_its_retry() -> None:
    disk = SimDisk(random.Random(0))
    log = new_log(disk)
    sent = batch(b"1", key=b"k", producer_id=5, base_sequence=0)
    log.append_as_leader(sent, 0, NOW_MS)
    for _ in range(10):
        log.append_as_leader(batch(b"2", key=b"k"), 0, NOW_MS)
    run(compact(log))
    assert [r.value for r in records_of(log)] == [b"2"]
    disk.kill()
    run(disk.remove("t-0/log.checkpoint"))
    again = PartitionLog.open(disk, "t-0", CONFIG, clean=False, now_ms=NOW_MS)
    assert again.append_as_leader(sent, 0, NOW_MS).duplicate


@pytest.mark.parametrize("has_superseding_end", [False, True])
def test_a_power_failure_at_any_step_loses_no_value(monkeypatch: pytest.MonkeyPatch, has_superseding_end: bool) -> None:
    if has_superseding_end:
        # A follower has stored its leader's before the batches, so it writes no checkpoint for that now.
        monkeypatch.setattr("ottla.storage.log_maintenance.LogMaintenance.raise_superseding_end", AsyncMock())
    crashes = 0
    for crash_at in range(60):
        disk = SimDisk(random.Random(crash_at))
        log = new_filled(disk)
        before, seen = picture(log), [0]

        def step(_: str, disk: SimDisk = disk, seen: list[int] = seen, at: int = crash_at) -> None:
            seen[0] += 1
            if seen[0] == at + 1:
                disk.crash()

        disk.on_step = step
        try:
            run(log.compact(high_watermark=log.log_end_offset, now_ms=NOW_MS))
        except OttlaError:
            crashes += 1
        disk.on_step = None
        disk.crash()
        again = PartitionLog.open(disk, "t-0", CONFIG, clean=False, now_ms=NOW_MS)
        assert picture(again) == before
        assert again.log_end_offset == 15
        assert again.state.flush_state.synced_offset >= 6
        run(flush(again))
        again.append_as_leader(batch(b"more", key=b"k0"), 0, NOW_MS)
        run(compact(again))
        assert picture(again) == before | {b"k0": b"more"}
        assert segment_files(disk) == {segment.path for segment in again.state.segments}
    assert crashes > 10


def test_a_compacted_segment_is_written_to_disk_in_parts_and_durable_before_it_is_renamed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A sync may have to write everything that is in the page cache, and acknowledgements wait for it."""
    monkeypatch.setattr(segment_work, "PART_BYTES", 1)
    disk = SimDisk(random.Random(1))
    log = new_filled(disk)
    steps: list[str] = []
    disk.on_step = lambda step: steps.append(step.partition(" ")[0])
    run(compact(log))
    disk.on_step = None
    assert steps.count("write_out") > 2
    assert "sync" in steps[len(steps) - steps[::-1].index("write_out") :]
    before = picture(log)
    disk.crash()
    again = PartitionLog.open(disk, "t-0", CONFIG, clean=False, now_ms=NOW_MS)
    assert picture(again) == before


def segment_files(disk: SimDisk) -> set[str]:
    """Return all files that contain records, including incomplete ones."""
    return {path for path in disk.files() if ".log" in path or "partial" in path} - {"t-0/log.checkpoint"}


def test_small_adjacent_segments_are_merged() -> None:
    disk = SimDisk(random.Random(0))
    log = new_filled(disk, keys=15)
    log.reconfigure(msgspec.structs.replace(CONFIG, segment_bytes=10_000))
    before, times = batches_of(log), log.append_times(14)
    assert len(log.state.segments) > 4
    result = run(log.compact(high_watermark=15, now_ms=NOW_MS))
    assert result.segments > 3
    assert [(s.base_offset, s.end_offset) for s in log.state.segments] == [(0, 15), (15, 15)]
    assert log.append_times(0) == times
    assert batches_of(log) == before
    disk.crash()
    again = PartitionLog.open(disk, "t-0", CONFIG, clean=False, now_ms=NOW_MS + 1000)
    assert [segment.base_offset for segment in again.state.segments] == [0, 15]
    assert batches_of(again) == before
    assert again.append_times(0).last_ms == times.last_ms


def test_segments_that_shrink_are_merged_in_the_same_run() -> None:
    log = new_log(SimDisk(random.Random(0)))
    log.reconfigure(msgspec.structs.replace(CONFIG, segment_bytes=2100))
    while len(log.state.segments) <= 20:
        log.append_as_leader(batch(b"x" * 200, key=b"k%d" % (log.log_end_offset % 3)), 0, NOW_MS)
    run(flush(log))
    run(log.maintenance.checkpoint())
    before, end = picture(log), log.log_end_offset
    sizes = [segment.size for segment in log.state.segments[:-1]]
    result = run(log.compact(high_watermark=end, now_ms=NOW_MS))
    merged, _ = log.state.segments
    assert picture(log) == before
    assert (result.segments, result.bytes_before) == (20, sum(sizes))
    assert result.bytes_after == merged.size < 2100


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"segment_bytes": 300}, [3, 1, 1]),
        ({"segment_bytes": 99}, [1, 1, 1, 1, 1]),
        ({"segment_bytes": 10_000}, [4, 1]),
        ({"segment_bytes": 10_000, "segment_index_bytes": 8, "index_interval_bytes": 150}, [2, 1, 1, 1]),
    ],
)
def test_merged_segments_do_not_exceed_the_segment_limits(settings: dict[str, int], expected: list[int]) -> None:
    """The last segment here starts so far after the others that their index could not contain its offsets."""
    ends = [10, 20, 30, 35, 2**31 + 5]
    sizes = [100, 100, 100, 250, 60]
    facts = [DirtyFacts(base, end, size, 0, 0) for base, end, size in zip([0, *ends], ends, sizes, strict=False)]
    assert grouped(facts, LogConfig(cleanup_policy="compact", **settings)) == expected


def test_more_keys_than_fit_into_memory_are_compacted_in_several_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(latest_offsets, "KEYS_MAX", 3)
    log = new_log(SimDisk(random.Random(0)))
    for number in range(40):
        log.append_as_leader(batch(b"%d" % number, key=b"k%d" % (number % 10)), 0, NOW_MS)
    before = picture(log)
    for _ in range(20):
        run(compact(log))
        assert picture(log) == before
    assert len(records_of(log)) < 40
    assert log.state.first_dirty_offset == 40


async def cut(log: PartitionLog) -> None:
    """Truncate the log and append to it, as after an unclean election."""
    log.truncate_to(8)
    log.append_as_leader(batch(b"other", key=b"k1"), 1, NOW_MS)


async def cut_the_last(log: PartitionLog) -> None:
    """Truncate only the last closed segment, and append."""
    log.truncate_to(14)
    log.append_as_leader(batch(b"other", key=b"k1"), 1, NOW_MS)


async def delete_records(log: PartitionLog) -> None:
    """Delete records like a DeleteRecords request, followed by retention."""
    log.state.advance_local_start(9)
    await log.maintenance.checkpoint()
    await log.maintenance.delete_expired(NOW_MS, 15)


async def begin_again(log: PartitionLog) -> None:
    """Restart the log like a follower that is behind its leader's log start."""
    log.state.truncate_fully_and_start_at(100)


async def append(log: PartitionLog) -> None:
    """Append a record and start a new segment."""
    log.append_as_leader(batch(b"new", key=b"k2"), 0, NOW_MS)
    log.state.roll(NOW_MS)
    await log.maintenance.checkpoint()


async def close(log: PartitionLog) -> None:
    """Close the log. Nothing may be written afterwards, because the directory may be renamed."""
    await log.close()
    assert isinstance(log.disk, SimDisk)
    files = log.disk.files()
    await asyncio.sleep(0.01)
    assert log.disk.files() == files


Meanwhile = Callable[[PartitionLog], Coroutine[Any, Any, None]]


@pytest.mark.level("ci")
@pytest.mark.parametrize("meanwhile", [cut, cut_the_last, delete_records, begin_again, append, close])
def test_changes_during_a_compaction_have_the_same_result_as_without_it(meanwhile: Meanwhile) -> None:
    """Tries the change after different numbers of iterations of the event loop."""
    swapped = list[int]()
    for turns in range(0, 130, 3):
        disk = SimDisk(random.Random(0))
        log, alone = new_filled(disk), new_filled(SimDisk(random.Random(0)))

        async def story(log: PartitionLog = log, turns: int = turns) -> None:
            async with asyncio.TaskGroup() as group:
                group.create_task(log.compact(high_watermark=15, now_ms=NOW_MS))
                for _ in range(turns):
                    await asyncio.sleep(0)
                swapped.append(sum(segment.name.revision for segment in log.state.segments))
                await meanwhile(log)

        run(story())
        run(meanwhile(alone))
        if meanwhile is not close:
            assert log.state.offline is None
            run(log.maintenance.checkpoint())
            assert segment_files(disk) == {segment.path for segment in log.state.segments}
        disk.kill()
        again = PartitionLog.open(disk, "t-0", CONFIG, clean=meanwhile is close, now_ms=NOW_MS)
        alone.disk.kill()
        other = PartitionLog.open(alone.disk, "t-0", CONFIG, clean=False, now_ms=NOW_MS)
        if meanwhile in (cut, cut_the_last) and swapped[-1]:
            # Compaction has removed the values that the truncated records replaced.
            assert picture_from(again).items() <= picture_from(other).items()
            continue
        assert picture_from(again) == picture_from(other)
        assert again.log_end_offset == other.log_end_offset
    assert len(set(swapped)) > 2


def picture_from(log: PartitionLog) -> dict[bytes, bytes]:
    """Return the latest value of each key, as a consumer from the log start offset sees it."""
    start = log.local_start_offset
    records = [record for record in records_of(log) if record.offset >= start]
    return {r.key: r.value for r in records if r.key is not None and r.value is not None}


@pytest.mark.level("nightly")
def test_compaction_needs_little_memory(tmp_path: Path) -> None:
    """Compacts 32 MB of which every batch changes."""
    disk = RealDisk(tmp_path)
    log = PartitionLog.create(disk, "t-0", msgspec.structs.replace(CONFIG, segment_bytes=1 << 30))
    for number in range(64):
        values = [b"%d" % number, bytes(500_000)]
        data = b"".join(batch(value, key=b"k%d" % (number % 60)) for value in values)
        log.append_as_leader(data, 0, NOW_MS)

    async def measured() -> int:
        log.state.roll(NOW_MS)
        await log.maintenance.checkpoint()
        tracemalloc.start()
        try:
            result = await log.compact(high_watermark=log.log_end_offset, now_ms=NOW_MS)
            assert result.bytes_before > 32_000_000 > result.bytes_after
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
            await log.close()

    try:
        assert run(measured()) < 8_000_000
    finally:
        disk.close()


@pytest.mark.parametrize(
    ("ratio", "dirty_from", "watermark", "expected"),
    [(0.5, 20, 40, 4), (0.6, 20, 40, 0), (0.0, 40, 40, 0), (0.0, 0, 35, 3), (1.0, 0, 40, 4)],
)
def test_compaction_starts_at_the_minimum_dirty_ratio(
    ratio: float, dirty_from: int, watermark: int, expected: int
) -> None:
    config = LogConfig(cleanup_policy="compact", min_cleanable_dirty_ratio=ratio)
    facts = [DirtyFacts(10 * n, 10 * n + 10, 100, 0, 0) for n in range(4)]
    found = worth_compacting(facts, config, first_dirty_offset=dirty_from, high_watermark=watermark, now_ms=0)
    assert found == expected


@pytest.mark.parametrize(("age_ms", "expected"), [(999, 0), (1000, 4)])
def test_records_older_than_the_maximum_lag_are_compacted_at_any_dirty_ratio(age_ms: int, expected: int) -> None:
    config = LogConfig(cleanup_policy="compact", max_compaction_lag_ms=1000)
    facts = [DirtyFacts(10 * n, 10 * n + 10, 100, NOW_MS, NOW_MS + 5) for n in range(4)]
    found = worth_compacting(facts, config, first_dirty_offset=30, high_watermark=40, now_ms=NOW_MS + age_ms)
    assert found == expected


def test_the_active_segment_is_closed_when_it_reaches_the_maximum_compaction_lag() -> None:
    log = new_log(SimDisk(random.Random(0)))
    log.reconfigure(LogConfig(cleanup_policy="compact", max_compaction_lag_ms=1000))
    log.append_as_leader(batch(b"v", key=b"k"), 0, NOW_MS)
    log.maintenance.roll_if_due(NOW_MS + 999)
    assert len(log.state.segments) == 1
    log.maintenance.roll_if_due(NOW_MS + 1000)
    assert len(log.state.segments) == 2


def test_an_unreadable_batch_is_kept_unchanged_and_reported_once() -> None:
    """Such batches are from a time when the topic was not compacted. The others are compacted."""

    async def compact_all(log: PartitionLog) -> CompactionResult:
        log.state.roll(NOW_MS)
        await log.maintenance.checkpoint()
        return await log.compact(high_watermark=log.log_end_offset, now_ms=NOW_MS)

    log = new_log(SimDisk(random.Random(0)))
    log.reconfigure(msgspec.structs.replace(CONFIG, cleanup_policy="delete"))
    poison = set()
    for number, wrong in enumerate((*UNDECODABLE.values(), SAME_OFFSET)):
        log.append_as_leader(batch(b"%d" % number, key=b"k"), 0, NOW_MS)
        poison.add(log.append_as_leader(wrong, 0, NOW_MS).base_offset)
    log.append_as_leader(batch(b"last", key=b"k"), 0, NOW_MS)
    stored = {base: data for base, _, data in batches_of(log)}
    log.reconfigure(CONFIG)
    assert run(compact_all(log)).unreadable.keys() == poison
    left = {base: data for base, _, data in batches_of(log)}
    assert all(left[base] == stored[base] for base in poison)
    rest = [record for base in left.keys() - poison for record in decode_batch(left[base])]
    assert [record.value for record in rest] == [b"last"]
    log.append_as_leader(batch(b"more", key=b"k"), 0, NOW_MS)
    again = run(compact_all(log))
    assert again.segments
    assert not again.unreadable


def test_a_deleted_key_stays_deleted_after_a_truncation_at_the_end_of_a_compaction() -> None:
    """If the new records counted as compacted, their tombstone would expire without removing the older value."""
    log = new_filled(SimDisk(random.Random(0)), keys=15)
    log.reconfigure(msgspec.structs.replace(CONFIG, segment_bytes=10_000))
    sync_folder = log.disk.sync_folder

    async def truncate_after_the_swap(path: str) -> None:
        if log.state.segments[0].name.revision and log.log_end_offset == 15:
            log.truncate_to(8)
        await sync_folder(path)

    with patch.object(log.disk, "sync_folder", truncate_after_the_swap):
        run(log.compact(high_watermark=15, now_ms=NOW_MS))
    assert log.log_end_offset == 8
    log.append_as_leader(batch(None, key=b"k0"), 1, NOW_MS)
    for now_ms in (NOW_MS, NOW_MS + 2 * CONFIG.delete_retention_ms):
        for _ in range(10):
            log.append_as_leader(batch(b"later", key=b"k1"), 1, NOW_MS)
        log.state.roll(NOW_MS)
        run(log.maintenance.checkpoint())
        assert run(log.compact(high_watermark=log.log_end_offset, now_ms=now_ms)).segments
        assert b"k0" not in picture(log)


@pytest.mark.virtual_time
async def test_a_rewritten_segment_is_discarded_if_the_log_is_truncated_while_it_waits() -> None:
    disk, steps = SimDisk(random.Random(0)), list[str]()
    log = new_log(disk)
    for number in range(4):
        log.append_as_leader(batch(b"%d" % number, key=b"k"), 0, NOW_MS)
    # This writes the checkpoint, so the compaction waits only for the swap.
    await log.maintenance.raise_superseding_end(4, 0)
    async with asyncio.TaskGroup() as tasks, log.maintenance.lock:
        compaction = tasks.create_task(log.compact(high_watermark=4, now_ms=NOW_MS))
        await asyncio.sleep(1)
        log.truncate_to(1)
        disk.on_step = steps.append
    assert compaction.result().segments == 0
    assert {step.split()[0] for step in steps} == {"remove"}, "no side file is written for it"
    await flush(log)
    disk.crash()
    assert values_of(PartitionLog.open(disk, "t-0", CONFIG, clean=False, now_ms=NOW_MS)) == [b"0"]


def test_a_run_keeps_to_its_limits() -> None:
    disk = SimDisk(random.Random(1))
    log = PartitionLog.create(disk, "t-0", CONFIG, now_ms=NOW_MS)
    for number in range(20):
        log.append_as_leader(batch(b"v", key=b"%d" % number), 0, NOW_MS)
    run(flush(log))
    dirty_bytes = log.dirty_bytes
    assert dirty_bytes == log.size_bytes - log.state.segments[-1].size
    limits = CompactionLimits(keys_max=7, is_urgent=lambda: True)
    with patch.object(disk, "in_background", wraps=disk.in_background) as in_background:
        run(log.compact(high_watermark=20, now_ms=NOW_MS, limits=limits))
    assert {call.args[2] for call in in_background.call_args_list} == {limits.is_urgent}
    assert log.compacted_offset == 7
    assert 0 < log.dirty_bytes < dirty_bytes
