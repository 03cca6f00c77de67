"""A damaged log never returns a wrong batch, keeps its intact ones, and equals another replica after its repair."""

import contextlib
import errno
import random
from collections.abc import AsyncIterator, Callable

import pytest
from msgspec.structs import replace

from ottla.errors import OttlaError
from ottla.records.batch import HEADER_BYTES, iter_headers
from ottla.records.transactions import Marker, ProducerIdAndEpoch
from ottla.simulator.disk import SimDisk, SimFile
from ottla.simulator.loop import simulate
from ottla.storage.disk_reads import BLOCKING
from ottla.storage.errors import DiskFullError, LogDamagedError, UnusableCopyError
from ottla.storage.indexes import index_files
from ottla.storage.indexes.offset_index import OffsetIndex
from ottla.storage.log_append import MarkerAppend, TransactionalAppend
from ottla.storage.log_config import LogConfig
from ottla.storage.log_repair import CopiedBatches
from ottla.storage.partition_log import PartitionLog
from tests.storage.batches import NOW_MS, batch, batches_of, flush, values_of
from tests.support.log_repair import (
    COMPACTED,
    CONFIG,
    SIZE,
    assert_equal,
    compacted_log,
    copies_from,
    disk_of,
    plain_log,
    repair,
    restart,
    scrub,
    unreadable_offsets,
)
from tests.support.seeds import seeds
from tests.support.transactional_logs import batch_of, read_committed

pytestmark = pytest.mark.virtual_time


async def transactional_log(seed: int) -> PartitionLog:
    rng, log = random.Random(seed), PartitionLog.create(SimDisk(random.Random(seed)), "t-0", CONFIG, now_ms=NOW_MS)
    for number in range(40):
        producer, epoch = ProducerIdAndEpoch(rng.randrange(3), 0), 1 + number // 9
        if rng.random() < 0.3:
            log.append_as_leader(MarkerAppend(Marker(producer, rng.random() < 0.5, 0), None), epoch, NOW_MS)
        else:
            log.append_as_leader(TransactionalAppend(batch_of(log, producer.producer_id), producer), epoch, NOW_MS)
        if rng.random() < 0.05:
            await log.maintenance.checkpoint()
    await flush(log)
    return log


@pytest.mark.parametrize("is_compacted", [False, True])
@pytest.mark.parametrize("restarts", [False, True])
async def test_every_bit_outside_the_crc_is_checked(is_compacted: bool, restarts: bool) -> None:
    intact = await (compacted_log() if is_compacted else plain_log())
    ((position, header),) = list(iter_headers(intact.read(0, 1000, end_offset=99, reads=BLOCKING)))[1:2]
    for bit in (*range(40, 64), *range(80, 96), *range(112, 130), 8 * HEADER_BYTES):
        log = await (compacted_log() if is_compacted else plain_log())
        disk_of(log).flip_bit(log.state.segments[0].path, position + bit // 8, bit % 8)
        log = restart(log) if restarts else log
        assert header.base_offset in unreadable_offsets(log, intact), bit
        assert log.is_damaged
        (damaged,) = await scrub(log)
        assert [base for base, _, _ in batches_of(intact) if base in damaged] == [header.base_offset], bit
        assert unreadable_offsets(log, intact) == list(damaged)
        await repair(log, copies_from(intact))
        assert_equal(log, intact)


def test_a_segment_without_entries_for_its_gaps_gets_checks_of_order_and_then_a_complete_index() -> None:
    async def with_old_index() -> PartitionLog:
        log = await compacted_log()
        saved = index_files.load(log.disk, log.state.segments[0].stem, 0)
        await index_files.save(log.disk, log.state.segments[0].stem, saved._replace(offsets=OffsetIndex(0)))
        return restart(log)

    async def run() -> None:
        intact, log = await compacted_log(), await with_old_index()
        assert unreadable_offsets(log, intact) == []
        await log.maintenance.checkpoint()
        saved = index_files.load(log.disk, log.state.segments[0].stem, 0)
        assert saved.offsets.knows_gaps

        log = await with_old_index()
        second = list(iter_headers(intact.read(0, 1000, end_offset=99, reads=BLOCKING)))[1][0]
        # Offset 5 becomes 13, which only the next batch contradicts.
        disk_of(log).flip_bit(log.state.segments[0].path, second + 7, 3)
        assert 5 in unreadable_offsets(log, intact)
        await repair(log, copies_from(intact))
        assert_equal(log, intact)

    simulate(run())


async def test_the_last_batch_of_a_compacted_log_cannot_move_its_end() -> None:
    log = PartitionLog.create(SimDisk(random.Random(0)), "t-0", COMPACTED, now_ms=NOW_MS)
    for _ in range(2):
        log.append_as_leader(batch(b"00", key=b"k"), 1, NOW_MS)
    await flush(log)
    disk_of(log).flip_bit(log.state.segments[0].path, log.state.segments[0].size // 2 + 7, 4)
    log = restart(log)
    assert (log.log_end_offset, log.lost_end) == (1, True)


@pytest.mark.parametrize("seed", seeds(130))
async def test_producers_transactions_and_epochs_are_right_after_a_repair(seed: int) -> None:
    rng, intact, log = random.Random(seed), await transactional_log(seed), await transactional_log(seed)
    disk, segment = disk_of(log), rng.choice(log.state.segments[:-1])
    data, at = disk.files()[segment.path], rng.randrange(segment.size)
    match rng.choice(["flip", "garbage", "shrink", "remove"]):
        case "flip":
            disk.flip_bit(segment.path, at, rng.randrange(8))
        case "garbage":
            disk.overwrite(segment.path, (data[:at] + rng.randbytes(150) + data[at + 150 :])[: len(data)])
        case "shrink":
            disk.overwrite(segment.path, data[:at])
        case _:
            await disk.remove(segment.path)
    for path in list(disk.files()):
        if not path.endswith(".log") and rng.random() < 0.1:
            disk.flip_bit(path, 16)
    for _ in range(rng.randrange(3)):
        log = restart(log)
        unreadable_offsets(log, intact)
        with contextlib.suppress(LogDamagedError):
            assert read_committed(log).keys() <= read_committed(intact).keys()
        await log.maintenance.checkpoint()
    await repair(log, copies_from(intact))
    assert_equal(log, intact)
    log = restart(log)
    assert_equal(log, intact)
    for replica in (log, intact):
        replica.truncate_to(5 + seed % 30)
    assert_equal(log, intact)


@pytest.mark.parametrize("loses_checkpoint", [False, True])
@pytest.mark.parametrize(("offset", "epoch"), [(2, 3), (12, 1), (18, 2), (19, 2), (27, 3)])
async def test_a_batch_with_another_leader_epoch_is_repaired(offset: int, epoch: int, loses_checkpoint: bool) -> None:
    intact, log = await transactional_log(1), await transactional_log(1)
    await log.maintenance.checkpoint()
    path = next(segment.path for segment in log.state.segments if offset < segment.end_offset)
    position = next(at for at, header in iter_headers(disk_of(log).files()[path]) if header.base_offset == offset)
    disk_of(log).patch(path, position + 12, epoch.to_bytes(4))
    if loses_checkpoint:
        disk_of(log).flip_bit("t-0/log.checkpoint", 16)
    log = restart(log)
    assert offset in unreadable_offsets(log, intact)
    await repair(log, copies_from(intact))
    assert_equal(log, intact)


@pytest.mark.parametrize("restarts", [1, 2])
@pytest.mark.parametrize(("offset", "epoch"), [(4, 3), (4, 1 << 29), (5, 0), (9, 4), (10, 1)])
async def test_the_order_of_epochs_is_checked_across_segments(offset: int, epoch: int, restarts: int) -> None:
    intact, log = await plain_log(checkpoint=False), await plain_log(checkpoint=False)
    disk_of(log).patch(log.state.segments[offset // 5].path, offset % 5 * SIZE + 12, epoch.to_bytes(4))
    for _ in range(restarts):
        log = restart(log)
        assert offset in unreadable_offsets(log, intact)
        await log.maintenance.checkpoint()
    await repair(log, copies_from(intact))
    assert_equal(log, intact)


async def test_a_start_that_could_not_replay_all_batches_decides_nothing_about_producers() -> None:
    intact, log = await plain_log(checkpoint=False), await plain_log(checkpoint=False)
    disk_of(log).flip_bit(log.state.segments[1].path, SIZE + 65)
    log = restart(log)
    await log.maintenance.checkpoint()
    log = restart(log)
    assert log.last_stable_offset(14) == 6
    with pytest.raises(LogDamagedError, match="producers and leader epochs are not known"):
        log.append_as_leader(batch(b"p", producer_id=1, base_sequence=0), 3, NOW_MS)
    await repair(log, copies_from(intact))
    assert log.last_stable_offset(14) == 14
    assert_equal(log, intact)


@pytest.mark.parametrize("accepts", [False, True])
def test_a_crash_at_any_step_of_a_repair_loses_nothing(accepts: bool) -> None:
    def crash_at(disk: SimDisk, steps: list[str], number: int) -> Callable[[str], None]:
        def on_step(step: str) -> None:
            steps.append(step)
            if len(steps) == number:
                disk.crash()

        return on_step

    async def run() -> None:
        intact, lost = await plain_log(), range(11, 12) if accepts else range(0)
        for number in range(1, 100):
            log, steps = await plain_log(), list[str]()
            disk = disk_of(log)
            disk.flip_bit(log.state.segments[-1].path, SIZE + 30)
            damaged_bytes = disk.files()[log.state.segments[-1].path][SIZE : 2 * SIZE]
            disk.on_step = crash_at(disk, steps, number)
            with contextlib.suppress(OttlaError):
                await repair(log, copies_from(intact, lost), lost)
            disk.on_step = None
            log = restart(log)
            assert (await scrub(log), log.log_end_offset) in (([], 14), ([range(11, 12)], 14)), steps
            await repair(log, copies_from(intact, lost), lost)
            assert values_of(log) == [b"%02d" % offset for offset in range(14) if offset not in lost], steps
            assert not accepts or damaged_bytes in disk.files().values(), steps
            if len(steps) < number:
                assert number > 10
                return
        pytest.fail("the repair has more steps than were tried")

    simulate(run())


@pytest.mark.parametrize("is_compacted", [False, True])
async def test_offsets_without_a_copy_stay_damaged_until_their_loss_is_accepted(is_compacted: bool) -> None:
    intact, log = [await (compacted_log() if is_compacted else plain_log()) for _ in range(2)]
    first = batches_of(intact)[1][0]
    await log.disk.remove(log.state.segments[0].path)
    log = restart(log)
    await repair(log, copies_from(intact, missing=range(first, first + 1)))
    log = restart(log)
    (lost,) = log.damage.ranges()
    assert [base for base, _, _ in batches_of(intact) if base in lost] == [first]
    assert unreadable_offsets(log, intact) == list(lost)
    await repair(log, copies_from(intact, missing=lost), accepted=lost)
    for opened in (log, restart(log)):
        assert not opened.is_damaged
    assert values_of(opened) == [value for value in values_of(intact) if value != b"%02d" % first]
    assert (opened.state.purged_offset >= lost.stop) == is_compacted


async def test_a_lost_end_is_known_until_the_log_has_reached_it_again() -> None:
    intact, log = await plain_log(), await plain_log()
    disk, path = disk_of(log), log.state.segments[-1].path
    disk.flip_bit(path, 3 * SIZE + 65)
    damaged_bytes = disk.files()[path][3 * SIZE :]
    for _ in range(2):
        log = restart(log)
        assert (log.log_end_offset, log.lost_end, log.is_damaged) == (13, True, False)
        await log.maintenance.checkpoint()
    log.append_as_follower(batches_of(intact)[13][2])
    await flush(log)
    assert not log.lost_end
    await log.maintenance.checkpoint()
    log = restart(log)
    assert not log.lost_end
    assert_equal(log, intact)
    assert [data for name, data in disk.files().items() if name.endswith(".damaged")] == [damaged_bytes]


async def test_the_active_segment_may_shrink_while_records_arrive() -> None:
    intact, log = await plain_log(15), await plain_log()
    disk, path = disk_of(log), log.state.segments[-1].path
    disk.overwrite(path, disk.files()[path][: 2 * SIZE + 64])
    log.append_as_follower(batches_of(intact)[14][2])
    assert await scrub(log) == [range(12, 14)]
    await repair(log, copies_from(intact))
    assert_equal(log, intact)


async def test_only_the_batch_with_an_unreadable_sector_is_damaged(monkeypatch: pytest.MonkeyPatch) -> None:
    intact, log = await plain_log(), await plain_log()
    read, path = SimFile.read, log.state.segments[1].path

    def failing(file: SimFile, position: int, length: int) -> memoryview:
        if file.node is bad_file and position <= SIZE + 65 < position + length:
            raise OSError(errno.EIO, "Input/output error")
        return read(file, position, length)

    bad_file = disk_of(log).open(path).node
    monkeypatch.setattr(SimFile, "read", failing)
    assert 6 in unreadable_offsets(log, intact)
    assert await scrub(log) == [range(6, 7)]
    assert unreadable_offsets(log, intact) == [6]
    await repair(log, copies_from(intact))
    assert_equal(log, intact)


async def test_read_errors_that_end_leave_no_damage() -> None:
    intact, log = await plain_log(), await plain_log()
    disk_of(log).fail_reads = errno.EIO
    assert await scrub(log) == [range(5), range(5, 10), range(10, 14)]
    with pytest.raises(LogDamagedError, match="check this node's disk"):
        await repair(log, copies_from(intact))
    disk_of(log).fail_reads = 0
    await log.repair.check_segments(0)
    assert_equal(log, intact)


async def test_a_batch_within_a_damaged_record_is_not_taken_for_one_of_the_log() -> None:
    log = PartitionLog.create(SimDisk(random.Random(0)), "t-0", LogConfig(), now_ms=NOW_MS)
    for data in (batch(b"a", batch(b"forged", base_offset=1, leader_epoch=1)), batch(b"b"), batch(b"c")):
        log.append_as_leader(data, 1, NOW_MS)
    disk_of(log).flip_bit(log.state.segments[0].path, 10)
    assert await scrub(log) == [range(2)]


def test_a_copy_that_does_not_fit_and_a_full_disk_change_nothing() -> None:
    async def too_long(offsets: range) -> AsyncIterator[CopiedBatches | range]:
        yield CopiedBatches(batch(b"a", b"b", base_offset=offsets.start, leader_epoch=1))

    async def run() -> None:
        log = await plain_log()
        disk_of(log).flip_bit(log.state.segments[0].path, SIZE + 65)
        await scrub(log)
        before = disk_of(log).files()
        with pytest.raises(UnusableCopyError):
            await log.repair.repair_segment(0, too_long, 0)
        with pytest.raises(DiskFullError):
            await log.repair.repair_segment(0, too_long, log.disk.free_bytes())
        assert disk_of(log).files() == before

    simulate(run())


def test_compaction_waits_for_a_repair_and_then_removes_what_it_brought_back() -> None:
    async def filled() -> PartitionLog:
        log = PartitionLog.create(SimDisk(random.Random(0)), "t-0", COMPACTED, now_ms=NOW_MS)
        for number in range(12):
            key = {1: b"deleted", 7: b"deleted"}.get(number, b"%d" % number)
            log.append_as_leader(batch(None if number == 7 else b"v", key=key), 1, NOW_MS)
        await log.maintenance.checkpoint()
        return log

    async def run() -> None:
        uncompacted, log = await filled(), await filled()
        await log.compact(high_watermark=12, now_ms=NOW_MS)
        second = list(iter_headers(log.read(0, 1000, end_offset=12, reads=BLOCKING)))[1][0]
        disk_of(log).flip_bit(log.state.segments[0].path, second + 7, 5)
        assert await scrub(log) == [range(1, 3)]
        later_ms = NOW_MS + 2 * log.config.delete_retention_ms
        for number in range(6):
            log.append_as_leader(batch(b"v", key=b"new %d" % number), 1, NOW_MS)
        await log.maintenance.checkpoint()
        assert not (await log.compact(high_watermark=18, now_ms=later_ms)).segments
        await repair(log, copies_from(uncompacted))
        log = restart(log)
        await log.maintenance.checkpoint()
        assert list(read_committed(log).values()).count(b"deleted") == 2
        await log.compact(high_watermark=18, now_ms=later_ms)
        assert b"deleted" not in read_committed(log).values()

    simulate(run())


async def test_compaction_and_lookups_by_time_do_not_use_a_wrong_offset() -> None:
    for uses_time in (False, True):
        log = await compacted_log()
        disk_of(log).flip_bit(log.state.segments[0].path, 7, 1)
        for _ in range(6):
            log.append_as_leader(batch(b"00", key=b"0"), 1, NOW_MS)
        await log.maintenance.checkpoint()
        lookup = log.offset_for_timestamp(NOW_MS, end_offset=28) if uses_time else None
        with pytest.raises(LogDamagedError):
            await (lookup or log.compact(high_watermark=28, now_ms=NOW_MS))
        assert log.is_damaged


async def test_damage_before_the_start_needs_no_copy() -> None:
    log = await plain_log()
    disk_of(log).flip_bit(log.state.segments[0].path, SIZE + 65)
    log.state.advance_local_start(3)
    await repair(log, copies_from(await plain_log(0)))
    assert not log.damage.needs_repair
    assert values_of(restart(log)) == [b"%02d" % offset for offset in range(3, 14)]


async def test_a_follower_truncates_within_damage_and_keeps_the_offsets_before() -> None:
    intact, log = await plain_log(), await plain_log()
    disk, path = disk_of(log), log.state.segments[1].path
    data = disk.files()[path]
    disk.overwrite(path, data[:SIZE] + bytes(3 * SIZE) + data[4 * SIZE :])
    assert await scrub(log) == [range(6, 9)]
    for replica in (log, intact):
        replica.truncate_to(8)
    await log.maintenance.checkpoint()
    log = restart(log)
    assert log.damage.ranges() == [range(6, 8)]
    await repair(log, copies_from(intact))
    assert_equal(log, intact)


async def test_a_start_finds_damage_in_a_trusted_segment_that_it_has_to_replay() -> None:
    """After a truncation below the checkpoint, the producer states are rebuilt from older segments."""
    intact, log = await plain_log(12), await plain_log()
    log.reconfigure(replace(CONFIG, resumes_at_checkpoint=False))
    await log.maintenance.checkpoint()
    log.truncate_to(12)
    await flush(log)
    disk_of(log).flip_bit(log.state.segments[0].path, SIZE + 65)
    with pytest.raises(LogDamagedError, match="offsets 1 to 1 are lost here; nothing was truncated"):
        PartitionLog.open(log.disk, "t-0", CONFIG, clean=False, now_ms=NOW_MS)
    log = restart(log)
    assert (log.damage.ranges(), log.log_end_offset) == ([range(1, 2)], 12)
    await repair(log, copies_from(intact))
    assert_equal(log, intact)


async def test_a_removed_segment_that_was_empty_at_the_checkpoint_is_a_lost_end() -> None:
    """The log still reaches the recovery point, so only the checkpoint's sequence shows the loss."""
    log = await plain_log()
    log.state.roll(NOW_MS)
    await log.maintenance.checkpoint()
    log.append_as_leader(batch(b"acknowledged"), 3, NOW_MS)
    await flush(log)
    await log.disk.remove(log.state.segments[-1].path)
    with pytest.raises(LogDamagedError, match="a later segment had been synced"):
        PartitionLog.open(log.disk, "t-0", CONFIG, clean=False, now_ms=NOW_MS)
    log = restart(log)
    assert (log.log_end_offset, log.lost_end) == (14, True)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("then", ["nothing", "a truncation", "a lost end"])
async def test_the_batches_between_two_damaged_ones_are_distrusted(then: str, restarts: bool) -> None:
    """A misdirected write has replaced offset 11 with a valid batch of another log."""
    intact, log = await plain_log(), await plain_log()
    disk, path = disk_of(log), log.state.segments[-1].path
    disk.patch(path, SIZE - 4, b"torn" + batch(b"xx", base_offset=11, leader_epoch=2))
    disk.flip_bit(path, (3 if then == "a lost end" else 2) * SIZE + 65)
    if then == "a lost end":
        log = restart(log)
    else:
        await scrub(log)
    if then == "a truncation":
        log.truncate_to(12)
    damaged = range(10, 12 if then == "a truncation" else 13)
    assert (log.damage.ranges(), unreadable_offsets(log, intact)) == ([damaged], list(damaged))
    for _ in range(2):
        await log.maintenance.checkpoint()
        log = restart(log) if restarts else log
        assert log.damage.ranges() == await scrub(log) == [damaged]
    assert (await log.repair.read_damaged(11)).distrusted_batches, "a second log could not confirm them"
    await log.repair.repair_segment(10, copies_from(intact), 0)
    assert batches_of(log) == batches_of(intact)[: log.log_end_offset]


async def test_copies_between_two_ranges_without_a_copy_are_trusted() -> None:
    async def copies(offsets: range) -> AsyncIterator[CopiedBatches | range]:
        assert offsets == range(5)
        for offset, _, data in batches_of(intact)[:5]:
            yield CopiedBatches(data) if offset == 2 else range(offset, offset + 1)

    intact, log = await plain_log(), await plain_log()
    for number in (0, 4):
        disk_of(log).flip_bit(log.state.segments[0].path, number * SIZE + 65)
    await repair(log, copies)
    assert await scrub(restart(log)) == [range(2), range(3, 5)]


@pytest.mark.parametrize("loses_checkpoint", [False, True])
async def test_a_repair_takes_over_the_purged_offset_of_its_copies(loses_checkpoint: bool) -> None:
    async def copies(offsets: range) -> AsyncIterator[CopiedBatches | range]:
        yield CopiedBatches(batches_of(intact)[offsets.start][2], 4, compacted_offset=10, superseding_offset=9)

    intact, log = await plain_log(), await plain_log()
    log.state.compacted_to(10)
    disk_of(log).flip_bit(log.state.segments[0].path, SIZE + 65)
    await repair(log, copies)
    assert (log.state.purged_offset, log.state.purges, log.compacted_offset) == (4, 1, 10)
    assert log.state.superseding_end.end_offset == 9
    if loses_checkpoint:
        disk_of(log).flip_bit("t-0/log.checkpoint", 20)
    assert restart(log).state.purged_offset >= 4


async def test_a_removed_marker_is_applied_only_with_the_records_that_replaced_its_transaction() -> None:
    log = PartitionLog.create(SimDisk(random.Random(0)), "t-0", COMPACTED, now_ms=NOW_MS)
    producer = ProducerIdAndEpoch(1, 0)
    for key in (b"replaced", b"kept"):
        log.append_as_leader(TransactionalAppend(batch_of(log, 1, key), producer), 1, NOW_MS)
        log.append_as_leader(MarkerAppend(Marker(producer, True, 0), None), 1, NOW_MS)
    for number in range(4):
        for _ in range(6):
            log.append_as_leader(batch(b"v", key=b"other" if number else b"replaced"), 1, NOW_MS)
        await log.maintenance.checkpoint()
        await log.compact(high_watermark=log.log_end_offset, now_ms=NOW_MS + number * COMPACTED.delete_retention_ms)
    assert 1 not in [offset for offset, _, _ in batches_of(log)]
    assert log.state.purged_offset > 4


@pytest.mark.parametrize(("offset", "epoch"), [(6, 2), (7, 1)])
async def test_a_copy_with_a_lower_offset_or_epoch_changes_nothing(offset: int, epoch: int) -> None:
    async def copies(_offsets: range) -> AsyncIterator[CopiedBatches | range]:
        yield CopiedBatches(batch(b"07", base_offset=offset, leader_epoch=epoch))

    log = await plain_log()
    disk_of(log).flip_bit(log.state.segments[1].path, 2 * SIZE + 65)
    assert await scrub(log) == [range(7, 8)]
    before = disk_of(log).files()
    with pytest.raises(UnusableCopyError, match="cannot follow offset 6 of epoch 2"):
        await log.repair.repair_segment(5, copies, 0)
    assert (disk_of(log).files(), log.damage.ranges()) == (before, [range(7, 8)])


async def test_a_read_checks_the_leader_epoch_where_it_compares_no_sums() -> None:
    log = PartitionLog.create(SimDisk(random.Random(1)), "t-0", LogConfig(index_interval_bytes=1 << 20), now_ms=NOW_MS)
    first = batch(b"a")
    for data in first, batch(b"b"):
        log.append_as_leader(data, 0, NOW_MS)
    last_byte_of_the_epoch = 15
    disk_of(log).flip_bit(log.state.segments[0].path, len(first) + last_byte_of_the_epoch, 0)
    with pytest.raises(LogDamagedError):
        log.read(1, 1000, end_offset=2, reads=BLOCKING)
