"""A job queue in which some keys are always busy, and whose workers have outages in which they nack everything.

Their backlog alternates with more jobs of other keys than a commit has ranges for, once during the faults and
once after them. So those jobs finish only if the node moves the busy keys to the retry log.

With `control_every`, an operator also limits, pauses and purges the queue until the faults end (`operator.py`).
"""

import asyncio
import itertools
import random
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.clients.workload import wait_while
from ottla.chaos.errors import ChaosError
from ottla.chaos.jobs.controls import ControlTracker
from ottla.chaos.jobs.operator import QueueOperator
from ottla.chaos.jobs.tracker import JOB_WAIT_S, Job, JobTracker
from ottla.chaos.jobs.workers import JobPublisher, JobWorker
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import ChaosScenario
from ottla.chaos.targets.ports import ChaosTarget
from ottla.chaos.targets.simulated import SimulatedTarget
from ottla.retries.core.source_progress import SPANS_MAX

PARTITIONS = 2
BURST_PARTS = range(SPANS_MAX + 30), range(SPANS_MAX + 30, SPANS_MAX + 40)
"""The jobs of the first part fill the ranges, so that those of the second would have to wait."""
BUSY_KEYS, BUSY_JOB_S = 30, 3.0
"""With fewer keys, working off their backlogs would take most of a simulation's time."""
NACK_DELAYS_S = (0.3, 6.0)
"""One waits in memory, and the other in the retry log."""
CALM_AFTER_S = 10.0
LATE_CALL_S = 5.0
CALM_SYNC_S = (0.001, 0.03)
"""The limits of time cannot hold on the simulator's slowest disks, so they get this speed for the check."""
CONTROL_DELAYS_S = {"pull": 1.0, "consume": 3.0}
"""How long a pause or a purge may take. A node that is cut off serves its streams until its lease ends."""


class JobClients:
    """Runs the clients from `start_jobs` until `finish_jobs`."""

    def __init__(self, scenario: ChaosScenario, target: ChaosTarget, prefix: str, recorder: HistoryRecorder) -> None:
        """Name the topic and the group, beginning with `prefix`. Raises ChaosError unless the cluster is simulated."""
        assert scenario.jobs is not None
        if not isinstance(target, SimulatedTarget):
            raise ChaosError("[jobs] checks limits of time that only the simulator can judge: use `ottla simulate`")
        self.topic, self.group = f"{prefix}-jobs", f"{prefix}-workers"
        self._workload = scenario.jobs
        self._seed = scenario.seed
        self._target = target
        self._recorder = recorder
        self._rng = random.Random(f"{scenario.seed} jobs")
        self._tracker = JobTracker(ControlTracker(CONTROL_DELAYS_S[scenario.jobs.call]))
        self._operator: QueueOperator | None = None
        self._controlling: asyncio.Task[None] | None = None
        self._keys = (f"order {number}" for number in itertools.count())
        self._bursts = asyncio.Queue[str](2)  # How the busy keys of each begin.
        self._busy_s = BUSY_JOB_S
        self._nack_delay_s = 0.0
        self._producing: list[asyncio.Task[None]] = []
        self._working: list[asyncio.Task[None]] = []

    async def create_topic(self, replicas: int, config: Mapping[str, str]) -> None:
        """Create the topic, and limit the group. Raises ClientError."""
        await self._target.admin.create_topic(self.topic, PARTITIONS, replicas, {**config, "retention.ms": "-1"})
        if self._workload.control_every:
            rng = random.Random(f"{self._seed} jobs operator")
            self._operator = QueueOperator(self._target.grpc, self.group, self._tracker.controls, rng)
            if self._workload.call == "pull":
                await self._operator.set_limits()

    def start_jobs(self, tasks: asyncio.TaskGroup) -> None:
        """Start the publisher, the workers and their outages."""
        self._bursts.put_nowait("busy")
        self._producing = [tasks.create_task(self._publish()), tasks.create_task(self._cause_outages())]
        self._working = [tasks.create_task(self._work(number)) for number in range(self._workload.workers)]
        if self._operator is not None:
            self._controlling = tasks.create_task(self._operator.run_controls(self._workload.control_every))

    async def finish_jobs(self, timeout_s: float) -> None:
        """Check that the calm queue moves, and then that its workers can finish every job."""
        tracker, now_s = self._tracker, asyncio.get_running_loop().time
        with self._usual_speed():
            await self._end_controls(timeout_s)
            await asyncio.sleep(CALM_AFTER_S)
            tracker.calm_from_s = now_s()
            self._bursts.put_nowait("busy when calm")
            await asyncio.sleep(max(NACK_DELAYS_S) + 2 * JOB_WAIT_S)
            tracker.check_waiting_jobs(now_s())
            for task in self._producing:
                task.cancel()
            self._busy_s = self._nack_delay_s = 0.0
            await wait_while(lambda: bool(tracker.unfinished), timeout_s, self._recorder)
        for task in self._working:
            task.cancel()
        if tracker.unfinished:
            tracker.mistakes.append(f"{min(tracker.unfinished)} is not finished {timeout_s:g} s after the faults")
        tracker.mistakes += tracker.controls.exceeded_limits()
        if tracker.revivals and not self._may_have_lost_records():
            tracker.mistakes += tracker.revivals
        for text in tracker.mistakes[:1]:
            self._recorder.record_violation("wrong-job", text)
        for text in tracker.stalls[:1]:
            self._recorder.record_violation("stalled-queue", text)

    async def _end_controls(self, timeout_s: float) -> None:
        if self._operator is None or self._controlling is None:
            return
        self._controlling.cancel()
        try:
            async with asyncio.timeout(timeout_s + LATE_CALL_S):
                await self._operator.release()
                # A pause that was cancelled or has failed may still arrive.
                await asyncio.sleep(LATE_CALL_S)
                await self._operator.release()
        except TimeoutError:
            self._tracker.mistakes.append(f"the group cannot be resumed {timeout_s:g} s after the faults")

    def _may_have_lost_records(self) -> bool:
        topics = filter(None, (broker.image.topic(self.topic) for broker in self._target.cluster.brokers()))
        return any(partition.unclean_epoch for topic in topics for partition in topic.partitions.values())

    @contextmanager
    def _usual_speed(self) -> Iterator[None]:
        # A restore point holds the commits of groups for several requests, which the simulator otherwise delays.
        network = self._target.cluster.network
        slow_methods, network.slow_methods = network.slow_methods, {}
        disks = {node.disk: node.disk.sync_seconds for node in self._target.cluster.nodes}
        for disk, sync_s in disks.items():
            disk.sync_seconds = min(sync_s, CALM_SYNC_S)
        yield
        network.slow_methods = slow_methods
        for disk, sync_s in disks.items():
            disk.sync_seconds = sync_s

    def _setup(self, kind: str, name: str) -> ClientSetup:
        return ClientSetup(kind, self._target.grpc, self.topic, PARTITIONS, self.group, f"{self._seed} jobs {name}")

    async def _publish(self) -> None:
        publisher, now_s = JobPublisher(self._setup("publish", "publisher")), asyncio.get_running_loop().time
        await publisher.connect()
        try:
            while True:
                partition = self._rng.randrange(PARTITIONS)
                for jobs in self._next_requests():
                    await asyncio.sleep(self._rng.uniform(0, 2 / self._workload.rate))
                    for job in jobs:
                        self._tracker.on_send(job, now_s())
                    await publisher.publish_jobs(partition, jobs)
                    for job in jobs:
                        self._tracker.on_publish(job, now_s())
        finally:
            await publisher.disconnect()

    def _next_requests(self) -> Iterator[list[Job]]:
        if self._bursts.empty():
            yield [Job(next(self._keys), 0)]
            return
        busy = self._bursts.get_nowait()
        for part in BURST_PARTS:
            backlog = (Job(f"{busy} {number % BUSY_KEYS}", number // BUSY_KEYS) for number in part)
            yield [job for slow in backlog for job in (slow, Job(next(self._keys), 0))]

    async def _cause_outages(self) -> None:
        while True:
            await asyncio.sleep(self._rng.uniform(0, 2 * self._workload.outage_every))
            self._nack_delay_s = self._rng.choice(NACK_DELAYS_S)
            await asyncio.sleep(self._rng.uniform(0.1, 1.5))
            self._nack_delay_s = 0.0

    async def _work(self, number: int) -> None:
        worker = JobWorker(
            self._setup(self._workload.call, f"worker {number}"),
            self._tracker,
            lambda job: self._busy_s if job.key.startswith("busy") else 0.0,
            lambda: self._nack_delay_s,
            postpones=self._operator is not None and number % 2 == 1,
        )
        await worker.connect()
        try:
            await worker.run_jobs()
        finally:
            await worker.disconnect()
