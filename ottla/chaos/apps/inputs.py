"""Gives an app its inputs: numbered records from a template, or the requests of a command."""

import asyncio
import itertools
from collections.abc import Callable
from string import Template

from msgspec.structs import replace

from ottla.chaos.apps.call_recorder import NUMBER_HEADER
from ottla.chaos.apps.commands import IdCommand
from ottla.chaos.apps.ports import Acknowledgement, AppProducer
from ottla.chaos.errors import ChaosError
from ottla.chaos.history import AppRecordSent
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import AppWorkload
from ottla.client.errors import ClientError


class _Inputs:
    """Numbers the inputs of one test, and fills in their templates."""

    def __init__(self, workload: AppWorkload, first_id: int, recorder: HistoryRecorder) -> None:
        self._workload = workload
        self._first_id = first_id
        self._recorder = recorder
        self._numbers = itertools.count()
        self._tasks: asyncio.TaskGroup
        self.unanswered = 0

    def _next_input(self) -> tuple[AppRecordSent, Callable[[str], str]]:
        """Return an input without an answer, and the function that fills in a template for it."""
        number, now = next(self._numbers), self._recorder.now()
        values = {"n": number, "id": self._first_id + number, "key": f"key-{number % self._workload.keys}"}

        def fill(template: str) -> str:
            return Template(template).safe_substitute(values)

        return AppRecordSent(now, number, fill(self._workload.key), str(values["id"]), now, status="info"), fill


class RecordInput(_Inputs):
    """Sends records to the app's first topic. It does not slow down when acknowledgements are late."""

    burst_max = 1280

    def __init__(
        self,
        workload: AppWorkload,
        producer: AppProducer,
        first_id: int,
        recorder: HistoryRecorder,
        on_answer: Callable[[AppRecordSent], None],
    ) -> None:
        super().__init__(workload, first_id, recorder)
        self._producer = producer
        self._on_answer = on_answer
        self.suspended = asyncio.Lock()
        """While another task holds it, only bursts are sent."""
        self.failure = ""
        """A clause about the latest record if that has failed, otherwise empty."""

    async def send_until(self, stop: asyncio.Event) -> None:
        """Send at the scenario's rate, and then wait for all acknowledgements. Raises ClientError."""
        async with asyncio.TaskGroup() as self._tasks:
            while not stop.is_set():
                async with self.suspended:
                    await self.send_burst(1)
                await asyncio.sleep(1 / self._workload.rate)

    async def send_burst(self, count: int) -> None:
        """Send further records at once, while `send_until` runs. Raises ClientError."""
        workload = self._workload
        for _ in range(count):
            sent, fill = self._next_input()
            headers = [(name, fill(value).encode()) for name, value in workload.headers.items()]
            headers.append((NUMBER_HEADER, sent.id.encode()))
            record = workload.topics[0], sent.key.encode(), fill(workload.value).encode(), headers
            self._tasks.create_task(self._await_answer(sent, await self._producer.send_record(*record)))
            self.unanswered += 1

    async def _await_answer(self, sent: AppRecordSent, acknowledgement: Acknowledgement) -> None:
        try:
            partition, offset = await acknowledgement()
            sent, self.failure = replace(sent, partition=partition, offset=offset, status="ok"), ""
        except ClientError as error:
            self.failure = f"a record for {self._workload.topics[0]} was not acknowledged: {error}"
        self.unanswered -= 1
        self._on_answer(replace(sent, time=self._recorder.now()))


class CommandInput(_Inputs):
    """Runs the input command again and again. Each run waits for the previous one, except in a burst."""

    burst_max = 20

    def __init__(self, workload: AppWorkload, command: IdCommand, first_id: int, recorder: HistoryRecorder) -> None:
        assert workload.input is not None
        super().__init__(workload, first_id, recorder)
        self._template = workload.input.command
        self._command = command
        self._accepted: set[str] = set()

    @property
    def failure(self) -> str:
        """A clause about the latest run if that has failed, otherwise empty."""
        return self._command.failure

    async def send_until(self, stop: asyncio.Event) -> None:
        """Run the command at most at the scenario's rate, and then wait for all runs. Raises ChaosError."""
        async with asyncio.TaskGroup() as self._tasks:
            while not stop.is_set():
                due = self._recorder.now() + 1 / self._workload.rate
                await self._run_once()
                await asyncio.sleep(due - self._recorder.now())

    async def send_burst(self, count: int) -> None:
        """Start further runs at once, while `send_until` runs."""
        for _ in range(min(count, self.burst_max - self.unanswered)):
            self._tasks.create_task(self._run_once())

    async def _run_once(self) -> None:
        sent, fill = self._next_input()
        self.unanswered += 1
        ids = await self._command.run(fill(self._template))
        self.unanswered -= 1
        sent = replace(sent, time=self._recorder.now())
        if not ids:
            self._recorder.record(sent)
        for input_id in ids or ():
            if input_id in self._accepted:
                raise ChaosError(f"the command for input has printed the id {input_id[:80]!r} twice: use $id in it")
            self._accepted.add(input_id)
            self._recorder.record(replace(sent, id=input_id, status="ok"))
