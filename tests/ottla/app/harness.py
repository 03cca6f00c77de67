"""Workers of one group in virtual time: real workers, dispatchers and redrives run on in-memory topics whose appends
take time, and a coordinator reassigns the partitions of silent members. Processes are killed, or fall silent and
continue as zombies. The same seed gives the same history.
"""

import asyncio
import random
from collections import deque
from collections.abc import Awaitable, Iterable, Mapping, Sequence
from re import Pattern
from typing import Any, NamedTuple

from ottla.app.large_values import LargeValues
from ottla.app.sdk import SdkClock
from ottla.client.claim_checks.value_store import ValueStore
from ottla.client.delayed.due import DeliveryTime
from ottla.client.errors import BrokerError
from ottla.client.group_controls import MemberControls
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.errors import ErrorCode
from ottla.records.record import Record
from ottla.retries.ports import NewRecord
from ottla.testing.memory_cluster import MemoryPartition
from ottla.v1 import common_pb2

DELAY_S = 0.02
IDLE_S = 0.2
"""A poll without records takes up to this time, so that idle workers need little processor time."""
EXPIRES_S = 1.0


class LoopClock(SdkClock):
    """A clock that uses the event loop's time."""

    def now_ms(self) -> int:
        return int(asyncio.get_running_loop().time() * 1000)


class Harness:
    """State shared by all processes: topics and the group coordinator."""

    def __init__(self, seed: int, topic: str = "orders") -> None:
        """topic: the one that the group reads."""
        self._topic = topic
        self.rng = random.Random(seed)
        self.topics: dict[str, list[MemoryPartition]] = {}
        self.committed: dict[TopicPartition, OffsetAndMetadata] = {}
        self.members: list[SimMember] = []
        self.owners: dict[TopicPartition, SimMember] = {}

    def partition(self, topic: str, partition: int) -> MemoryPartition:
        """Return a partition, creating it on first access."""
        found = self.topics.setdefault(topic, [])
        while len(found) <= partition:
            found.append(MemoryPartition())
        return found[partition]

    def target(self, member: SimMember) -> set[TopicPartition]:
        """A member's target assignment."""
        partitions = [TopicPartition(self._topic, n) for n in range(len(self.topics[self._topic]))]
        return {where for place, where in enumerate(partitions) if self.members[place % len(self.members)] is member}

    def expire(self, member: SimMember) -> None:
        """Expire a member's session, so that other members get its partitions."""
        if member in self.members:
            self.members.remove(member)
        for where in [where for where, owner in self.owners.items() if owner is member]:
            del self.owners[where]


class _Append(NamedTuple):
    where: TopicPartition
    record: NewRecord
    done: asyncio.Future[int]


class Process:
    """A simulated process's cluster access. After `kill`, its pending appends may still arrive, in order."""

    def __init__(self, harness: Harness) -> None:
        self._harness = harness
        self._pipes: dict[TopicPartition, deque[_Append]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self.large_values = LargeValues(ValueStore(None))
        self.clock = LoopClock()
        self.dead = False
        self.died = asyncio.Event()
        self.member: SimMember | None = None

    @property
    def logs(self) -> Process:
        return self

    def kill(self) -> None:
        """Kill the process: nothing that it does from now on has any effect."""
        self.dead = True
        self.died.set()
        for pipe in self._pipes.values():
            for _ in range(self._harness.rng.randint(0, len(pipe))):
                pipe.pop()
        if self.member is not None:
            loop = asyncio.get_running_loop()
            loop.call_later(EXPIRES_S, self._harness.expire, self.member)

    async def alive(self) -> None:
        """Block forever if the process is dead."""
        if self.dead:
            await asyncio.get_running_loop().create_future()

    async def open(self) -> None:
        """Do nothing: this test double needs no connection."""

    async def close(self) -> None:
        """Do nothing: there is nothing to release."""

    async def join(self, group: str, topics: Sequence[str] | Pattern[str]) -> SimMember:
        self.member = SimMember(self._harness, self)
        return self.member

    async def make_topic(self, name: str, like: str | None) -> None:
        await self.alive()
        count = 1 if like is None else len(self._harness.topics[like])
        self._harness.partition(name, count - 1)

    async def topic_id(self, topic: str, *, latest: bool = False) -> str:
        return topic

    async def ends(self, partitions: Sequence[TopicPartition]) -> Mapping[TopicPartition, int]:
        await self.alive()
        return {where: self._harness.partition(*where).end for where in partitions}

    async def start_position(self, where: TopicPartition) -> int:
        return 0

    async def publish(
        self, topic: str, record: NewRecord, partition: int | None = None, due: DeliveryTime | None = None
    ) -> Awaitable[object]:
        """All records are delivered at once."""
        assert due is None
        return await self.send(topic, partition or 0, record)

    async def send(self, topic: str, partition: int, record: NewRecord) -> Awaitable[int]:
        await self.alive()
        where = TopicPartition(topic, partition)
        done: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        pipe = self._pipes.get(where)
        if pipe is None:
            pipe = self._pipes[where] = deque()
        pipe.append(_Append(where, record, done))
        if len(pipe) == 1:
            task = asyncio.get_running_loop().create_task(self._deliver(pipe))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        return done

    async def _deliver(self, pipe: deque[_Append]) -> None:
        while pipe:
            await asyncio.sleep(self._harness.rng.random() * DELAY_S)
            if not pipe:
                return
            where, record, done = pipe[0]
            offset = self._harness.partition(*where).append(record, self.clock.now_ms())
            await asyncio.sleep(self._harness.rng.random() * DELAY_S)
            if pipe:
                pipe.popleft()
            if not self.dead and not done.done():
                done.set_result(offset)

    async def read(self, topic: str, partition: int, offset: int, max_bytes: int = 1 << 20) -> Sequence[Record]:
        await self.alive()
        await asyncio.sleep(self._harness.rng.random() * DELAY_S)
        return self._harness.partition(topic, partition).read(offset, 10)

    async def start(self, topic: str, partition: int) -> int:
        return self._harness.partition(topic, partition).start

    async def end(self, topic: str, partition: int) -> int:
        return self._harness.partition(topic, partition).end

    def follow(self, topic: str, partition: int, start: int | None = None) -> SlowTail:
        return SlowTail(self, self._harness.partition(topic, partition), self._harness.rng)

    async def delete_before(self, topic: str, partition: int, offset: int) -> None:
        await self.alive()
        found = self._harness.partition(topic, partition)
        if offset > found.start:
            del found.records[: offset - found.start]
            found.start = offset


class SlowTail:
    """Follows a partition with random delays."""

    def __init__(self, process: Process, partition: MemoryPartition, rng: random.Random) -> None:
        self._process = process
        self._partition = partition
        self._rng = rng
        self._next = partition.start

    async def read(self) -> Sequence[Record]:
        await asyncio.sleep(self._rng.random() * DELAY_S)
        await self._process.alive()
        while self._next >= self._partition.end:
            await self._partition.more.wait()
        self._next = max(self._next, self._partition.start)
        found = self._partition.read(self._next, self._rng.randint(1, 5))
        self._next += len(found)
        return found

    def close(self) -> None:
        """Do nothing: there is nothing to release."""


class SimMember:
    """A simulated member of a consumer group."""

    is_connected = True
    controls = MemberControls()

    def __init__(self, harness: Harness, process: Process) -> None:
        self._harness = harness
        self._process = process
        self.member_id = f"member-{harness.rng.randrange(10**9)}"
        self._listener: Any = None
        self._positions: dict[TopicPartition, int] = {}
        self._paused: set[TopicPartition] = set()
        self._committing = asyncio.Lock()
        self.silent_until_s = 0.0
        """Until this time the member is a zombie: it has no contact with the coordinator."""

    async def subscribe(self, topics: Sequence[str] | Pattern[str], *, listener: object | None = None) -> None:
        self._listener = listener
        self._harness.members.append(self)

    async def unsubscribe(self) -> None:
        await self._give_up(set(self._positions))
        self._harness.expire(self)

    async def stop(self, *, commit: bool) -> None:
        self._harness.expire(self)

    async def poll_partitions(
        self, timeout_s: float, max_records: int
    ) -> Sequence[tuple[TopicPartition, Sequence[Record]]]:
        await self._process.alive()
        now_s = asyncio.get_running_loop().time()
        if now_s < self.silent_until_s:
            await asyncio.sleep(self.silent_until_s - now_s)
        if self not in self._harness.members:
            await self._give_up(set(self._positions))
            await self._process.alive()
            self._harness.members.append(self)
        target = self._harness.target(self)
        await self._give_up(set(self._positions) - target)
        fresh = [each for each in sorted(target) if each not in self._harness.owners]
        if fresh:
            self._harness.owners |= dict.fromkeys(fresh, self)
            self._positions |= dict.fromkeys(fresh, 0)
            await self._listener.on_assigned(fresh)
        await asyncio.sleep(self._harness.rng.random() * DELAY_S)
        found = self._take(min(max_records, self._harness.rng.randint(1, 8)))
        if not found:
            await asyncio.sleep(self._harness.rng.random() * IDLE_S)
        return found

    def _take(self, most: int) -> Sequence[tuple[TopicPartition, Sequence[Record]]]:
        found: list[tuple[TopicPartition, Sequence[Record]]] = []
        for where, position in self._positions.items():
            if where not in self._paused:
                records = self._harness.partition(*where).read(position, most)
                self._positions[where] += len(records)
                if records:
                    found.append((where, records))
        return found

    async def _give_up(self, gone: set[TopicPartition]) -> None:
        if not gone:
            return
        await self._listener.on_revoked(sorted(gone))
        for where in gone:
            self._positions.pop(where, None)
            self._paused.discard(where)
            if self._harness.owners.get(where) is self:
                del self._harness.owners[where]

    async def commit(self, offsets: Mapping[TopicPartition, OffsetAndMetadata]) -> None:
        """As with the SDK, commits arrive in order, and each has the member epoch of the moment of its call."""
        was_owner = self._owns(offsets)
        async with self._committing:
            await self._commit(offsets, was_owner)

    def _owns(self, partitions: Iterable[TopicPartition]) -> bool:
        return all(self._harness.owners.get(where) is self for where in partitions)

    async def _commit(self, offsets: Mapping[TopicPartition, OffsetAndMetadata], was_owner: bool) -> None:
        await self._process.alive()
        await asyncio.sleep(self._harness.rng.random() * DELAY_S)
        await self._process.alive()
        if not (was_owner and self._owns(offsets)):
            code = common_pb2.ErrorCode.ValueType(ErrorCode.ILLEGAL_GENERATION.value)
            raise BrokerError(common_pb2.Error(code=code, message="others have the partition"))
        for where, each in offsets.items():
            before = self._harness.committed.get(where, OffsetAndMetadata(0))
            assert each.offset >= before.offset, f"{where} goes back from {before} to {each}"
        self._harness.committed |= offsets

    async def committed(
        self, partitions: Iterable[tuple[str, int]]
    ) -> Mapping[TopicPartition, OffsetAndMetadata | None]:
        await self._process.alive()
        wanted = [TopicPartition(*each) for each in partitions]
        return {where: self._harness.committed.get(where) for where in wanted}

    def position(self, where: tuple[str, int]) -> int | None:
        return self._positions[TopicPartition(*where)]

    def seek(self, where: tuple[str, int], offset: int) -> None:
        self._positions[TopicPartition(*where)] = offset

    def pause(self, where: tuple[str, int]) -> None:
        self._paused.add(TopicPartition(*where))

    def resume(self, where: tuple[str, int]) -> None:
        self._paused.discard(TopicPartition(*where))
