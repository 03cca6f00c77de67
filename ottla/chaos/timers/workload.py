"""Clients that schedule, replace and cancel records, often just when they are due, and that repeat old requests."""

import asyncio
import itertools
import random
from collections import deque
from collections.abc import Mapping
from contextlib import aclosing, suppress
from typing import Any

from ottla.chaos.clients.messaging import RETRY_S
from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.clients.reading import ReadClient
from ottla.chaos.errors import ChaosError
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import ChaosScenario
from ottla.chaos.targets.ports import ChaosTarget
from ottla.chaos.timers.ledger import Appeared, TimerLedger
from ottla.client.errors import ClientError
from ottla.common.clock import wall_ms
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record

PARTITIONS = 2
NAMES = 2
DELAYS_MS = (1, 100, 500, 2000, 3_600_000)
CRON = "*/2 * * * * *"
REPEAT_WITHIN_S = 120.0
"""Well within the five minutes for which the nodes remember a request."""
SOON_MS = 10_000
POLL_S = 0.5


class TimerClient(ReadClient):
    """Repeats each request until it is answered, so that it always knows what waits under its names."""

    def __init__(self, setup: ClientSetup, ledger: TimerLedger) -> None:
        super().__init__(setup)
        self._timers = ledger
        self._rng = random.Random(setup.seed)
        self._values = (f"{setup.kind}/{number}" for number in itertools.count())
        self._answered: deque[tuple[float, str, Any, Any]] = deque(maxlen=5)
        self.cron_value = next(self._values)

    async def ask(self, method: str, request: Any) -> Any:
        """Return the response to a request about the topic."""
        if method != "CountScheduled":
            request.topic = self._setup.topic
        while True:
            with suppress(ClientError):
                return await self._call_with_retries(method, request)

    async def _change(self, method: str, request: Any) -> Any:
        request.request_id, began_s = next(self._values), asyncio.get_running_loop().time()
        response = await self.ask(method, request)
        self._answered.append((began_s, method, request, response))
        return response

    async def take_step(self) -> None:
        """Do one random thing."""
        steps = self._schedule, self._cancel, self._publish_and_cancel, self._repeat, self.set_cron
        await self._rng.choices(steps, (8, 4, 2, 3, 1))[0]()

    def _name(self) -> str:
        return f"{self._setup.kind} {self._rng.randrange(NAMES)}"

    async def _schedule(self) -> None:
        name, value = self._name(), next(self._values)
        record = Record(key_text=value, value_text=value)
        request = pb.ScheduleRequest(name=name, record=record, delay_ms=self._rng.choice(DELAYS_MS))
        previous = (await self._change("Schedule", request)).previous
        self._timers.on_stopped(name, is_cancelled=previous == pb.SCHEDULED_OUTCOME_CANCELLED)
        self._timers.on_stored(value, name)

    async def _cancel(self) -> None:
        answer = await self._change("CancelScheduled", pb.CancelScheduledRequest(name=(name := self._name())))
        self._timers.on_stopped(name, is_cancelled=answer.outcome == pb.SCHEDULED_OUTCOME_CANCELLED)

    async def _publish_and_cancel(self) -> None:
        key, values = next(self._values), list(itertools.islice(self._values, self._rng.choice((1, 3))))
        records = [Record(key_text=key, value_text=value) for value in values]
        await self._change("Publish", pb.PublishRequest(records=records, delay_ms=self._rng.choice(DELAYS_MS)))
        for value in values:
            self._timers.on_stored(value)
        for waiting in (await self.ask("ListScheduled", pb.ListScheduledRequest(key_text=key, text=True))).records[:1]:
            answer = await self._change("CancelScheduled", pb.CancelScheduledRequest(id=waiting.id))
            is_cancelled = answer.outcome == pb.SCHEDULED_OUTCOME_CANCELLED
            self._timers.on_stopped(waiting.record.value_text, is_cancelled=is_cancelled)

    async def _repeat(self) -> None:
        if not self._answered:
            return
        began_s, method, request, response = self._rng.choice(self._answered)
        with suppress(ClientError):
            if asyncio.get_running_loop().time() - began_s > REPEAT_WITHIN_S:
                return
            # The repeat of a delivered batch with a cancelled record is refused, as it now differs from the topic's.
            async with self._node() as stub:
                if await getattr(stub, method)(request, timeout=SOON_MS / 1000) != response:
                    self._timers.mistakes.append(f"the repeat of {method} {request.request_id} has got another answer")

    async def set_cron(self) -> None:
        """Send the client's schedule again, or a changed one."""
        if self._rng.random() < 0.5:
            self.cron_value = next(self._values)
        record = Record(key_text=self._setup.kind, value_text=self.cron_value)
        await self._change("Schedule", pb.ScheduleRequest(name=self._setup.kind, record=record, cron=CRON))
        self._timers.on_stored(self.cron_value, repeats=True)

    async def read_topic(self) -> list[Appeared]:
        """Return all records."""
        while True:
            with suppress(ClientError):
                log, request = list[Appeared](), pb.ReadRequest(text=True, stop_when_caught_up=True)
                async with aclosing(self.read_responses(request)) as responses:
                    async for response in responses:
                        log += (Appeared(each.record.value_text, each.record.timestamp_ms) for each in response.records)
                        if response.caught_up:
                            return log
            await asyncio.sleep(RETRY_S)


class TimerClients:
    """Runs the clients from `start_timers` until `finish_timers`."""

    def __init__(self, scenario: ChaosScenario, target: ChaosTarget, prefix: str, recorder: HistoryRecorder) -> None:
        """Name the topic, beginning with `prefix`."""
        assert scenario.timers is not None
        self.topic = f"{prefix}-timers"
        self._workload = scenario.timers
        self._seed = scenario.seed
        self._target = target
        self._recorder = recorder
        self._ledger = TimerLedger()
        self._stop = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []
        self._waits_for = ""

    async def create_topic(self, replicas: int, config: Mapping[str, str]) -> None:
        """Create the topic. Raises ClientError, and ChaosError for a cluster without gRPC."""
        if not self._target.grpc:
            raise ChaosError(f"[timers] needs Ottla's gRPC API, which {self._target.description} lacks: remove it")
        await self._target.admin.create_topic(self.topic, PARTITIONS, replicas, {**config, "retention.ms": "-1"})

    def start_timers(self, tasks: asyncio.TaskGroup) -> None:
        """Start the clients."""
        self._tasks = [tasks.create_task(self._run_client(f"timer{n}")) for n in range(self._workload.clients)]

    async def finish_timers(self, timeout_s: float) -> None:
        """Stop the clients, cancel what is not due soon, and check the log."""
        self._stop.set()
        client = await self._connect("last")
        try:
            async with asyncio.timeout(timeout_s + SOON_MS / 1000):
                await self._drain_and_check(client)
        except TimeoutError:
            self._recorder.record_violation("no-recovery", f"{self._waits_for} within {timeout_s:g} s after the faults")
        finally:
            for task in self._tasks:
                task.cancel()
            await client.disconnect()

    async def _drain_and_check(self, client: TimerClient) -> None:
        self._waits_for = "a client with a cron schedule has got no answer or no further run"
        await asyncio.gather(*self._tasks)
        self._waits_for = "scheduled records that are due have not appeared"
        while any(  # noqa: ASYNC110 - only the nodes know
            waiting.deliver_at.ToMilliseconds() < wall_ms() + SOON_MS
            for waiting in (await client.ask("ListScheduled", pb.ListScheduledRequest(page_size=1))).records
        ):
            await asyncio.sleep(POLL_S)
        answer = await client.ask("CancelScheduled", pb.CancelScheduledRequest(all=True, request_id="last"))
        self._waits_for = "the count of scheduled records has not reached 0"
        while (await client.ask("CountScheduled", pb.CountScheduledRequest(topics=[self.topic]))).topics:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
        for problem in itertools.islice(self._ledger.problems(await client.read_topic(), answer.cancelled), 1):
            self._recorder.record_violation("wrong-timer", problem)

    async def _connect(self, name: str) -> TimerClient:
        setup = ClientSetup(name, self._target.grpc, self.topic, PARTITIONS, seed=f"{self._seed} timers {name}")
        await (client := TimerClient(setup, self._ledger)).connect()
        return client

    async def _run_client(self, name: str) -> None:
        client, rng = await self._connect(name), random.Random(f"{self._seed} timer pauses {name}")
        try:
            while not self._stop.is_set():
                await client.take_step()
                await asyncio.sleep(rng.expovariate(self._workload.rate))
            await client.set_cron()
            since_ms = wall_ms()
            while not any(  # noqa: ASYNC110 - only the nodes know
                value == client.cron_value and at_ms > since_ms for value, at_ms in await client.read_topic()
            ):
                await asyncio.sleep(POLL_S)
            await client.ask("CancelScheduled", pb.CancelScheduledRequest(name=name))
        finally:
            await client.disconnect()
