"""Long reads of a log pause for other tasks, and detect changes that those make."""

import asyncio
import os
import random
import threading
from collections.abc import Awaitable, Callable

import pytest

from ottla.common.cpu_threads import CPU_THREADS
from ottla.records.batch import BatchHeader
from ottla.records.compression import Compression
from ottla.records.record import unpacked
from ottla.simulator.disk import SimDisk
from ottla.storage import log_lookup
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from ottla.storage.work_steps import BATCHES_PER_STEP, Steps, run_steps_in_turn
from tests.storage.batches import NOW_MS, batch, run

STEPS = 4
BATCHES = STEPS * BATCHES_PER_STEP


@pytest.fixture
def log() -> PartitionLog:
    """Provide a log with one segment. Its first batch has the largest timestamp, so that no index helps."""
    made = PartitionLog.create(SimDisk(random.Random(1)), "t-0", LogConfig())
    for number in range(BATCHES):
        stamp = NOW_MS + (1000 if number == 0 else 0)
        data = batch(b"v", timestamp_ms=stamp, producer_id=7, base_sequence=number)
        made.append_as_leader(data, 0, NOW_MS)
    made.state.advance_local_start(1)
    return made


async def _among_others[T](work: Awaitable[T], meanwhile: Callable[[int], None]) -> T:
    """Await the work. Whenever it pauses, call `meanwhile` with 1, 2, ..."""
    done = asyncio.Event()

    async def others() -> None:
        turns = 0
        while not done.is_set():
            turns += 1
            meanwhile(turns)
            await asyncio.sleep(0)

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(others())
        result = await work
        done.set()
    return result


def test_a_lookup_in_a_whole_segment_pauses_for_other_tasks(log: PartitionLog) -> None:
    turns: list[int] = []
    found = run(_among_others(log.max_timestamp(end_offset=BATCHES), turns.append))
    assert found == (1, NOW_MS, 0)
    assert len(turns) >= STEPS - 1
    turns.clear()
    asked = log.offset_for_timestamp(NOW_MS + 1, end_offset=BATCHES)
    assert run(_among_others(asked, turns.append)) is None
    assert len(turns) >= STEPS - 1


def test_a_lookup_restarts_when_its_segments_are_truncated_or_deleted(log: PartitionLog) -> None:
    log.append_as_leader(batch(b"late", timestamp_ms=NOW_MS + 5), 0, NOW_MS)

    def cut(turn: int) -> None:
        if turn == 2:
            log.truncate_to(BATCHES)

    asked = log.offset_for_timestamp(NOW_MS + 2, end_offset=BATCHES + 1)
    assert run(_among_others(asked, cut)) is None

    def lose_the_first_segment(turn: int) -> None:
        if turn == 2:
            log.state.roll(NOW_MS)
            log.append_as_leader(batch(b"new", timestamp_ms=NOW_MS + 3), 0, NOW_MS)
            log.state.segments.pop(0).file.close()

    asked = log.offset_for_timestamp(NOW_MS + 2, end_offset=BATCHES + 1)
    assert run(_among_others(asked, lose_the_first_segment)) == (BATCHES, NOW_MS + 3, 0)
    assert log.state.offline is None


def test_before_cut_returns_the_producer_state_for_the_truncation(log: PartitionLog) -> None:
    turns: list[int] = []
    # As after a start below metadata level 7. The whole segment is then replayed.
    log.state.snapshots.clear()
    known = run(_among_others(log.plan_truncation(BATCHES - 10), turns.append))
    assert known is not None
    assert len(turns) >= STEPS - 1
    log.truncate_to(BATCHES - 10, known)
    assert log.state.segments[0].max_timestamp == NOW_MS + 1000
    again = log.append_as_leader(batch(b"v", timestamp_ms=NOW_MS, producer_id=7, base_sequence=BATCHES - 10), 0, NOW_MS)
    assert (again.duplicate, again.base_offset) == (False, BATCHES - 10)


def test_the_producer_state_from_before_another_truncation_is_ignored(log: PartitionLog) -> None:
    async def two_cuts() -> None:
        known = await log.plan_truncation(BATCHES - 10)
        log.truncate_to(BATCHES - 20)
        for number in range(20):
            data = batch(b"w", timestamp_ms=NOW_MS, producer_id=8, base_sequence=number)
            log.append_as_leader(data, 0, NOW_MS)
        log.truncate_to(BATCHES - 10, known)

    run(two_cuts())
    assert set(log.state.producers.view()) == {7, 8}


def test_before_cut_reads_nothing_when_nothing_is_truncated(log: PartitionLog) -> None:
    assert run(log.plan_truncation(BATCHES)) is None
    assert run(log.plan_truncation(0)) is None, "a truncation to the log's start keeps nothing"


def test_concurrent_long_operations_run_one_step_at_a_time() -> None:
    """Twenty concurrent lookups delay other tasks no longer than a single one."""
    steps: list[int] = []

    def work(number: int) -> Steps[int]:
        for _ in range(STEPS):
            yield
            steps.append(number)
        return number

    async def many() -> list[int | None]:
        asked = [asyncio.create_task(run_steps_in_turn(work(number), lambda: True)) for number in range(20)]
        await asyncio.sleep(0)
        # Cancelled operations take no steps.
        for each in asked[5:10]:
            each.cancel()
        return await asyncio.gather(*asked[:5], *asked[10:])

    at_once: list[int] = []

    def look(_turn: int) -> None:
        at_once.append(len(steps) - sum(at_once))

    assert run(_among_others(many(), look)) == [*range(5), *range(10, 20)]
    assert max(at_once) == 1
    assert len(steps) == 15 * STEPS


def test_large_batches_are_decompressed_in_few_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    """A lookup by time in a batch of 900 KB blocked a node for 0.8 s."""
    log = PartitionLog.create(SimDisk(random.Random(1)), "t-0", LogConfig())
    values = (b"", os.urandom(2 * log_lookup.MAX_BYTES_PER_STEP))
    log.append_as_leader(batch(*values, compression=Compression.ZSTD), 0, NOW_MS)
    threads: set[threading.Thread] = set()
    at_work, most = 0, 0

    def noted(header: BatchHeader, data: bytes) -> bytes:
        threads.add(threading.current_thread())
        return unpacked(header, data)

    in_thread = asyncio.to_thread

    async def counted(work: Callable[[], None]) -> None:
        nonlocal at_work, most
        at_work += 1
        most = max(most, at_work)
        await in_thread(work)
        at_work -= 1

    monkeypatch.setattr(log_lookup, "unpacked", noted)
    monkeypatch.setattr("asyncio.to_thread", counted)

    async def many() -> list[object]:
        return await asyncio.gather(*[log.offset_for_timestamp(NOW_MS + 1, end_offset=2) for _ in range(8)])

    assert [found for found in run(many()) if found != (1, NOW_MS + 1, 0)] == []
    assert threads
    assert threading.main_thread() not in threads
    assert most == CPU_THREADS
