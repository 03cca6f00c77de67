"""Runs and restarts an `ottla.App` inside the test, and collects its dead letters."""

import asyncio
import inspect
import random
import sys
from contextlib import suppress
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path

from ottla.app.app import App
from ottla.chaos.apps.call_recorder import HandlerCallRecorder, numbers_in
from ottla.chaos.apps.inputs import RecordInput
from ottla.chaos.apps.retry_invariant import RetryInvariant
from ottla.chaos.apps.sdk import SdkAppProducer
from ottla.chaos.clients.ports import POLL_S
from ottla.chaos.errors import ChaosError
from ottla.chaos.history import ERROR_MAX, AppFinished, AppRecordSent
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import ChaosScenario
from ottla.chaos.targets.ports import TEST_RETENTION, ChaosTarget
from ottla.chaos.targets.simulated import SimulatedTarget
from ottla.client.consumer import Consumer
from ottla.client.producer import Producer
from ottla.common.concurrency import wait_for_futures
from ottla.retries import topic_names

MODULE = "ottla_chaos_app"


class PythonApp:
    """Runs one worker of the app from `start_app` until `finish_app`."""

    def __init__(self, scenario: ChaosScenario, target: ChaosTarget, recorder: HistoryRecorder) -> None:
        """Load the app's file. Raises ChaosError."""
        assert scenario.app is not None
        self._workload = workload = scenario.app
        self._timeout_s = scenario.guarantees.recovery_seconds
        self._target = target
        self._recorder = recorder
        self._file = AppFile(workload.file)
        self.watches = ("app-check",) if self._file.has_check else ()
        self._calls = HandlerCallRecorder(recorder, workload.redeliver, random.Random(f"{scenario.seed} app"))
        group = self._file.app.group
        assert isinstance(workload.dead_letters, str)
        self._dead_letters = workload.dead_letters or topic_names.dead_letters(group)
        self.topics = (*workload.topics, topic_names.retry_log(group, workload.topics[0]), self._dead_letters)
        self._invariant = RetryInvariant(group, workload.topics[0], self._calls.handled)
        if isinstance(target, SimulatedTarget):
            target.invariants.of_clients.append(self._invariant)
        self._sent: set[int] = set()
        self._faults_ended, self._finished = asyncio.Event(), asyncio.Event()
        self._sending: asyncio.Task[None]
        self._working: asyncio.Task[None]

    async def start_app(self, tasks: asyncio.TaskGroup, partitions: int, replicas: int) -> None:
        """Create the topics, and start the app and its producer. Raises ClientError."""
        for topic in self._workload.topics:
            await self._target.admin.create_topic(topic, partitions, replicas, TEST_RETENTION)
        self._file.app.redirect(self._target.grpc, self._calls)
        self._sending, self._working = tasks.create_task(self._send_records()), tasks.create_task(self._run_worker())

    async def _send_records(self) -> None:
        async with Producer(self._target.grpc) as producer:
            records = RecordInput(self._workload, SdkAppProducer(producer), 0, self._recorder, self._record_ack)
            await records.send_until(self._faults_ended)

    def _record_ack(self, sent: AppRecordSent) -> None:
        # A record without an acknowledgement is promised nothing.
        if sent.status == "ok":
            self._invariant.record_sent(sent.number, sent.partition, sent.offset)
            self._sent.add(sent.number)
            self._recorder.record(sent)

    async def _run_worker(self) -> None:
        try:
            while not self._finished.is_set():
                async with self._file.app:
                    with suppress(TimeoutError):
                        async with asyncio.timeout(self._workload.restart_every):
                            await self._faults_ended.wait()
                        await self._finished.wait()
        except Exception as error:  # noqa: BLE001 - it becomes the verdict
            self._recorder.record_violation("crash", f"the app ended with {error!r:.{ERROR_MAX}}")

    async def finish_app(self) -> None:
        """Wait until every record is finished, or none has been for a while. Then stop the app and check it."""
        self._faults_ended.set()
        await wait_for_futures([self._sending])
        if self._working.done():
            return
        now, dead_letters = self._recorder.now, set[int]()
        async with Consumer(
            self._target.grpc, group_id="ottla-chaos-dead-letters", resolve_claim_checks=False
        ) as consumer:
            await consumer.subscribe(self._dead_letters)
            left, deadline = len(self._sent), now() + self._timeout_s
            while left and now() < deadline:
                for record in await consumer.poll(POLL_S):
                    dead_letters.update(numbers_in(record.headers))
                before, left = left, len(self._sent - self._calls.handled - dead_letters)
                if left < before:
                    deadline = now() + self._timeout_s
        self._finished.set()
        await wait_for_futures([self._working])
        self._recorder.record(AppFinished(now(), tuple(sorted(dead_letters))))
        if failure := await self._file.run_check():
            self._recorder.record_violation("app-check", f"check() raised {failure:.{ERROR_MAX}}")


class AppFile:
    """A Python file with an app. Each object executes it again, so that no seed sees the variables of another."""

    def __init__(self, file: str) -> None:
        """Execute the file, or the default app if the name is empty. Raises ChaosError."""
        path = Path(file).absolute() if file else Path(__file__).with_name("flaky.py")
        spec = spec_from_file_location(MODULE, path)
        if spec is None or spec.loader is None or not path.is_file():
            raise ChaosError(f"there is no Python file {path}: correct `file` in the scenario's [app]")
        if file and str(path.parent) not in sys.path:
            sys.path.insert(0, str(path.parent))
        module = sys.modules[MODULE] = module_from_spec(spec)
        try:
            spec.loader.exec_module(module)
        except Exception as error:
            raise ChaosError(f"{file} cannot be loaded: {error!r}") from error
        app = getattr(module, "app", None)
        if not isinstance(app, App):
            raise ChaosError(f"{file} has no app: define it as `app = ottla.App(...)`")
        self.app = app
        self._check = getattr(module, "check", None)
        self.has_check = self._check is not None

    async def run_check(self) -> str:
        """Call the file's function `check`, if it has one. Returns its exception as text, or ""."""
        try:
            if self._check is not None and inspect.isawaitable(result := self._check()):
                await result
        except Exception as error:  # noqa: BLE001 - it becomes the verdict
            return repr(error)
        return ""
