"""Appends, reads and lookups of a partition's log. test_partition_log_model tests random sequences of them."""

import errno
import random
from collections.abc import Iterator

import msgspec
import pytest

from ottla.records.batch import HEADER_BYTES, iter_headers, parse_header
from ottla.records.compression import Compression
from ottla.records.errors import CorruptBatchError, InvalidRecordError
from ottla.records.record import BatchBuilder, decode_batch
from ottla.simulator.disk import SimDisk
from ottla.storage import log_checkpoint
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.errors import (
    BatchTooLargeError,
    DiskFullError,
    InvalidTimestampError,
    LogDamagedError,
    OffsetOutOfRangeError,
)
from ottla.storage.leader_epochs import EpochEnd
from ottla.storage.log_config import MAX_MESSAGE_BYTES, LogConfig
from ottla.storage.partition_log import PartitionLog
from ottla.storage.producers.errors import OutOfOrderSequenceError
from tests.storage.batches import NOW_MS, batch, batches_of, flush, run, values_of
from tests.storage.poison import UNDECODABLE, edited


@pytest.fixture
def disk() -> SimDisk:
    return SimDisk(random.Random(1))


@pytest.fixture
def log(disk: SimDisk) -> PartitionLog:
    return PartitionLog.create(disk, "t-0", LogConfig(segment_bytes=500, index_interval_bytes=100))


def fill(log: PartitionLog, count: int, *, epoch: int = 0, step_ms: int = 10) -> None:
    """Append `count` batches of two records, with timestamps `step_ms` apart."""
    for number in range(count):
        data = batch(b"a", b"b", timestamp_ms=NOW_MS + number * step_ms)
        log.append_as_leader(data, epoch, NOW_MS + number * step_ms)


def test_offsets_are_assigned_once_and_in_order(log: PartitionLog) -> None:
    first = log.append_as_leader(batch(b"a", b"b") + batch(b"c"), 4, NOW_MS)
    second = log.append_as_leader(batch(b"d"), 4, NOW_MS)
    assert (first.base_offset, first.end_offset) == (0, 3)
    assert (second.base_offset, second.end_offset) == (3, 4)
    assert values_of(log) == [b"a", b"b", b"c", b"d"]
    assert {h.partition_leader_epoch for _, h in iter_headers(log.read(0, 9999, end_offset=4, reads=BLOCKING))} == {4}


def test_a_read_ends_before_a_batch_that_exceeds_the_end_offset(log: PartitionLog) -> None:
    log.append_as_leader(batch(b"a", b"b") + batch(b"c", b"d"), 0, NOW_MS)
    data = log.read(0, 10_000, end_offset=3, reads=BLOCKING)
    assert [h.base_offset for _, h in iter_headers(data)] == [0]
    assert len(log.read(0, 10_000, end_offset=1, reads=BLOCKING)) == 0
    assert len(log.read(2, 10_000, end_offset=2, reads=BLOCKING)) == 0


def test_a_read_begins_with_the_batch_that_contains_the_offset(log: PartitionLog) -> None:
    fill(log, 20)
    for offset in range(40):
        header = parse_header(log.read(offset, 1, end_offset=40, reads=BLOCKING))
        assert header.base_offset == offset // 2 * 2


def test_the_first_batch_may_exceed_max_bytes_unless_that_is_disabled(log: PartitionLog) -> None:
    log.append_as_leader(batch(b"x" * 300), 0, NOW_MS)
    assert len(log.read(0, 1, end_offset=1, reads=BLOCKING)) > 300
    assert len(log.read(0, 1, end_offset=1, min_one_batch=False, reads=BLOCKING)) == 0
    assert len(log.read(0, 10_000, end_offset=1, min_one_batch=False, reads=BLOCKING)) > 300


def test_offsets_outside_the_log_are_rejected(log: PartitionLog) -> None:
    fill(log, 2)
    log.state.advance_local_start(1)
    for offset in (-1, 0, 5):
        with pytest.raises(OffsetOutOfRangeError, match=f"offset {offset} is outside 1 to 4"):
            log.read(offset, 100, end_offset=4, reads=BLOCKING)
    with pytest.raises(OffsetOutOfRangeError):
        log.state.advance_local_start(5)


def damaged(data: bytes) -> bytes:
    """Return the data with its last byte changed."""
    return data[:-1] + bytes([data[-1] ^ 1])


def wrong_batches() -> Iterator[tuple[type[Exception], bytes]]:
    """Yield batches that a leader rejects, with the errors."""
    yield CorruptBatchError, damaged(batch(b"v"))
    yield CorruptBatchError, batch(b"v")[:-1]
    yield CorruptBatchError, batch(b"v") + b"x"
    yield InvalidRecordError, b""
    yield BatchTooLargeError, batch(b"v" * 2000)
    yield InvalidTimestampError, batch(b"v", timestamp_ms=NOW_MS + 3_600_001)
    yield (
        OutOfOrderSequenceError,
        batch(b"v", producer_id=1, base_sequence=0) + batch(b"v", producer_id=1, base_sequence=5),
    )


@pytest.mark.parametrize(("error", "data"), list(wrong_batches()))
def test_a_request_with_an_invalid_batch_is_rejected_as_a_whole(error: type[Exception], data: bytes) -> None:
    """S3: neither the damaged batch nor the valid ones next to it are appended."""
    disk = SimDisk(random.Random(0))
    log = PartitionLog.create(disk, "t-0", LogConfig(max_message_bytes=1000))
    for buffer in (data, batch(b"good") + data if data else data):
        with pytest.raises(error):
            log.append_as_leader(buffer, 0, NOW_MS)
    assert (log.log_end_offset, log.size_bytes, len(log.state.producers)) == (0, 0, 0)


def test_the_error_for_a_long_batch_recommends_only_a_limit_that_is_possible() -> None:
    log = PartitionLog.create(SimDisk(random.Random(0)), "t-0", LogConfig(max_message_bytes=1000))
    for size, remedy in ((2000, "or raise it"), (MAX_MESSAGE_BYTES, "no topic accepts more than 16777216 bytes")):
        with pytest.raises(BatchTooLargeError, match=remedy):
            log.append_as_leader(batch(bytes(size)), 0, NOW_MS)


def test_a_follower_rejects_damaged_batches_and_decreasing_offsets(log: PartitionLog) -> None:
    """S3: damage is not replicated."""
    good = batch(b"a", b"b", base_offset=0, leader_epoch=1)
    with pytest.raises(CorruptBatchError):
        log.append_as_follower(damaged(good))
    log.append_as_follower(good)
    with pytest.raises(InvalidRecordError, match="offset 1"):
        log.append_as_follower(batch(b"c", base_offset=1, leader_epoch=1))
    with pytest.raises(InvalidRecordError, match="epoch 0"):
        log.append_as_follower(batch(b"c", base_offset=2, leader_epoch=0))
    assert log.log_end_offset == 2


def test_a_follower_has_the_same_bytes_as_its_leader(disk: SimDisk, log: PartitionLog) -> None:
    fill(log, 10, epoch=1)
    fill(log, 10, epoch=3)
    follower = PartitionLog.create(disk, "t-1", LogConfig(segment_bytes=300))
    while follower.log_end_offset < log.log_end_offset:
        data = log.read(follower.log_end_offset, 250, end_offset=log.log_end_offset, reads=BLOCKING)
        follower.append_as_follower(data)
    assert batches_of(follower) == batches_of(log)
    assert follower.state.epochs.entries() == log.state.epochs.entries() == [(1, 0), (3, 20)]


def test_a_follower_of_a_compacted_log_keeps_the_gaps(disk: SimDisk, log: PartitionLog) -> None:
    log.append_as_follower(batch(b"a", base_offset=3, leader_epoch=0))
    log.append_as_follower(batch(b"b", base_offset=10, leader_epoch=0))
    assert [base for base, _, _ in batches_of(log)] == [3, 10]
    assert parse_header(log.read(5, 1, end_offset=11, reads=BLOCKING)).base_offset == 10
    run(flush(log))
    disk.crash()
    again = PartitionLog.open(disk, "t-0", log.config, clean=False, now_ms=NOW_MS)
    assert [base for base, _, _ in batches_of(again)] == [3, 10]


def test_an_epoch_without_records_is_replaced_by_an_older_one(log: PartitionLog) -> None:
    """A leader of epoch 5 that has appended nothing follows a leader that does not know epoch 5."""
    fill(log, 1, epoch=3)
    log.assign_leader_epoch(5)
    assert log.end_offset_for_epoch(3) == EpochEnd(3, 2)
    log.truncate_to(2)
    log.append_as_follower(batch(b"late", base_offset=2, leader_epoch=4))
    assert log.state.epochs.entries() == [(3, 0), (4, 2)]
    assert len(values_of(log)) == 3


def test_a_metadata_log_may_start_at_any_offset_and_has_terms_as_epochs(disk: SimDisk) -> None:
    log = PartitionLog.create(disk, "metadata", LogConfig(), start_offset=1001)
    log.append_as_follower(batch(b"entry", base_offset=1001, leader_epoch=7))
    assert (log.local_start_offset, log.log_end_offset, log.state.epochs.epoch_at(1001)) == (1001, 1002, 7)
    log.state.truncate_fully_and_start_at(5000)
    assert (log.local_start_offset, log.log_end_offset, log.state.epochs.latest_epoch) == (5000, 5000, -1)
    run(flush(log))
    disk.crash()
    again = PartitionLog.open(disk, "metadata", LogConfig(), clean=False, now_ms=NOW_MS)
    assert (again.local_start_offset, again.log_end_offset, again.state.epochs.latest_epoch) == (5000, 5000, -1)


def test_lookups_by_time_find_the_first_record(log: PartitionLog) -> None:
    fill(log, 30, epoch=2)
    for number in range(30):
        for delta in (0, 1):
            found = run(log.offset_for_timestamp(NOW_MS + number * 10 + delta, end_offset=60))
            assert found == (number * 2 + delta, NOW_MS + number * 10 + delta, 2)
    assert run(log.offset_for_timestamp(NOW_MS + 10_000, end_offset=60)) is None
    assert run(log.offset_for_timestamp(NOW_MS + 290, end_offset=58)) is None
    log.state.advance_local_start(11)
    assert run(log.offset_for_timestamp(0, end_offset=60)) == (11, NOW_MS + 51, 2)


def test_lookups_by_time_work_with_timestamps_out_of_order(log: PartitionLog) -> None:
    stamps = [random.Random(3).randrange(1000) for _ in range(60)]
    for stamp in stamps:
        log.append_as_leader(batch(b"v", timestamp_ms=stamp), 0, NOW_MS)
    for asked in range(0, 1001, 7):
        for end in (60, 31, 1):
            expected = next((o for o, s in enumerate(stamps[:end]) if s >= asked), None)
            found = run(log.offset_for_timestamp(asked, end_offset=end))
            assert (found.offset if found else None) == expected
    for end in range(1, 61):
        best = run(log.max_timestamp(end_offset=end))
        assert best[:2] == (stamps.index(max(stamps[:end])), max(stamps[:end]))
    assert run(log.max_timestamp(end_offset=0)) is None


def test_log_append_time_sets_the_timestamp_and_returns_it(disk: SimDisk) -> None:
    config = LogConfig(message_timestamp_type="LogAppendTime")
    log = PartitionLog.create(disk, "t-0", config)
    info = log.append_as_leader(batch(b"v", timestamp_ms=5), 0, NOW_MS)
    assert info.append_time_ms == NOW_MS
    (record,) = decode_batch(log.read(0, 1000, end_offset=1, reads=BLOCKING))
    assert record.timestamp_ms == NOW_MS


@pytest.mark.parametrize("kind", list(Compression))
def test_a_compacted_log_accepts_only_records_with_a_key(disk: SimDisk, kind: Compression) -> None:
    log = PartitionLog.create(disk, "t-0", LogConfig(cleanup_policy="compact"))
    log.append_as_leader(batch(b"v", key=b"k", compression=kind), 0, NOW_MS)
    builder = BatchBuilder()
    for key in (b"k", None, b"k", None):
        builder.append(NOW_MS, key, b"v")
    with pytest.raises(InvalidRecordError, match="2 of 4 have none") as refused:
        log.append_as_leader(builder.build(compression=kind), 0, NOW_MS)
    assert refused.value.records == (1, 3)
    assert log.log_end_offset == 1


def test_a_retry_of_several_batches_is_recognized_as_a_whole(log: PartitionLog) -> None:
    data = batch(b"a", producer_id=1, base_sequence=0) + batch(b"b", b"c", producer_id=1, base_sequence=1)
    first = log.append_as_leader(data, 0, NOW_MS)
    again = log.append_as_leader(data, 0, NOW_MS)
    assert again.duplicate
    assert again[:2] == first[:2] == (0, 3)
    mixed = batch(b"b", b"c", producer_id=1, base_sequence=1) + batch(b"d", producer_id=1, base_sequence=3)
    with pytest.raises(InvalidRecordError, match="1 of 2"):
        log.append_as_leader(mixed, 0, NOW_MS)


def test_segments_roll_by_size_and_by_age(disk: SimDisk) -> None:
    log = PartitionLog.create(disk, "t-0", LogConfig(segment_bytes=200, segment_ms=1000))
    fill(log, 3, step_ms=0)
    assert len(log.state.segments) == 2
    log.append_as_leader(batch(b"late"), 0, NOW_MS + 1000)
    assert len(log.state.segments) == 3
    log.maintenance.roll_if_due(NOW_MS + 1500)
    assert len(log.state.segments) == 3
    log.maintenance.roll_if_due(NOW_MS + 2000)
    assert len(log.state.segments) == 4


def test_a_log_without_appends_frees_the_space_of_deleted_records(disk: SimDisk) -> None:
    """Only closed segments are deleted, and usually an append closes the active one. On a full disk there are no
    appends, so the space would never be freed.
    """
    log = PartitionLog.create(disk, "t-0", LogConfig())
    fill(log, 3, step_ms=0)
    log.maintenance.roll_if_due(NOW_MS)
    assert len(log.state.segments) == 1
    log.state.advance_local_start(log.log_end_offset)
    log.maintenance.roll_if_due(NOW_MS)
    assert log.maintenance.expired_segments(NOW_MS, log.log_end_offset) == log.state.segments[:1]


def test_unloaded_indexes_are_loaded_again_when_needed(log: PartitionLog) -> None:
    fill(log, 40)
    run(log.maintenance.checkpoint())
    run(log.maintenance.checkpoint())
    assert any(segment._index is None for segment in log.state.segments)
    assert len(values_of(log)) == 80
    assert run(log.offset_for_timestamp(NOW_MS + 100, end_offset=80)) is not None


def test_flush_policy_os_acknowledges_at_once_but_tracks_syncs(disk: SimDisk) -> None:
    log = PartitionLog.create(disk, "t-0", LogConfig(flush="os"))
    fill(log, 2)
    assert (log.flushed_offset, log.state.flush_state.synced_offset, log.needs_flush) == (4, 0, False)
    run(log.maintenance.checkpoint())
    assert log.state.flush_state.synced_offset == 4


def test_after_a_crash_unsynced_records_do_not_count_as_flushed(disk: SimDisk) -> None:
    """Bytes that a killed process has left in the page cache are readable but not durable."""
    log = PartitionLog.create(disk, "t-0", LogConfig())
    fill(log, 2)
    disk.kill()
    again = PartitionLog.open(disk, "t-0", LogConfig(), clean=False, now_ms=NOW_MS)
    assert (again.log_end_offset, again.flushed_offset, again.needs_flush) == (4, 0, True)


def test_the_error_for_an_invalid_setting_names_it() -> None:
    with pytest.raises(ValueError, match="segment_bytes is 1"):
        LogConfig(segment_bytes=1)
    with pytest.raises(ValueError, match="min_cleanable_dirty_ratio"):
        LogConfig(min_cleanable_dirty_ratio=2)
    assert LogConfig().max_message_bytes > HEADER_BYTES


def test_the_limit_for_old_timestamps_applies_to_every_record(log: PartitionLog) -> None:
    log.reconfigure(LogConfig(message_timestamp_before_max_ms=1000))
    log.append_as_leader(batch(b"a", b"b", timestamp_ms=NOW_MS - 1000), 0, NOW_MS)
    newest_first = BatchBuilder()
    newest_first.append(NOW_MS, None, b"new")
    newest_first.append(NOW_MS - 1001, None, b"old")
    with pytest.raises(InvalidTimestampError, match=r"1001 ms in the past.*before\.max\.ms=1000"):
        log.append_as_leader(newest_first.build(compression=Compression.LZ4), 0, NOW_MS)
    log.reconfigure(LogConfig(message_timestamp_before_max_ms=1000, message_timestamp_type="LogAppendTime"))
    log.append_as_leader(batch(b"c", timestamp_ms=0), 0, NOW_MS)


def test_a_full_index_starts_a_new_segment(disk: SimDisk) -> None:
    config = LogConfig(index_interval_bytes=0, segment_index_bytes=32)
    log = PartitionLog.create(disk, "t-0", config)
    fill(log, 20)
    assert [len(segment.index) for segment in log.state.segments] == [4, 4, 4, 4]
    assert len(values_of(log)) == 40


def test_a_log_that_starts_within_a_batch_is_the_same_after_a_crash() -> None:
    """This is a new replica of a log whose first records were deleted, after its first checkpoint."""
    leader = PartitionLog.create(SimDisk(random.Random(1)), "t-0", LogConfig())
    for sequence in (0, 3):
        data = batch(b"a", b"b", b"c", producer_id=sequence, base_sequence=0)
        leader.append_as_leader(data, 0, NOW_MS)
    leader.state.advance_local_start(4)
    disk = SimDisk(random.Random(1))
    log = PartitionLog.create(disk, "t-0", LogConfig())
    log.state.truncate_fully_and_start_at(4, leader.state.producers.before(4))
    log.append_as_follower(leader.read(4, 1, end_offset=6, reads=BLOCKING))
    assert log.maintenance.checkpoint_is_due(NOW_MS)
    run(log.maintenance.checkpoint())
    assert not log.maintenance.checkpoint_is_due(NOW_MS)
    disk.crash()
    again = PartitionLog.open(disk, "t-0", LogConfig(), clean=False, now_ms=NOW_MS)
    assert (again.local_start_offset, again.log_end_offset) == (4, 6)
    assert again.state.producers.view() == leader.state.producers.view()
    assert values_of(again) == [b"b", b"c"]


def test_a_failed_start_within_a_batch_leaves_an_empty_log() -> None:
    disk = SimDisk(random.Random(1))
    log = PartitionLog.create(disk, "t-0", LogConfig())
    log.state.truncate_fully_and_start_at(4)
    disk.capacity = disk.used_bytes()
    data = batch(b"a", b"b", b"c", base_offset=3, leader_epoch=0)
    with pytest.raises(CorruptBatchError):
        log.append_as_follower(damaged(data))
    assert (log.local_start_offset, log.log_end_offset) == (4, 4)
    with pytest.raises(DiskFullError):
        log.append_as_follower(data)
    assert (log.local_start_offset, log.log_end_offset) == (3, 3)
    disk.capacity = None
    log.state.truncate_fully_and_start_at(4)
    log.append_as_follower(data)
    assert (log.local_start_offset, log.log_end_offset) == (4, 6)


@pytest.mark.parametrize("shape", UNDECODABLE)
def test_lookups_by_time_skip_unreadable_batches(log: PartitionLog, shape: str) -> None:
    wrong = edited(UNDECODABLE[shape], 35, ">q", NOW_MS + 1000)
    for data in (batch(b"a"), wrong, batch(b"b", timestamp_ms=NOW_MS + 500), wrong, wrong):
        log.append_as_leader(data, 0, NOW_MS)
    end = log.log_end_offset
    readable = [header.base_offset for _, header in iter_headers(log.read(0, 9999, end_offset=end, reads=BLOCKING))]
    found = run(log.offset_for_timestamp(NOW_MS + 100, end_offset=end))
    assert (found.offset, found.timestamp_ms) == (readable[2], NOW_MS + 500)
    newest = run(log.max_timestamp(end_offset=end))
    assert newest == found


def test_a_checkpoint_with_a_start_beyond_the_end_is_damage(disk: SimDisk, log: PartitionLog) -> None:
    fill(log, 1)
    run(log.close())
    saved = log_checkpoint.load(disk, "t-0")
    assert saved is not None
    run(log_checkpoint.save(disk, "t-0", msgspec.structs.replace(saved, local_start_offset=3)))
    with pytest.raises(LogDamagedError, match="before its start 3"):
        PartitionLog.open(disk, "t-0", log.config, clean=True, now_ms=NOW_MS)


@pytest.mark.parametrize(("offset", "end"), [(3, 3), (5, 4)], ids=["below the start", "in the batch with the start"])
def test_a_truncation_at_the_log_start_leaves_an_empty_log(disk: SimDisk, offset: int, end: int) -> None:
    """The removed batch is forgotten: otherwise its retry would be acknowledged as a duplicate, and be lost."""
    log = PartitionLog.create(disk, "t-0", LogConfig())
    first, second = (batch(b"a", b"b", b"c", producer_id=1, base_sequence=sequence) for sequence in (0, 3))
    log.append_as_leader(first + second, 0, NOW_MS)
    log.state.advance_local_start(4)
    run(log.maintenance.checkpoint())
    log.truncate_to(offset)
    run(flush(log))
    disk.crash()
    again = PartitionLog.open(disk, "t-0", log.config, clean=False, now_ms=NOW_MS)
    for opened in (log, again):
        assert (opened.local_start_offset, opened.log_end_offset, opened.size_bytes) == (end, end, 0)
    assert [log.duplicate_of(parse_header(data)) is not None for data in (first, second)] == [True, False]


@pytest.mark.parametrize("only_plans", [False, True])
def test_a_truncation_that_cannot_read_changes_nothing(disk: SimDisk, log: PartitionLog, only_plans: bool) -> None:
    fill(log, 3)
    before, disk.fail_reads = disk.files(), errno.EIO
    with pytest.raises(LogDamagedError):
        run(log.plan_truncation(2)) if only_plans else log.truncate_to(2)
    assert (log.log_end_offset, disk.files()) == (6, before)
    assert log.damage.needs_repair


def test_the_truncation_point_at_the_end_of_a_segment_keeps_all_of_it(log: PartitionLog) -> None:
    fill(log, 3)
    (segment,) = log.state.segments
    assert segment.truncation_point(6) == (6, segment.size)
