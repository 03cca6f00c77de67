"""All clients that take part in transactions."""

import asyncio
from collections.abc import Callable, Mapping

from msgspec.structs import replace

from ottla.chaos.clients.libraries import available_kind
from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.clients.workload import wait_while
from ottla.chaos.errors import ChaosError
from ottla.chaos.history import ERROR_MAX, ClientStarted, DeleteRecordsOp, TransactionsFinished
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import TransactionWorkload
from ottla.chaos.targets.ports import ChaosTarget
from ottla.chaos.transactions.ports import ProcessorSetup
from ottla.chaos.transactions.processor import Processor
from ottla.chaos.transactions.reader import CommittedReader
from ottla.chaos.transactions.topics import TransactionTopics
from ottla.client.errors import ClientError

DELETE_EVERY_S = 5.0
COMPACTED = {"cleanup.policy": "compact", "segment.ms": "3000", "min.cleanable.dirty.ratio": "0.01"}


class TransactionClients:
    """Runs the processors and their readers from `start_transactions` until `finish_transactions`."""

    def __init__(
        self, workload: TransactionWorkload, target: ChaosTarget, prefix: str, seed: int, recorder: HistoryRecorder
    ) -> None:
        self._workload = workload
        self._target = target
        self._prefix = prefix
        """Begins the names of the topics, the group and the transactional ids."""
        self._seed = seed
        self._recorder = recorder
        self.topics = TransactionTopics(prefix, len(workload.processors))
        self.group = f"{prefix}-processors"
        self.inputs: dict[str, tuple[str, int]] = {}
        """The topic and partition that each transactional id processes."""
        self._stop = asyncio.Event()
        self._readers: list[CommittedReader] = []
        self._processing: dict[Processor, asyncio.Task[None]] = {}
        self._background: list[asyncio.Task[None]] = []

    async def create_topics(self, replicas: int, config: Mapping[str, str]) -> None:
        """Create the topics. Raises ClientError."""
        for topic, partitions in self.topics.partition_counts.items():
            topic_config = (COMPACTED if topic == self.topics.compacted else {}) | self._workload.topic_config
            await self._target.admin.create_topic(topic, partitions, replicas, {**config, **topic_config})

    async def start_transactions(self, tasks: asyncio.TaskGroup, timeout_s: float) -> None:
        """Start all clients, and wait until each processor has committed. Raises ChaosError."""
        if self._target.sockets is None and (self._workload.late_requests or "kafka-890" in self._workload.processors):
            text = "Only the simulator has late_requests and kafka-890; librdkafka used the classic protocol."
            self._recorder.record_warning(text)
        self._start_readers(tasks, "reader")
        for partition, kind in enumerate(self._workload.processors):
            reader = self._readers[partition % len(self._readers)]
            processor = self._new_processor(f"processor-{partition + 1}", kind, partition, reader)
            self._processing[processor] = tasks.create_task(processor.process(self._stop))
        self._background.append(tasks.create_task(self._delete_records()))
        if problem := await self._wait_for_processors(lambda processor: processor.last_commit, timeout_s):
            raise ChaosError(f"before any fault, {problem}")

    async def finish_transactions(self, tasks: asyncio.TaskGroup, timeout_s: float) -> None:
        """Commit a last transaction behind the abandoned ones, and wait until old and new readers have received it."""
        recorder = self._recorder
        timeout_s += 2 * self._workload.timeout_seconds
        self._stop.set()
        last = self._new_processor("final-writer", self._workload.processors[0], 0, None)
        if not (problem := await self._wait_for_processors(self._has_ended, timeout_s)):
            self._processing[last] = tasks.create_task(last.commit_once())
            problem = await self._wait_for_processors(self._has_ended, timeout_s)
        if last.last_commit is None:
            recorder.record_violation("no-recovery", f"after the last fault, {problem}")
        else:
            values = {write.value for write in last.last_commit.writes}
            self._start_readers(tasks, "final-reader")
            await wait_while(lambda: any(not reader.values >= values for reader in self._readers), timeout_s, recorder)
            recorder.record(TransactionsFinished(recorder.now(), tuple(reader.name for reader in self._readers)))
        for task in (*self._processing.values(), *self._background):
            task.cancel()

    def _has_ended(self, processor: Processor) -> bool:
        return self._processing[processor].done()

    async def _wait_for_processors(self, is_ready: Callable[[Processor], object], timeout_s: float) -> str:
        """Return "", or why a processor is not ready in time."""
        await wait_while(lambda: not all(map(is_ready, self._processing)), timeout_s, self._recorder)
        late = next((processor for processor in self._processing if not is_ready(processor)), None)
        return f"{late.name} could not commit within {timeout_s:g} s: {late.last_error}" if late else ""

    def _client_setup(self, name: str, kind: str, topic: str, group: str = "") -> ClientSetup:
        target, kind = self._target, available_kind(kind, self._target)
        bootstrap = target.kafka if kind.startswith("kafka") else target.grpc
        seed, partitions = f"{self._seed} {name} {topic}", self.topics.partition_counts[topic]
        return ClientSetup(kind, bootstrap, topic, partitions, group=group, seed=seed, sockets=target.sockets)

    def _new_processor(self, name: str, kind: str, partition: int, reader: CommittedReader | None) -> Processor:
        client = self._client_setup(name, kind, self.topics.stream, self.group)
        workload, name = self._workload, f"{name}-{client.kind}"
        if client.kind == "publish":
            # Each call has its own transactional id, and may still run after its client was killed.
            self._recorder.record(ClientStarted(self._recorder.now(), name, ordered=False))
            workload, reader = replace(workload, endings={"commit": 9, "kill": 1}), None
        setup = ProcessorSetup(client, f"{self._prefix}-{name}", partition, workload)
        if reader is not None:
            self.inputs[setup.transactional_id] = client.topic, partition
        return Processor(name, setup, self.topics, reader, self._recorder)

    def _start_readers(self, tasks: asyncio.TaskGroup, name: str) -> None:
        for number, kind in enumerate(self._workload.readers, 1):
            reader = CommittedReader(f"{name}-{number}-{available_kind(kind, self._target)}", self._recorder)
            self._readers.append(reader)
            for topic in self.topics.partition_counts:
                is_compacted = topic == self.topics.compacted
                setup = self._client_setup(reader.name, kind, topic)._replace(skips_deleted=is_compacted)
                self._background.append(tasks.create_task(reader.read_topic(setup)))

    async def _delete_records(self) -> None:
        """Delete all but the latest record, which often removes only a part of a transaction."""
        topic = self.topics.trimmed
        while not self._stop.is_set():
            if (offset := self.topics.acknowledged.get((topic, 0), 0)) > 0:
                reason = ""
                try:
                    await self._target.admin.delete_records(topic, 0, offset)
                except ClientError as error:
                    reason = str(error)[:ERROR_MAX]
                finally:
                    self._recorder.record(DeleteRecordsOp(self._recorder.now(), topic, 0, offset, reason))
            await asyncio.sleep(DELETE_EVERY_S)
