"""Clients of topics whose records are compacted, deleted or tiered, and of a chain of causes and effects."""

import asyncio
import itertools
import math
import random
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import suppress

from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import StorageTopic, StorageWorkload
from ottla.chaos.storage.replays import ReplayClient
from ottla.chaos.storage.written_topics import RETENTION_BYTES, Content, WrittenTopic, read_partition
from ottla.chaos.targets.ports import ChaosTarget
from ottla.client.admin import Admin
from ottla.client.consumer import Consumer
from ottla.client.errors import ClientError
from ottla.client.producer import Producer
from ottla.client.records import TopicPartition
from ottla.common.concurrency import wait_for_futures
from ottla.errors import ErrorCode
from ottla.retries import topic_names

SMALL_SEGMENTS = {"segment.bytes": "400"}
TRIMMED = SMALL_SEGMENTS | {"retention.bytes": str(RETENTION_BYTES)}
CONFIGS = {
    "compacted": SMALL_SEGMENTS
    | {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0", "delete.retention.ms": "500"},
    "trimmed": TRIMMED,
    # With an index entry for each batch, even these small segments are cut.
    "finished": {"segment.bytes": "800", "index.interval.bytes": "1", "retention.finished.ms": "500"},
    "tiered": TRIMMED | {"remote.storage.enable": "true", "local.retention.bytes": "0"},
}
DELETE_CHANCE = 0.05
READ_S = 1.0


class StorageClients:
    """Runs the clients from `start_storage` until `finish_storage`. Without a workload, it does nothing."""

    def __init__(
        self, workload: StorageWorkload | None, target: ChaosTarget, prefix: str, seed: int, recorder: HistoryRecorder
    ) -> None:
        """Name the topics and the group, beginning with `prefix`."""
        self._workload = workload or StorageWorkload()
        self._target = target
        self._recorder = recorder
        self._seed = seed
        self._replays: list[ReplayClient] = []
        self._rng = random.Random(f"{seed} storage")
        self._group = f"{prefix}-chain"
        self._by_kind = {
            kind: WrittenTopic(f"{prefix}-{kind}-records", CONFIGS[kind])
            for kind in self._workload.topics
            if kind in CONFIGS
        }
        chain = f"{prefix}-output", topic_names.dead_letters(self._group), topic_names.retry_log(self._group, prefix)
        self._chain = [WrittenTopic(name, {}) for name in chain if "chained" in self._workload.topics]
        self.topics = {topic.name: topic for topic in (*self._by_kind.values(), *self._chain)}
        self._stop = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []

    async def create_topics(self, replicas: int, config: Mapping[str, str]) -> None:
        """Create the topics. Raises ClientError."""
        for topic in self.topics.values():
            await self._target.admin.create_topic(topic.name, 1, replicas, {**config, **topic.config})

    def start_storage(self, tasks: asyncio.TaskGroup) -> None:
        """Start the clients. A write that fails for good ends the test, because the topic's content is then unknown."""
        for kind in dict.fromkeys(self._workload.topics):
            self._tasks.append(tasks.create_task(self._write(kind)))
            if kind in ("trimmed", "tiered"):
                self._tasks.append(tasks.create_task(self._read_and_delete(self._by_kind[kind])))
            elif kind == "finished":
                self._tasks.append(tasks.create_task(self._finish(self._by_kind[kind])))
        self._replays = [ReplayClient(topic, self._target.grpc, self._seed) for topic in self._by_kind.values()]
        self._tasks += [tasks.create_task(self._replay(client)) for client in self._replays]

    async def finish_storage(self, timeout_s: float) -> None:
        """Stop the clients, and compare the topics with what was written."""
        self._stop.set()
        if self._tasks:
            await wait_for_futures(self._tasks)
            for client in self._replays:
                self._report(next(client.problems(), ""))
            async for problem in self.problems(self._target.grpc, math.inf, timeout_s):
                self._report(problem)

    async def problems(self, bootstrap: str, time_ms: float, timeout_s: float) -> AsyncIterator[str]:
        """Read a cluster that must have everything from before a time, and yield what is wrong. Raises ClientError."""
        contents: dict[str, Content] = {}
        for name, topic in self.topics.items():
            try:
                contents[name] = await read_partition(bootstrap, name, 0, timeout_s)
            except TimeoutError as error:
                yield str(error)
                return
            for problem in itertools.islice(topic.problems(contents[name], time_ms), 1):
                yield problem
        if self._chain:
            async with Admin(bootstrap) as admin:
                partition = TopicPartition(self._chain[0].name, 0)
                commit = (await admin.group_offsets(self._group, [partition]))[partition]
            ends = [contents[topic.name].end for topic in self._chain]
            for problem in _chain_problems(*ends, committed=commit.offset if commit else 0):
                yield problem

    def _report(self, problem: str) -> None:
        if problem:
            self._recorder.record_violation("wrong-read", problem)

    async def _steps(self, rate: float) -> AsyncIterator[int]:
        """Count with random pauses until the clients stop."""
        for number in itertools.count():
            if self._stop.is_set():
                return
            yield number
            await asyncio.sleep(self._rng.uniform(0, 2 / rate))

    async def _write(self, kind: StorageTopic) -> None:
        rate = self._workload.rate
        async with Producer(self._target.grpc) as producer, Admin(self._target.grpc) as admin:
            async for number in self._steps(rate / 2 if kind == "chained" else rate):
                if kind == "chained":
                    await self._write_chain(producer, admin, number)
                else:
                    # Keys go out of use, so that no later value hides a lost tombstone.
                    value = None if kind == "compacted" and number % 3 == 0 else number
                    self._report(await self._by_kind[kind].write(producer, number % 5 + number // 4, value))

    async def _write_chain(self, producer: Producer, admin: Admin, number: int) -> None:
        """Write in the order of a handler: its output, a dead letter, the redrive of that, and the commit."""
        output, dead_letters, retry_log = self._chain
        for topic in (output, dead_letters, retry_log, dead_letters):
            self._report(await topic.write(producer, "key", number))
        # The next round commits a higher offset.
        with suppress(ClientError):
            await admin.alter_group_offsets(self._group, {(output.name, 0): number + 1})

    async def _replay(self, client: ReplayClient) -> None:
        try:
            await client.connect()
            async for _ in self._steps(self._workload.rate / 2):
                self._report(await client.replay_once())
        finally:
            await client.disconnect()

    async def _read_and_delete(self, topic: WrittenTopic) -> None:
        async with Consumer(self._target.grpc, auto_offset_reset="error") as consumer:
            async for _ in self._steps(self._workload.rate / 2):
                if not topic.records:
                    continue
                offset = self._rng.choice((len(topic.records) - 1, self._rng.randrange(len(topic.records))))
                try:
                    if self._rng.random() < DELETE_CHANCE:
                        topic.deleted_before = max(topic.deleted_before, offset // 2)
                        await self._target.admin.delete_records(topic.name, 0, offset // 2)
                    await self._read_record(consumer, topic, offset)
                except ClientError as error:
                    # Faults cause the other errors.
                    if error.code == ErrorCode.OFFSET_OUT_OF_RANGE and offset >= topic.start_max:
                        self._report(f"offset {offset} of {topic.name} must be kept: {error}")

    async def _finish(self, topic: WrittenTopic) -> None:
        """Let two groups commit at their own paces. What one of them has not tried to commit must stay."""
        tried = {f"{topic.name}-{name}": 0 for name in ("first", "second")}
        unregistered = list(tried)
        async with Admin(self._target.grpc) as admin:
            async for _ in self._steps(self._workload.rate):
                group = unregistered[0] if unregistered else self._rng.choice(list(tried))
                if not unregistered:
                    tried[group] = self._rng.randint(tried[group], len(topic.records))
                    topic.deleted_before = min(tried.values())
                # Faults cause the errors.
                with suppress(ClientError):
                    await admin.alter_group_offsets(group, {(topic.name, 0): tried[group]})
                    del unregistered[:1]

    async def _read_record(self, consumer: Consumer, topic: WrittenTopic, offset: int) -> None:
        """Look up an acknowledged record by its time, and read it. Raises ClientError."""
        partition, written = TopicPartition(topic.name, 0), topic.records[offset]
        by_time = (await consumer.offsets({partition: written.timestamp_ms}))[partition].offset
        if not 0 <= by_time <= offset and offset >= topic.start_max:
            self._report(f"the lookup of the time of record {offset} of {topic.name} returned the offset {by_time}")
        consumer.assign([partition], start=offset)
        try:
            for record in await consumer.poll(READ_S, max_records=1):
                if (record.offset, (record.key, record.value)) != (offset, written.entry):
                    self._report(f"a read at offset {offset} of {topic.name} returned {record}, not {written.entry}")
        finally:
            consumer.assign([])


def _chain_problems(outputs: int, dead_letters: int, retries: int, *, committed: int) -> Iterator[str]:
    """Yield a problem if a log says that a step is done, and the result of the step before is missing.

    The arguments count records. Round n writes output n, dead letter 2n - 1, retry n and dead letter 2n, and commits n.
    """
    if not (
        committed <= retries <= outputs
        and 2 * committed <= dead_letters
        and 2 * retries - 1 <= dead_letters <= 2 * retries + 1
    ):
        yield (
            f"the chain of a handler has {outputs} outputs, {dead_letters} dead letters, {retries} retries and the "
            f"committed offset {committed}, so an effect lacks its cause"
        )
