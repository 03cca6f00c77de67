"""A partition is long, idle, truncated or recreated while it is being read."""

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest

from ottla.cluster.event_loop.coarse_timers import CoarseTimers
from ottla.cluster.messaging.consumers.node_log_reader import LogTruncatedError, NodeLogReader
from ottla.cluster.messaging.consumers.node_logs import NodeLogs
from ottla.cluster.messaging.log_access.batch_read import WAIT_MS
from ottla.cluster.messaging.log_access.partition_leader_client import GetOffsetRange, LeaderAnswer, ReadBatches
from ottla.cluster.services.fetch import Fetched, FetchPosition
from ottla.common.callbacks import Callbacks
from ottla.errors import ErrorCode, OttlaError
from ottla.records.record import BatchBuilder
from ottla.simulator.loop import simulate
from tests.support.loop_iterations import count_iterations


class OutOfRangeError(OttlaError):
    """An offset is outside the log."""

    code = ErrorCode.OFFSET_OUT_OF_RANGE


class Leaders:
    """A fake leader that reports an offset range, but returns no records."""

    def __init__(self, start: int, end: int) -> None:
        self.asked: list[int] = []
        self._start, self._end = start, end

    async def call(self, question: GetOffsetRange | ReadBatches, _timeout_s: float = 0) -> LeaderAnswer:
        if isinstance(question, GetOffsetRange):
            return LeaderAnswer(start=self._start, end=self._end)
        self.asked.append(question.offset)
        if question.offset == self._start:
            raise InterruptedError
        raise OutOfRangeError


def remote_reader(leaders: Leaders, start: int) -> NodeLogReader:
    """Return a reader for a partition of which this node has no replica."""
    image = SimpleNamespace(partition=lambda *_: None)
    node: Any = SimpleNamespace(leaders=leaders, metadata_view=SimpleNamespace(image=image), lines=None)
    return NodeLogReader(node, "t", 0, start)


def test_deleted_records_are_skipped() -> None:
    leaders = Leaders(5, 9)
    with pytest.raises(InterruptedError):
        simulate(remote_reader(leaders, 2).read())
    assert leaders.asked == [2, 5]


def test_reading_a_truncated_log_raises_an_error() -> None:
    """The offsets will hold other records, while the old records may still be in flight."""
    with pytest.raises(LogTruncatedError, match="ends at 3, and 7 was next"):
        simulate(remote_reader(Leaders(0, 3), 7).read())


class Replica:
    """A fake local replica, to which the test appends."""

    def __init__(self) -> None:
        self.on_commit: Callbacks[()] = Callbacks()
        self.last_stable_offset = 0
        self.reads = 0
        self.log = SimpleNamespace(state=SimpleNamespace(superseding_end=SimpleNamespace(end_offset=0)))

    def append(self, *, told: bool) -> None:
        """Append a record. told: whether the commit callbacks run."""
        self.last_stable_offset += 1
        if told:
            self.on_commit.run()


class Node:
    """A node with one replica, which is initially in sync."""

    def __init__(self) -> None:
        self.replica = Replica()
        self.isr = [1]
        self.timetable = CoarseTimers()
        self.lines = None
        self.incarnation = SimpleNamespace(node_id=1)
        self.metadata_view = SimpleNamespace(image=SimpleNamespace(partition=lambda *_: self))
        self.leaders = SimpleNamespace(call=self.call)
        self.fetch = SimpleNamespace(partition=lambda *_: self.replica, read=self.read)

    def read(self, _caller: object, request: FetchPosition, *_: object, **_kwargs: object) -> Fetched:
        self.replica.reads += 1
        if request.offset < self.replica.last_stable_offset:
            raise InterruptedError
        return Fetched("t", 0, None, self.replica.last_stable_offset, next_offset=request.offset)

    async def call(self, _question: ReadBatches, _timeout_s: float) -> LeaderAnswer:
        raise LookupError


def ends_after_s(change: Callable[[Node], None], error: type[Exception]) -> float:
    """Make a change after an idle minute, and return how long the reader takes to notice it."""

    async def run() -> float:
        node: Any = Node()
        loop = asyncio.get_running_loop()
        reading = asyncio.ensure_future(NodeLogReader(node, "t", 0, 0).read())
        await asyncio.sleep(60)
        assert node.replica.reads == 2, "one read finds the end, and the next one waits without polling"
        changed_s = loop.time()
        change(node)
        with pytest.raises(error):
            await reading
        assert not node.replica.on_commit
        return loop.time() - changed_s

    return simulate(run())


def test_a_tail_sleeps_until_its_replica_changes() -> None:
    assert ends_after_s(lambda node: node.replica.append(told=True), InterruptedError) == 0


def test_a_tail_asks_the_leader_soon_when_its_replica_falls_behind() -> None:
    assert 0 < ends_after_s(lambda node: node.isr.clear(), LookupError) <= WAIT_MS / 1000 + 0.1


def test_an_append_without_a_notification_is_seen_soon() -> None:
    silently = ends_after_s(lambda node: node.replica.append(told=False), InterruptedError)
    assert 0 < silently <= WAIT_MS / 1000 + 0.1


def batch_at(offset: int) -> bytes:
    builder = BatchBuilder()
    builder.append(0, None, None)
    return builder.build(base_offset=offset)


class CachedNode(Node):
    """It leads a long log that is in the page cache, so no read suspends."""

    def read(self, _caller: object, request: FetchPosition, *_: object, **_kwargs: object) -> Fetched:
        batches = memoryview(batch_at(request.offset))
        return Fetched("t", 0, None, batches=batches, next_offset=request.offset + 1, last_stable_offset=1_000_000)

    async def call(self, question: ReadBatches, _timeout_s: float = 0) -> LeaderAnswer:
        return LeaderAnswer(batches=batch_at(question.offset))


async def follow(logs: NodeLogs, partition: int, end: int) -> None:
    reader = logs.follow("t", partition, 0)
    while reader.position < end:
        await reader.read()


async def look_up(logs: NodeLogs, partition: int, end: int) -> None:
    for offset in range(end):
        await logs.read("t", partition, offset)


@pytest.mark.parametrize("read", [follow, look_up])
@pytest.mark.parametrize(("partitions", "end"), [(1, 10_000), (100, 100)])
async def test_long_logs_are_read_in_turn_with_other_work(read, partitions: int, end: int) -> None:
    """A node that reads hundreds of retry logs without a pause loses its lease, and then must read them again."""
    logs = NodeLogs(CachedNode())

    async def read_all() -> None:
        await asyncio.gather(*(read(logs, partition, end) for partition in range(partitions)))

    _, iterations = await count_iterations(read_all())
    assert iterations > 50
