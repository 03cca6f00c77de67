"""The coordinator runtime with a toy state machine: counters that reset when idle."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import NamedTuple

import pytest

from ottla.cluster.coordination.errors import NotCoordinatorError
from ottla.cluster.coordination.runtime import CoordinatorRuntime
from ottla.cluster.coordination.step import CoordinatorStep, PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.kraft.metadata.image import MetadataImage, PartitionRegistration, TopicImage
from ottla.simulator.loop import simulate
from tests.cluster.replication.replicas import TOPIC_ID, flush, lead, replica
from tests.support.clocks import LoopSetClock

TOPIC = "__numbers"
ONE = {0: PartitionRegistration(replicas=(1,), isr=(1,), leader=1)}
IMAGE = MetadataImage(topics_by_name={TOPIC: TopicImage(TOPIC, TOPIC_ID, ONE)})
MAX_WAIT_MS = 10_000
LOAD_S = 0.1


class Kept(NamedTuple):
    """A record that stores a counter's value under its name."""

    name: str
    number: int

    @property
    def stands_alone(self) -> bool:
        return True

    def encoded(self) -> tuple[bytes, bytes | None]:
        return self.name.encode(), str(self.number).encode() if self.number else None


class Numbers:
    """The state machine."""

    def __init__(self) -> None:
        self.known: dict[str, int] = {}
        self.until_ms: dict[str, int] = {}

    def read(self, key: bytes, value: bytes | None, _now: Timestamps) -> None:
        self.replay([Kept(key.decode(), int(value or b"0"))])

    def read_all(self) -> Iterator[None]:
        return iter(())

    def loaded(self, now: Timestamps) -> CoordinatorStep[Kept]:
        self.until_ms = dict.fromkeys(self.known, now.now_ms + MAX_WAIT_MS)
        return CoordinatorStep()

    def replay(self, records: Sequence[Kept]) -> None:
        self.known |= dict(records)

    def expire(self, key: str, now: Timestamps) -> CoordinatorStep[Kept]:
        if self.until_ms[key] > now.now_ms:
            return CoordinatorStep()
        del self.until_ms[key]
        return CoordinatorStep(records=[Kept(key, 0)])

    def next_deadline_ms(self, key: str) -> int | None:
        return self.until_ms.get(key)

    def deadlines(self) -> Iterator[tuple[str, int]]:
        yield from self.until_ms.items()


class Add(NamedTuple):
    """A request to increment a counter. The response is the new value."""

    key: str

    def decide(self, machine: Numbers, pending_reply: PendingReply[int], now: Timestamps) -> CoordinatorStep[Kept]:
        machine.until_ms[self.key] = now.now_ms + MAX_WAIT_MS
        number = machine.known.get(self.key, 0) + 1
        return CoordinatorStep(records=[Kept(self.key, number)]).answer(pending_reply, number)


class Reset(NamedTuple):
    """An event that deletes a counter."""

    key: str

    def steps(self, _machine: Numbers, _now: Timestamps) -> Iterator[CoordinatorStep[Kept]]:
        yield CoordinatorStep(records=[Kept(self.key, 0)])


class Node:
    """A single broker that leads the only partition of the counters' topic."""

    def __init__(self, partition: Partition | None = None) -> None:
        self.partition = partition or replica(1)
        if partition is None:
            lead(self.partition, 1, isr=(1,), min_isr=1)
        self.flushes = self.has_lease = True
        self.runtime = CoordinatorRuntime[Numbers](TOPIC, self, self, self, LoopSetClock())
        self.runtime.roles_changed(IMAGE)

    @property
    def partitions(self) -> dict[TopicIdPartition, Partition]:
        return {self.partition.identity: self.partition}

    def serve(self, _topic: str, _index: int) -> Partition:
        return self.partition

    def request_flush(self, partition: Partition) -> None:
        if self.flushes:
            flush(partition)

    def new_machine(self) -> Numbers:
        return Numbers()

    def known(self, name: str) -> int:
        return self.runtime.shard(name).require_loaded().known[name]


def on_node(work: Callable[[Node], Awaitable[None]]) -> None:
    async def running() -> None:
        node = Node()
        loading = asyncio.create_task(node.runtime.run_shards())
        await asyncio.sleep(LOAD_S)
        await work(node)
        loading.cancel()

    simulate(running())


def test_responses_and_reads_wait_for_the_commit() -> None:
    async def work(node: Node) -> None:
        assert await node.runtime.shard("a").call(Add("a")) == 1
        node.flushes = False
        asking = asyncio.create_task(node.runtime.shard("a").call(Add("a")))
        await asyncio.sleep(LOAD_S)
        assert not asking.done()
        assert node.known("a") == 1
        flush(node.partition)
        assert await asking == 2
        assert node.known("a") == 2

    on_node(work)


def test_the_change_of_a_cancelled_caller_is_applied() -> None:
    """A3: the record is in the log, so the next coordinator would apply it."""

    async def work(node: Node) -> None:
        node.flushes = False
        asking = asyncio.create_task(node.runtime.shard("a").call(Add("a")))
        await asyncio.sleep(LOAD_S)
        asking.cancel()
        await asyncio.wait([asking])
        flush(node.partition)
        await asyncio.sleep(LOAD_S)
        assert node.known("a") == 1

    on_node(work)


def test_the_next_coordinator_resumes_from_the_same_state() -> None:
    async def work(node: Node) -> None:
        await node.runtime.shard("a").call(Add("a"))
        after = Node(node.partition)
        loading = asyncio.create_task(after.runtime.run_shards())
        await asyncio.sleep(LOAD_S)
        assert await after.runtime.shard("a").call(Add("a")) == 2
        loading.cancel()

    on_node(work)


def test_waiting_requests_are_redirected_when_the_lease_ends() -> None:
    async def work(node: Node) -> None:
        node.flushes = False
        asking = asyncio.create_task(node.runtime.shard("a").call(Add("a")))
        await asyncio.sleep(LOAD_S)
        node.runtime.lease_ended()
        with pytest.raises(NotCoordinatorError):
            await asking

    on_node(work)


def test_without_a_lease_a_shard_completes_its_appends_and_starts_nothing() -> None:
    async def work(node: Node) -> None:
        shard = node.runtime.shard("a")
        await shard.call(Add("b"))
        node.flushes = False
        adding = asyncio.create_task(shard.call(Add("a")))
        await asyncio.sleep(LOAD_S)
        node.flushes, node.has_lease = True, False
        flush(node.partition)
        assert await adding == 1
        with pytest.raises(NotCoordinatorError, match="expired lease"):
            await shard.call(Add("a"))
        shard.submit_event(Reset("b"))
        await asyncio.sleep(LOAD_S)
        assert shard.machine.known == {"a": 1, "b": 1}
        node.has_lease = True
        await asyncio.sleep(LOAD_S)
        assert shard.machine.known == {"a": 1, "b": 0}

    on_node(work)


def test_a_deadline_that_passes_without_a_lease_fires_when_the_lease_returns() -> None:
    async def work(node: Node) -> None:
        shard = node.runtime.shard("a")
        await shard.call(Add("a"))
        node.has_lease = False
        await asyncio.sleep(MAX_WAIT_MS / 1000 + 1)
        assert shard.machine.known == {"a": 1}
        node.has_lease = True
        await asyncio.sleep(LOAD_S)
        assert shard.machine.known == {"a": 0}

    on_node(work)


def test_a_shard_that_opens_without_a_lease_waits_for_it() -> None:
    async def work(node: Node) -> None:
        node.has_lease = False
        node.runtime.lease_ended()
        node.runtime.roles_changed(IMAGE)
        await asyncio.sleep(LOAD_S)
        assert not node.runtime.shard("a").is_loaded
        node.has_lease = True
        await asyncio.sleep(LOAD_S)
        assert node.runtime.shard("a").is_loaded

    on_node(work)


def test_deadlines_fire_on_time_and_their_changes_are_persisted() -> None:
    async def work(node: Node) -> None:
        await node.runtime.shard("a").call(Add("a"))
        await asyncio.sleep(MAX_WAIT_MS / 2000)
        await node.runtime.shard("a").call(Add("a"))
        await asyncio.sleep(MAX_WAIT_MS / 2000 + 1)
        assert node.known("a") == 2
        await asyncio.sleep(MAX_WAIT_MS / 2000)
        assert node.known("a") == 0
        assert node.partition.log.log_end_offset == 3

    on_node(work)
