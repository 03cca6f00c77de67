"""An in-memory cluster with simulated time, on which `TestApp` runs an app."""

import asyncio
import re
import time
from collections import defaultdict
from collections.abc import Awaitable, Generator, Iterable, Mapping, Sequence
from typing import Any
from uuid import uuid4

from ottla.app.large_values import LargeValues
from ottla.client.claim_checks.value_store import ValueStore
from ottla.client.delayed.due import DeliveryTime
from ottla.client.group_controls import MemberControls
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.common.concurrency import wait_for_event
from ottla.records.key_partition import partition_for_key
from ottla.records.record import Record
from ottla.retries.core.key_scheduler import NEVER_MS
from ottla.retries.ports import NewRecord, RecordGoneError

BEGINS_MS = 1_767_225_600_000
"""The first of January 2026, so that all runs have the same times."""


class ManualClock:
    """A simulated clock, which advances only in `advance_to`."""

    def __init__(self) -> None:
        self._now_ms = BEGINS_MS
        self._due: dict[asyncio.Event, int] = {}
        self._runs: set[asyncio.Event] = set()

    def now_ms(self) -> int:
        """Return the simulated time."""
        return self._now_ms

    async def wait(self, event: asyncio.Event, until_ms: int) -> None:
        """Wait for the event, or until the simulated time."""
        if until_ms <= self._now_ms:
            # Let other tasks run what is due.
            await asyncio.sleep(0)
            return
        self._due[event] = until_ms
        try:
            await event.wait()
        finally:
            del self._due[event]

    async def wait_for_run(self, event: asyncio.Event, until_ms: int) -> None:
        """Do the same as `wait`, for a scheduled function."""
        self._runs.add(event)
        try:
            await self.wait(event, until_ms)
        finally:
            self._runs.discard(event)

    @property
    def next_due_ms(self) -> int:
        """Return the next time at which a waiting task would continue."""
        return min(self._due.values(), default=NEVER_MS)

    @property
    def next_work_ms(self) -> int:
        """Return the same, without scheduled functions: there is always a next run."""
        return min((due_ms for event, due_ms in self._due.items() if event not in self._runs), default=NEVER_MS)

    def advance_to(self, to_ms: int) -> None:
        """Advance the time."""
        self._now_ms = max(to_ms, self._now_ms)
        for event, due_ms in self._due.items():
            if due_ms <= self._now_ms:
                event.set()


class MemoryPartition:
    """The records of a partition, and the tasks that wait for more."""

    def __init__(self) -> None:
        self.records: list[Record] = []
        self.start = 0
        self.more = asyncio.Event()

    @property
    def end(self) -> int:
        """Return the next offset."""
        return self.start + len(self.records)

    def append(self, record: NewRecord, now_ms: int) -> int:
        """Append a record, and return its offset."""
        key, value, headers, timestamp_ms, _ = record
        offset = self.end
        self.records.append(
            Record(offset, now_ms if timestamp_ms is None else timestamp_ms, key, value, tuple(headers))
        )
        self.more.set()
        self.more = asyncio.Event()
        return offset

    def read(self, offset: int, max_records: int) -> Sequence[Record]:
        """Return records from an offset on. Raises RecordGoneError."""
        if offset < self.start:
            raise RecordGoneError(f"records before offset {self.start} are deleted")
        return self.records[offset - self.start :][:max_records]


class KnownOffset:
    """An awaitable that returns a known offset."""

    def __init__(self, offset: int) -> None:
        self._offset = offset

    def __await__(self) -> Generator[None, None, int]:
        yield from ()
        return self._offset


class MemoryLogReader:
    """Reads a partition from an offset on."""

    def __init__(self, partition: MemoryPartition, start: int | None) -> None:
        self._partition = partition
        self._next = partition.start if start is None else start

    async def read(self) -> Sequence[Record]:
        """Wait for records and return them."""
        while self._next >= self._partition.end:
            await self._partition.more.wait()
        self._next = max(self._next, self._partition.start)
        records = self._partition.read(self._next, self._partition.end)
        self._next = self._partition.end
        return records

    def close(self) -> None:
        """Do nothing, because there is nothing to release."""


class MemoryCluster:
    """Implements both the cluster and the logs of an app. Topics are created on first use."""

    def __init__(self) -> None:
        self.large_values = LargeValues(ValueStore(None))
        self.clock = ManualClock()
        self.topics: defaultdict[str, list[MemoryPartition]] = defaultdict(lambda: [MemoryPartition()])
        self.committed: dict[str, dict[TopicPartition, OffsetAndMetadata]] = defaultdict(dict)
        self.ids: defaultdict[str, str] = defaultdict(lambda: str(uuid4()))
        """The ids of the topics, which differ from those of earlier tests."""
        self.members: list[MemoryMember] = []
        self._later: set[asyncio.Task[None]] = set()
        self.moves = 0
        """Counts all changes, so that a test can detect activity."""

    @property
    def logs(self) -> MemoryCluster:
        """Return this object, which also implements the logs."""
        return self

    async def open(self) -> None:
        """Do nothing, because there is no connection."""

    async def close(self) -> None:
        """Do nothing, because there is no connection."""

    async def join(self, group: str, topics: Sequence[str] | re.Pattern[str]) -> MemoryMember:  # noqa: ARG002
        """Create the group's only member."""
        self.members.append(MemoryMember(self, group))
        return self.members[-1]

    def discard_delayed(self) -> None:
        """Discard the records whose time has not come."""
        for task in self._later:
            task.cancel()

    def widen(self, topic: str, partitions: int) -> None:
        """Create a topic, or add partitions to it, so that it has at least this many."""
        existing = self.topics[topic]
        existing.extend(MemoryPartition() for _ in range(partitions - len(existing)))

    def append(self, topic: str, partition: int, record: NewRecord) -> int:
        """Append a record, and return its offset."""
        self.moves += 1
        offset = self.topics[topic][partition].append(record, self.clock.now_ms())
        for member in self.members:
            member.more.set()
        return offset

    def append_later(self, due: DeliveryTime, topic: str, partition: int, record: NewRecord) -> None:
        """Append a record when the simulated time has come: after as long as the program would have to wait."""
        real_ms = time.time_ns() // 1_000_000
        due_ms = self.clock.now_ms() + due.wall_ms(real_ms) - real_ms

        async def deliver() -> None:
            await self.clock.wait(asyncio.Event(), due_ms)
            self.append(topic, partition, record)

        self.moves += 1
        # No task group: this cluster has no task of its own. `discard_delayed` cancels what is left.
        task = asyncio.create_task(deliver())  # noqa: TID251
        self._later.add(task)
        task.add_done_callback(self._later.discard)

    async def publish(
        self, topic: str, record: NewRecord, partition: int | None = None, due: DeliveryTime | None = None
    ) -> Awaitable[int]:
        """Append a record to the partition of its key, or to a given one, at once or at its simulated time."""
        partitions = len(self.topics[topic])
        if partition is None:
            partition = 0 if record.key is None else partition_for_key(record.key, partitions)
        if due is not None:
            self.append_later(due, topic, partition, record)
            return KnownOffset(-1)
        return await self.send(topic, partition, record)

    async def make_topic(self, name: str, like: str | None) -> None:
        """Create a topic with as many partitions as another one."""
        self.widen(name, 1 if like is None else len(self.topics[like]))

    async def topic_id(self, topic: str) -> str:
        """Return the topic's id."""
        return self.ids[topic]

    async def ends(self, partitions: Sequence[TopicPartition]) -> Mapping[TopicPartition, int]:
        """Return the offsets after the last records."""
        return {
            topic_partition: self.topics[topic_partition.topic][topic_partition.partition].end
            for topic_partition in partitions
        }

    async def start_position(self, topic_partition: TopicPartition) -> int:
        """Return the first offset."""
        return await self.start(*topic_partition)

    async def send(self, topic: str, partition: int, record: NewRecord) -> Awaitable[int]:
        """Append a record."""
        return KnownOffset(self.append(topic, partition, record))

    async def read(self, topic: str, partition: int, offset: int, max_bytes: int = 1 << 20) -> Sequence[Record]:
        """Return records from an offset on."""
        self.moves += 1
        return self.topics[topic][partition].read(offset, max_bytes)

    async def start(self, topic: str, partition: int) -> int:
        """Return the first offset."""
        return self.topics[topic][partition].start

    async def end(self, topic: str, partition: int) -> int:
        """Return the offset after the last record."""
        return self.topics[topic][partition].end

    def follow(self, topic: str, partition: int, start: int | None = None) -> MemoryLogReader:
        """Return a reader for new records."""
        return MemoryLogReader(self.topics[topic][partition], start)

    async def delete_before(self, topic: str, partition: int, offset: int) -> None:
        """Delete the records before an offset."""
        log = self.topics[topic][partition]
        del log.records[: offset - log.start]
        log.start = max(log.start, offset)


class MemoryMember:
    """The only member of its group, which owns all partitions."""

    member_id = "test"
    is_connected = True
    controls = MemberControls()

    def __init__(self, cluster: MemoryCluster, group: str) -> None:
        self._cluster = cluster
        self._committed = cluster.committed[group]
        self._listener: Any = None
        self._topics: Sequence[str] | re.Pattern[str] = ()
        self._positions: dict[TopicPartition, int] = {}
        self._paused: set[TopicPartition] = set()
        self.more = asyncio.Event()

    def will_receive_records(self) -> bool:
        """Return whether a partition has unread records, and its worker has room for them."""
        return any(
            position < self._cluster.topics[topic_partition.topic][topic_partition.partition].end
            and not self._listener.is_full(topic_partition)
            for topic_partition, position in self._positions.items()
        )

    async def subscribe(self, topics: Sequence[str] | re.Pattern[str], *, listener: object | None = None) -> None:
        """Subscribe to topics. The next `poll` assigns all their partitions."""
        self._topics, self._listener = topics, listener

    async def unsubscribe(self) -> None:
        """Revoke all partitions."""
        await self._listener.on_revoked(list(self._positions))
        self._positions.clear()

    async def stop(self, *, commit: bool) -> None:  # noqa: ARG002
        """Leave the cluster."""
        self._cluster.members.remove(self)

    async def poll_partitions(
        self, timeout_s: float, max_records: int
    ) -> Sequence[tuple[TopicPartition, Sequence[Record]]]:
        """Return the next records."""
        await self._refresh_topics()
        polled = self._take_records(max_records)
        if not polled:
            self.more.clear()
            if not await wait_for_event(self.more, timeout_s):
                return []
            polled = self._take_records(max_records)
        return polled

    def _take_records(self, max_records: int) -> Sequence[tuple[TopicPartition, Sequence[Record]]]:
        polled: list[tuple[TopicPartition, Sequence[Record]]] = []
        for topic_partition, position in self._positions.items():
            if topic_partition not in self._paused:
                log = self._cluster.topics[topic_partition.topic][topic_partition.partition]
                records = log.read(position, max_records)
                max_records -= len(records)
                self._cluster.moves += len(records)
                self._positions[topic_partition] = position + len(records)
                if records:
                    polled.append((topic_partition, records))
        return polled

    async def _refresh_topics(self) -> None:
        if isinstance(self._topics, re.Pattern):
            names = [name for name in self._cluster.topics if self._topics.fullmatch(name)]
        else:
            names = list(self._topics)
        fresh = [
            TopicPartition(name, number)
            for name in names
            for number in range(len(self._cluster.topics[name]))
            if TopicPartition(name, number) not in self._positions
        ]
        # The app is ready after its first assignment, which is empty if its patterns match no topic yet.
        if fresh or not self._positions:
            self._positions |= dict.fromkeys(fresh, 0)
            await self._listener.on_assigned(fresh)

    async def commit(self, offsets: Mapping[TopicPartition, OffsetAndMetadata]) -> None:
        """Store offsets for the group."""
        self._committed |= offsets

    async def committed(
        self, partitions: Iterable[tuple[str, int]]
    ) -> Mapping[TopicPartition, OffsetAndMetadata | None]:
        """Return the group's stored offsets."""
        return {
            TopicPartition(*topic_partition): self._committed.get(TopicPartition(*topic_partition))
            for topic_partition in partitions
        }

    def position(self, where: tuple[str, int]) -> int | None:
        """Return the offset of the next record."""
        return self._positions.get(TopicPartition(*where))

    def seek(self, where: tuple[str, int], offset: int) -> None:
        """Continue at another offset."""
        self._positions[TopicPartition(*where)] = offset

    def pause(self, where: tuple[str, int]) -> None:
        """Return no records of a partition until `resume`."""
        self._paused.add(TopicPartition(*where))

    def resume(self, where: tuple[str, int]) -> None:
        """Return records of the partition again."""
        self._paused.discard(TopicPartition(*where))
        self.more.set()
