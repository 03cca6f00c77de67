"""Clients that read a few orders with Get, and change them with PublishAtomicConditional.

Each order is a register for the linearizability checker, and each change sets it to a new number or deletes it. A
change whose answer stays unknown enters the history at the end: it has happened if and only if its job has appeared. So
that checker also finds a job without its change, and a change without its job.
"""

import asyncio
import itertools
import random
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from typing import Any

import grpc.aio
from msgspec.structs import replace

from ottla.chaos.clients.messaging import CALL_TIMEOUT_S, RETRY_S
from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.clients.reading import ReadClient
from ottla.chaos.errors import ChaosError
from ottla.chaos.history import OpStatus, RegisterOp
from ottla.chaos.orders.changes import effects_of, has_committed, missing_effects, problems
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import ChaosScenario
from ottla.chaos.targets.ports import ChaosTarget
from ottla.client.errors import ClientError
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record

PARTITIONS = 2
DELAYS_MS = (1, 300, 2000)
DELETE_CHANCE, REPEAT_CHANCE = 0.1, 0.2
ATTEMPTS = (1, 4, 4, 4)
"""How often a client may send one change. If it gives up, it may leave a transaction open."""
PATIENCE_S = (0.5, 2.0, CALL_TIMEOUT_S)
POLL_S = 0.5


@dataclass
class _Shop:
    """What the clients share."""

    topic: str
    jobs_topic: str
    recorder: HistoryRecorder
    numbers: Iterator[int] = field(default_factory=itertools.count)
    answers: dict[int, OpStatus] = field(default_factory=dict)
    """By the number of the change."""
    unknown: dict[int, RegisterOp] = field(default_factory=dict)


class OrderClient(ReadClient):
    """Makes each call at a random node."""

    def __init__(self, setup: ClientSetup, shop: _Shop) -> None:
        super().__init__(setup)
        self._shop = shop
        self._rng = random.Random(setup.seed)

    def _call(self, method: str, request: object) -> Any:
        return getattr(self._rng.choice(self._stubs), method)(request, timeout=self._rng.choice(PATIENCE_S))

    async def read_order(self, key: str) -> tuple[int | None, str] | None:
        """Return an order's value and its cursor; None after a failure."""
        recorder, start = self._shop.recorder, self._shop.recorder.now()
        try:
            response = await self._call("Get", pb.GetRequest(topic=self._shop.topic, key_text=key))
        except grpc.aio.AioRpcError:
            return None
        value = int(response.record.value) if response.HasField("record") else None
        recorder.record(RegisterOp(recorder.now(), start, self._setup.kind, key, "read", value, "ok"))
        return value, response.cursor

    async def overwrite_order(self, key: str) -> None:
        """Publish a new value without a condition."""
        recorder, start, number = self._shop.recorder, self._shop.recorder.now(), next(self._shop.numbers)
        request = pb.PublishRequest(topic=self._shop.topic, records=[Record(key_text=key, value_text=str(number))])
        status: OpStatus = "info"
        with suppress(grpc.aio.AioRpcError):
            await self._call("Publish", request)
            status = "ok"
        recorder.record(RegisterOp(recorder.now(), start, self._setup.kind, key, "write", number, status))

    async def change_order(self, key: str, expected: int | None, cursor: str) -> OpStatus:
        """Send a change with its job and its timer, and return whether it has committed, or "info"."""
        shop, rng = self._shop, self._rng
        start, number = shop.recorder.now(), next(shop.numbers)
        value = None if rng.random() < DELETE_CHANCE else number
        request = pb.PublishAtomicConditionalRequest(cursor=cursor, request_id=f"{shop.topic} {number}")
        request.publish.topic = shop.topic
        request.publish.records.add(key_text=key, value_text=None if value is None else str(value))
        for effect, delay_ms in zip(effects_of(number), (0, rng.choice(DELAYS_MS)), strict=False):
            request.others.add(topic=shop.jobs_topic, delay_ms=delay_ms).records.add(key_text=key, value_text=effect)
        status: OpStatus = "info"
        shop.answers[number] = status
        for _ in range(rng.choice(ATTEMPTS)):
            if (status := await self._send(request)) != "info":
                break
        shop.answers[number] = status
        operation = RegisterOp(shop.recorder.now(), start, self._setup.kind, key, "cas", value, status, expected)
        if status == "info":
            shop.unknown[number] = operation
            return status
        shop.recorder.record(operation)
        if rng.random() < REPEAT_CHANCE and await self._send(request) not in (status, "info"):
            shop.recorder.record_violation("torn-change", f"the repeat of change {number} has got another answer")
        return status

    async def _send(self, request: pb.PublishAtomicConditionalRequest) -> OpStatus:
        try:
            await self._call("PublishAtomicConditional", request)
        except grpc.aio.AioRpcError as error:
            return "fail" if error.code() is grpc.StatusCode.ABORTED else "info"
        return "ok"

    async def read_effects(self) -> Counter[str] | None:
        """Count the values in the topic of jobs; None after a failure, or while timers wait."""
        effects, request = Counter[str](), pb.ReadRequest(text=True, stop_when_caught_up=True)
        with suppress(ClientError):
            counts = await self._call_with_retries(
                "CountScheduled", pb.CountScheduledRequest(topics=[self._setup.topic])
            )
            async with aclosing(self.read_responses(request)) as responses:
                async for response in responses:
                    effects.update(each.record.value_text for each in response.records)
                    if response.caught_up:
                        return None if counts.topics else effects
        return None


class OrderClients:
    """Runs the clients from `start_orders` until `finish_orders`."""

    def __init__(self, scenario: ChaosScenario, target: ChaosTarget, prefix: str, recorder: HistoryRecorder) -> None:
        """Name the topics, beginning with `prefix`."""
        assert scenario.orders is not None
        self.topics = f"{prefix}-orders", f"{prefix}-order-jobs"
        self._shop = _Shop(*self.topics, recorder)
        self._workload = scenario.orders
        self._seed = scenario.seed
        self._target = target
        self._keys = [f"order {number}" for number in range(self._workload.keys)]
        self._stop = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []

    async def create_topics(self, replicas: int, config: Mapping[str, str]) -> None:
        """Create the topics. Raises ClientError, and ChaosError for a cluster without gRPC."""
        if not self._target.grpc:
            raise ChaosError(f"[orders] needs Ottla's gRPC API, which {self._target.description} lacks: remove it")
        config = {**config, "retention.ms": "-1"}
        for topic, own_config in zip(self.topics, (self._workload.topic_config, {}), strict=True):
            await self._target.admin.create_topic(topic, PARTITIONS, replicas, config | own_config)

    def start_orders(self, tasks: asyncio.TaskGroup) -> None:
        """Start the clients. Every other one only reads."""
        for number in range(self._workload.clients):
            self._tasks.append(tasks.create_task(self._run_client(f"orders{number}", writes=not number % 2)))

    async def finish_orders(self, timeout_s: float) -> None:
        """Stop the clients, and compare their changes with the jobs and timers."""
        self._stop.set()
        await asyncio.gather(*self._tasks)
        shop, client, effects = self._shop, await self._connect("last"), None
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                # No earlier change can commit after these.
                for key in self._keys:
                    while not (state := await client.read_order(key)) or await client.change_order(key, *state) != "ok":  # noqa: ASYNC110
                        await asyncio.sleep(RETRY_S)
                while effects is None or any(missing_effects(shop.answers, effects)):
                    await asyncio.sleep(POLL_S)
                    effects = await client.read_effects() or effects
        await client.disconnect()
        if effects is None:
            text = f"the orders could not be changed, or their timers still wait, {timeout_s:g} s after the faults"
            shop.recorder.record_violation("no-recovery", text)
        else:
            for problem in itertools.islice(problems(shop.answers, effects), 1):
                shop.recorder.record_violation("torn-change", problem)
        for number, operation in shop.unknown.items():
            status = "info" if effects is None else "ok" if has_committed(number, effects) else "fail"
            shop.recorder.record(replace(operation, time=shop.recorder.now(), status=status))

    async def _connect(self, name: str) -> OrderClient:
        setup = ClientSetup(name, self._target.grpc, self._shop.jobs_topic, PARTITIONS, seed=f"{self._seed} {name}")
        await (client := OrderClient(setup, self._shop)).connect()
        return client

    async def _run_client(self, name: str, *, writes: bool) -> None:
        client, rng = await self._connect(name), random.Random(f"{self._seed} steps of {name}")
        try:
            while not self._stop.is_set():
                key = rng.choice(self._keys)
                state = await client.read_order(key)
                # Others may change the order meanwhile.
                await asyncio.sleep(rng.expovariate(self._workload.rate))
                if writes and rng.random() < self._workload.overwrites:
                    await client.overwrite_order(key)
                elif writes and state:
                    await client.change_order(key, *state)
                    await client.read_order(key)
        finally:
            await client.disconnect()
