"""All clients of a test."""

import asyncio
import itertools
import random
from collections.abc import Callable

from ottla.chaos.clients.job_ledger import JobLedger
from ottla.chaos.clients.libraries import available_kind, own_timeout_s
from ottla.chaos.clients.messaging import LEASE_S
from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.clients.queue_counts import queue_disagreement
from ottla.chaos.clients.recorded import ClientProgress, RecordedConsumer, RecordedProducer
from ottla.chaos.clients.registers import SETTINGS, MetadataRegisterClient, OffsetRegisterClient
from ottla.chaos.clients.settings import as_texts, consumer_settings
from ottla.chaos.errors import ChaosError
from ottla.chaos.history import ClientStarted, CommitOp, FinalRead, RegisterOp, ViolationObserved
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import Workload
from ottla.chaos.targets.ports import ChaosTarget
from ottla.client.records import TopicPartition
from ottla.common.concurrency import wait_for_futures
from ottla.storage.validated_batches import MAX_UNPACKED_BYTES_PER_STEP

POLL_S = 0.1
COMMITS_MIN_S = 30.0
"""Register clients write at random times, so they get more time than a short `recovery_seconds`."""
UNORDERED = ("consume", "pull")
"""These members acknowledge single records instead of committing offsets."""


class WorkloadClients:
    """Runs the clients from `start_clients` until `finish_clients`."""

    def __init__(
        self,
        workload: Workload,
        target: ChaosTarget,
        topic: str,
        seed: int,
        recorder: HistoryRecorder,
        *,
        large_records: bool = False,
    ) -> None:
        self._padding = [("padding", bytes(MAX_UNPACKED_BYTES_PER_STEP))] if large_records else []
        if workload.padding_bytes:
            self._padding.append(("random", random.Random(seed).randbytes(workload.padding_bytes)))
        self._compresses = large_records
        self._workload = workload.for_seed(seed)
        self._target = target
        self._topic = topic
        self._seed = seed
        self._recorder = recorder
        self.producers: dict[str, ClientProgress] = {}
        self.readers: dict[str, ClientProgress] = {}
        self.groups: set[str] = set()
        """The ids of the groups in the cluster."""
        # The groups that commit offsets, and the clients that write to a register.
        self._committers: set[str] = set()
        self._group_of: dict[str, str] = {}
        self._ledgers: dict[str, JobLedger] = {}
        self._stop = asyncio.Event()
        self._producing: list[asyncio.Task[None]] = []
        self._reading: list[asyncio.Task[None]] = []

    def _setup(self, name: str, kind: str, group: str = "") -> tuple[str, ClientSetup]:
        """Return the full name of a client, and its setup."""
        kind = available_kind(kind, self._target)
        bootstrap = self._target.kafka if kind.startswith("kafka") else self._target.grpc
        if group:
            group = f"{self._topic}-{group}"
            self.groups.add(group)
        return f"{name}-{kind}", ClientSetup(
            kind=kind,
            bootstrap=bootstrap,
            topic=self._topic,
            partitions=self._workload.partitions,
            group=group,
            seed=f"{self._seed} {name}",
            sockets=self._target.sockets,
            producer_config=self._workload.producer_config,
            timestamp_age_s=self._workload.timestamp_age or 0,
            padding=self._padding,
            compresses=self._compresses,
            consumer_config=self._workload.consumer_config,
            ledger=self._ledgers.get(group),
        )

    async def start_clients(self, tasks: asyncio.TaskGroup, timeout_s: float) -> None:
        """Start all clients, and wait until every partition has served each. Raises ChaosError."""
        workload, recorder = self._workload, self._recorder
        if not self._target.grpc and (lacking := _only_in_ottla(workload)):
            text = f"Only the Kafka protocol was used, so these clients were not tested: {', '.join(lacking)}."
            recorder.record_warning(text)
        for number, kind in enumerate(workload.producers, 1):
            producer = RecordedProducer(*self._setup(f"producer-{number}", kind), recorder)
            self.producers[producer.name] = producer.progress
            self._producing.append(tasks.create_task(producer.produce(workload.rate, self._stop)))
        for number, consumer in enumerate(workload.consumers, 1):
            self._start_consumer(tasks, f"consumer-{number}", consumer, "", None)
        for group, members in enumerate(workload.groups, 1):
            if all(available_kind(kind, self._target) in UNORDERED for kind in members):
                self._ledgers[f"{self._topic}-group-{group}"] = JobLedger()
            for number, member in enumerate(members, 1):
                rejoin_s = workload.rejoin_every if number == len(members) else None
                self._start_consumer(tasks, f"member-{group}.{number}", member, f"group-{group}", rejoin_s)
            if all(available_kind(kind, self._target) not in UNORDERED for kind in members):
                self._committers.add(f"group-{group}")
        values = itertools.count()
        protocols = ["grpc"] * workload.offset_clients + ["kafka"] * workload.kafka_offset_clients
        for number, protocol in enumerate(protocols, 1):
            name, setup = self._setup(f"offsets-{number}", protocol, "offsets")
            self._committers.add(name)
            self._reading.append(tasks.create_task(OffsetRegisterClient(name, setup, values, recorder).run()))
        for number, setting in enumerate(SETTINGS[: workload.metadata_clients if self._target.grpc else 0], 1):
            name, setup = self._setup(f"metadata-{number}", "grpc")
            self._committers.add(name)
            self._reading.append(tasks.create_task(MetadataRegisterClient(name, setup, setting, recorder).run()))

        def unserved() -> list[str]:
            clients = self.producers | self.readers
            return [name for name, progress in clients.items() if len(progress.last) < workload.partitions]

        await wait_while(unserved, timeout_s, self._recorder)
        if names := unserved():
            raise ChaosError(
                f"{', '.join(names)} made no progress within {timeout_s:g} s, before any fault was injected"
            )

    def _start_consumer(
        self, tasks: asyncio.TaskGroup, name: str, kind: str, group: str, rejoin_s: float | None
    ) -> None:
        name, setup = self._setup(name, kind, group)
        ordered = setup.kind not in UNORDERED
        lease_s = LEASE_S if setup.kind == "pull" else 0
        self._group_of[name] = group
        settings = as_texts(consumer_settings(setup))
        self._recorder.record(
            ClientStarted(
                self._recorder.now(),
                name,
                reads=True,
                group=group,
                ordered=ordered,
                settings=settings,
                lease_s=lease_s,
                timeout_s=own_timeout_s(setup.kind, settings),
            )
        )
        progress = self.readers.setdefault(group or name, ClientProgress())
        consumer = RecordedConsumer(name, setup, progress, self._recorder)
        self._reading.append(tasks.create_task(consumer.consume(rejoin_s)))

    async def check_queue_counts(self, timeout_s: float) -> None:
        """Record a violation if the figures of a queue disagree with its clients. Call it while the cluster is calm."""
        recorder = self._recorder
        if not self._ledgers or any(isinstance(event, ViolationObserved) for event in recorder.events):
            return
        partitions = [TopicPartition(self._topic, number) for number in range(self._workload.partitions)]
        if text := await queue_disagreement(self._target.grpc, partitions, self._ledgers, timeout_s):
            recorder.record_violation("invariant", text)

    async def finish_clients(self, timeout_s: float) -> None:
        """Stop the producers, read the whole topic, and give all readers `timeout_s` to receive the same records."""
        await self._require_commits(timeout_s)
        self._stop.set()
        await wait_for_futures(self._producing)
        final = ClientProgress()
        name, setup = self._setup("final-reader", "grpc")
        try:
            await RecordedConsumer(name, setup, final, self._recorder).read_to_end(timeout_s)
        except TimeoutError:
            text = f"a new consumer could not read the topic to its end: it received nothing for {timeout_s:g} s"
            self._recorder.record_violation("no-recovery", text)
        else:
            readers = self.readers.values()
            await wait_while(
                lambda: any(not reader.values >= final.values for reader in readers), timeout_s, self._recorder
            )
            # Only now: an interruption during the wait must not make records look unseen.
            self._recorder.record(FinalRead(self._recorder.now(), name))
        for task in self._reading:
            task.cancel()

    async def _require_commits(self, timeout_s: float) -> None:
        """Wait until commits and settings are accepted again. A cluster that refuses them all would break no rule."""
        recorder, waiting = self._recorder, set(self._committers)
        checked, since = len(recorder.events), recorder.now()

        def still_waiting() -> set[str]:
            nonlocal checked
            new = recorder.events[checked:]
            checked += len(new)
            for event in new:
                match event:
                    case CommitOp(status="ok"):
                        waiting.discard(self._group_of[event.client])
                    case RegisterOp(status="ok", function="write"):
                        waiting.discard(event.client)
            return waiting

        await wait_while(still_waiting, max(timeout_s, COMMITS_MIN_S), self._recorder)
        if still_waiting():
            text = f"{recorder.now() - since:.0f} s after the last fault, no write of {min(waiting)} has been accepted"
            recorder.record_violation("no-recovery", text)


async def wait_while(condition: Callable[[], object], timeout_s: float, recorder: HistoryRecorder) -> None:
    """Return when a condition is false, or after `timeout_s`."""
    deadline = recorder.now() + timeout_s
    while condition() and recorder.now() < deadline:  # noqa: ASYNC110 - cheaper than an event per record
        await asyncio.sleep(POLL_S)


def _only_in_ottla(workload: Workload) -> list[str]:
    """Return the clients of a workload that have no counterpart in the Kafka protocol."""
    kinds = {*workload.producers, *workload.consumers, *(member for group in workload.groups for member in group)}
    return sorted(kinds & {"publish", "read", *UNORDERED}) + ["metadata_clients"] * bool(workload.metadata_clients)
