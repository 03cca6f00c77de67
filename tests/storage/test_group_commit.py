"""Group commit: many appends share a sync, and a failed sync takes its logs offline."""

import asyncio
import errno
import random
from collections import defaultdict
from collections.abc import Awaitable, Callable

import pytest

from ottla.simulator.disk import SimDisk
from ottla.storage.errors import LogOfflineError
from ottla.storage.group_commit import GroupCommit
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from tests.storage.batches import NOW_MS, batch, run


class WatchedCommit(GroupCommit):
    """Records the callbacks, and lets a test wait for them."""

    def __init__(self, disk: SimDisk, events: list[object]) -> None:
        super().__init__(disk, on_flushed=self._note_flushed, on_error=self._note_error)
        self._events = events
        self._called: defaultdict[PartitionLog, asyncio.Event] = defaultdict(asyncio.Event)
        self._errors: dict[PartitionLog, LogOfflineError] = {}

    def _note_flushed(self, log: PartitionLog) -> None:
        self._events.append((log.folder, log.flushed_offset))
        self._called[log].set()

    def _note_error(self, log: PartitionLog, error: LogOfflineError) -> None:
        self._events.append((log.folder, type(error)))
        self._errors[log] = error
        self._called[log].set()

    async def flushed(self, log: PartitionLog, end_offset: int) -> None:
        """Request a sync, and wait for the callback after which the records are durable, truncated or lost."""
        self.request(log)
        while log.flushed_offset < end_offset <= log.log_end_offset:
            if log in self._errors:
                raise self._errors[log]
            self._called[log].clear()
            await self._called[log].wait()


Story = Callable[[WatchedCommit, SimDisk, list[PartitionLog]], Awaitable[None]]


def play(story: Story, *, logs: int = 3, config: LogConfig | None = None) -> list[object]:
    """Run a scenario with a group commit. Returns the callbacks in order."""
    events: list[object] = []

    async def stage() -> None:
        disk = SimDisk(random.Random(0), sync_seconds=(0.001, 0.002))
        all_logs = [PartitionLog.create(disk, f"t-{n}", config or LogConfig()) for n in range(logs)]
        commit = WatchedCommit(disk, events)
        async with asyncio.TaskGroup() as group:
            runner = group.create_task(commit.run_syncs())
            await story(commit, disk, all_logs)
            runner.cancel()

    run(stage())
    return events


def test_many_appends_to_many_logs_share_one_sync() -> None:
    async def story(commit: WatchedCommit, disk: SimDisk, logs: list[PartitionLog]) -> None:
        for log in logs * 10:
            log.append_as_leader(batch(b"v"), 0, NOW_MS)
            commit.request(log)
        await asyncio.gather(*(commit.flushed(log, 10) for log in logs))
        assert commit.syncs == disk.syncs == 1

    assert play(story) == [("t-0", 10), ("t-1", 10), ("t-2", 10)]


def test_records_that_are_appended_during_a_sync_wait_for_the_next_one() -> None:
    async def story(commit: WatchedCommit, _: SimDisk, logs: list[PartitionLog]) -> None:
        log = logs[0]
        log.append_as_leader(batch(b"v"), 0, NOW_MS)
        commit.request(log)
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        log.append_as_leader(batch(b"v"), 0, NOW_MS)
        await commit.flushed(log, 1)
        assert log.flushed_offset == 1
        await commit.flushed(log, 2)
        assert commit.syncs == 2

    assert play(story) == [("t-0", 1), ("t-0", 2)]


def test_a_new_segment_is_synced_after_the_previous_one() -> None:
    async def story(commit: WatchedCommit, _: SimDisk, logs: list[PartitionLog]) -> None:
        for _number in range(6):
            logs[0].append_as_leader(batch(b"v"), 0, NOW_MS)
        await commit.flushed(logs[0], 6)

    events = play(story, logs=1, config=LogConfig(segment_bytes=150))
    assert events == [("t-0", 2), ("t-0", 4), ("t-0", 6)]


def test_a_failed_sync_takes_only_its_own_logs_offline() -> None:
    """S1: it is unknown which of them lost data."""

    async def story(commit: WatchedCommit, disk: SimDisk, logs: list[PartitionLog]) -> None:
        disk.fail_next_sync()
        for log in logs[:2]:
            log.append_as_leader(batch(b"v"), 0, NOW_MS)
        waits = [commit.flushed(log, 1) for log in logs[:2]]
        results = await asyncio.gather(*waits, return_exceptions=True)
        assert [type(result) for result in results] == [LogOfflineError] * 2
        with pytest.raises(LogOfflineError):
            await commit.flushed(logs[0], 1)
        logs[2].append_as_leader(batch(b"v"), 0, NOW_MS)
        await commit.flushed(logs[2], 1)

    assert play(story) == [("t-0", LogOfflineError), ("t-1", LogOfflineError), ("t-2", 1)]


def test_closing_a_log_ends_waiting_requests() -> None:
    async def story(commit: WatchedCommit, _: SimDisk, logs: list[PartitionLog]) -> None:
        logs[0].append_as_leader(batch(b"v"), 0, NOW_MS)
        async with asyncio.TaskGroup() as group:
            group.create_task(expect_offline(commit.flushed(logs[0], 1)))
            await asyncio.sleep(0)
            await logs[0].close(clean=False)

    assert play(story) == [("t-0", LogOfflineError)]


async def expect_offline(waiting: Awaitable[None]) -> None:
    """Check that the wait ends with the log's error."""
    with pytest.raises(LogOfflineError):
        await waiting


def test_truncating_a_log_ends_requests_that_wait_for_the_truncated_records() -> None:
    async def story(commit: WatchedCommit, _: SimDisk, logs: list[PartitionLog]) -> None:
        log = logs[0]
        for _number in range(3):
            log.append_as_leader(batch(b"v"), 0, NOW_MS)
        async with asyncio.TaskGroup() as group:
            group.create_task(commit.flushed(log, 3))
            await asyncio.sleep(0)
            log.truncate_to(1)
        assert log.flushed_offset <= 1

    play(story)


def test_a_sync_does_not_cover_records_that_were_written_after_a_truncation() -> None:
    """S5, R11: they have the same offsets but different bytes."""
    log = PartitionLog.create(SimDisk(random.Random(1)), "t-0", LogConfig())
    log.append_as_leader(batch(b"a", b"b"), 1, NOW_MS)
    log.append_as_leader(batch(b"c", b"d"), 1, NOW_MS)
    ticket = log.state.begin_flush()
    log.truncate_to(2)
    log.append_as_leader(batch(b"x", b"y"), 2, NOW_MS)
    log.state.complete_flush(ticket)
    assert log.state.flush_state.synced_offset == 2


def test_flush_policy_os_requests_no_sync() -> None:
    async def story(commit: WatchedCommit, disk: SimDisk, logs: list[PartitionLog]) -> None:
        logs[0].append_as_leader(batch(b"v"), 0, NOW_MS)
        commit.request(logs[0])
        await commit.flushed(logs[0], 1)
        await asyncio.sleep(0.01)
        assert disk.syncs == 0

    play(story, config=LogConfig(flush="os"))


def test_a_segment_that_cannot_be_renamed_after_a_sync_takes_only_its_log_offline() -> None:
    async def story(commit: WatchedCommit, disk: SimDisk, logs: list[PartitionLog]) -> None:
        for log in (logs[0], logs[0], logs[0], logs[1]):
            log.append_as_leader(batch(b"v"), 0, NOW_MS)
        disk.fail_writes = errno.EIO
        commit.request(logs[0])
        commit.request(logs[1])
        with pytest.raises(LogOfflineError, match="publish a segment"):
            await commit.flushed(logs[0], 3)
        disk.fail_writes = 0
        with pytest.raises(LogOfflineError):
            logs[0].append_as_leader(batch(b"v"), 0, NOW_MS)
        assert logs[0].flushed_offset == 2

    assert play(story, config=LogConfig(segment_bytes=150)) == [("t-0", LogOfflineError), ("t-1", 1)]
