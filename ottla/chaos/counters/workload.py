"""Clients that increment a few counters by compare-and-set: they read a counter, and publish the next value on the
condition that nobody else has.
"""

import asyncio
import itertools
import random
from collections.abc import Iterator, Mapping
from contextlib import aclosing, suppress

import grpc.aio

from ottla.chaos.clients.messaging import CALL_TIMEOUT_S, RETRY_S
from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.clients.reading import ReadClient
from ottla.chaos.counters.increments import Increment, Increments, Place
from ottla.chaos.errors import ChaosError
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario import ChaosScenario
from ottla.chaos.targets.ports import ChaosTarget
from ottla.client.errors import ClientError, DeliveryTimeoutError, NoBrokerError, UnknownOutcomeError
from ottla.client.table.table import Table
from ottla.common.concurrency import run_to_their_ends, wait_for_futures
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.log_pb2 import Record

PARTITIONS = 2
STALE_CHANCE = 0.2
"""How often a client decides without catching up."""
REPEAT_CHANCE = 0.2
"""How often it sends a request again later, as if the answer had been lost."""
TABLE_TIMEOUT_S = 10.0


class CounterClient(ReadClient):
    """Keeps the value of each counter at its cursor."""

    def __init__(self, setup: ClientSetup, increments: Increments, only_key: str = "") -> None:
        """With `only_key`, the client reads no other counter."""
        super().__init__(setup)
        self._only_key = only_key
        self._increments = increments
        self._request_ids = (f"{setup.kind}-{number}" for number in itertools.count())
        self._values: dict[str, int] = {}
        self._cursor = ""
        self.records: set[tuple[Place, Increment]] = set()

    async def catch_up(self) -> None:
        """Read to the end of the topic. Raises ClientError."""
        request = pb.ReadRequest(cursor=self._cursor, key_text=self._only_key, text=True, stop_when_caught_up=True)
        async with aclosing(self.read_responses(request)) as responses:
            async for response in responses:
                for received in response.records:
                    increment = Increment.parse(received.record.key_text, received.record.value_text)
                    self._values[increment.key] = increment.value
                    self.records.add(((received.partition, received.record.offset), increment))
                self._cursor = response.cursor
                if response.caught_up:
                    return

    def decide(self, key: str) -> tuple[Increment, str]:
        """Return the next increment of a counter, and the cursor that it rests on."""
        return Increment(key, self._values.get(key, 0) + 1, next(self._request_ids)), self._cursor

    async def publish(self, increment: Increment, cursor: str) -> bool:
        """Send a request once, and return whether it is stored. Raises ClientError if that is unknown."""
        record = Record(key_text=increment.key, value_text=increment.text)
        publish = pb.PublishRequest(topic=self._setup.topic, records=[record], request_id=increment.request_id)
        request = pb.PublishConditionalRequest(publish=publish, cursor=cursor)
        async with self._node() as stub:
            try:
                (published,) = (await stub.PublishConditional(request, timeout=CALL_TIMEOUT_S)).published.records
            except grpc.aio.AioRpcError as error:
                if error.code() is not grpc.StatusCode.ABORTED:
                    raise
                self._increments.aborted.add(increment)
                return False
        self._increments.acknowledged.add(((published.partition, published.offset), increment))
        return True


class CounterClients:
    """Runs the clients from `start_counters` until `finish_counters`."""

    def __init__(self, scenario: ChaosScenario, target: ChaosTarget, prefix: str, recorder: HistoryRecorder) -> None:
        """Name the topic, beginning with `prefix`."""
        assert scenario.counters is not None
        self.topic = f"{prefix}-counters"
        self._workload = scenario.counters
        self._seed = scenario.seed
        self._target = target
        self._recorder = recorder
        self._keys = [f"counter-{number}" for number in range(self._workload.keys)]
        self._increments = Increments()
        self._stop = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []

    async def create_topic(self, replicas: int, config: Mapping[str, str]) -> None:
        """Create the topic. Raises ClientError, and ChaosError for a cluster without gRPC."""
        if not self._target.grpc:
            raise ChaosError(f"[counters] needs Ottla's gRPC API, which {self._target.description} lacks: remove it")
        config = {**config, "retention.ms": "-1", **self._workload.topic_config}
        await self._target.admin.create_topic(self.topic, PARTITIONS, replicas, config)

    def start_counters(self, tasks: asyncio.TaskGroup) -> None:
        """Start the clients. Of every four, one reads and increments only one counter, and one uses the SDK's table."""
        for number in range(self._workload.clients):
            name, only_key = f"client{number}", self._keys[number % len(self._keys)] if number % 4 == 2 else ""
            client = self._run_table(name) if number % 4 == 3 else self._run_client(name, only_key)
            self._tasks.append(tasks.create_task(client))

    async def finish_counters(self, timeout_s: float) -> None:
        """Stop the clients, increment a counter once more, and check the log."""
        self._stop.set()
        await wait_for_futures(self._tasks)
        client = await self._connect("last")
        try:
            async with asyncio.timeout(timeout_s):
                await self._increment_and_read(client)
        except TimeoutError:
            text = f"no counter could be incremented within {timeout_s:g} s after the faults"
            self._recorder.record_violation("no-recovery", text)
            return
        finally:
            await client.disconnect()
        is_compacted = "compact" in self._workload.topic_config.get("cleanup.policy", "")
        for problem in itertools.islice(self._increments.problems(client.records, is_compacted=is_compacted), 1):
            self._recorder.record_violation("lost-update", problem)

    async def _increment_and_read(self, client: CounterClient) -> None:
        while True:
            with suppress(ClientError):
                await client.catch_up()
                if await client.publish(*client.decide(self._keys[0])):
                    await client.catch_up()
                    return
            await asyncio.sleep(RETRY_S)

    async def _connect(self, name: str, only_key: str = "") -> CounterClient:
        setup = ClientSetup(name, self._target.grpc, self.topic, PARTITIONS, seed=f"{self._seed} counters {name}")
        client = CounterClient(setup, self._increments, only_key)
        await client.connect()
        return client

    async def _run_client(self, name: str, only_key: str) -> None:
        client, rng = await self._connect(name, only_key), random.Random(f"{self._seed} increments {name}")
        repeats: list[tuple[Increment, str]] = []

        async def send(increment: Increment, cursor: str) -> None:
            try:
                await client.publish(increment, cursor)
                is_repeated = rng.random() < REPEAT_CHANCE
            except ClientError:
                is_repeated = rng.random() > REPEAT_CHANCE
            if is_repeated:
                repeats.append((increment, cursor))

        try:
            while not self._stop.is_set():
                # Faults cause errors, after which the client decides with what it has.
                with suppress(ClientError):
                    if rng.random() > STALE_CHANCE:
                        await client.catch_up()
                # Requests that are sent together reach the leader in one round.
                requests = [client.decide(only_key or rng.choice(self._keys)) for _ in range(rng.randint(1, 3))]
                requests += [repeats.pop(0) for _ in repeats[:2]]
                await asyncio.gather(*(send(increment, cursor) for increment, cursor in requests if cursor))
                await asyncio.sleep(rng.uniform(0, 4 / self._workload.rate))
        finally:
            self._increments.read |= client.records
            await client.disconnect()

    async def _run_table(self, name: str) -> None:
        rng = random.Random(f"{self._seed} increments {name}")
        request_ids = (f"{name}-{number}" for number in itertools.count())
        while not self._stop.is_set():
            try:
                async with Table(self.topic, self._target.grpc, timeout_s=TABLE_TIMEOUT_S) as table:
                    while not self._stop.is_set():
                        keys = rng.choices(self._keys, k=rng.randint(1, 3))
                        await run_to_their_ends(self._increment(table, key, request_ids) for key in keys)
                        await asyncio.sleep(rng.uniform(0, 4 / self._workload.rate))
            except NoBrokerError:
                continue  # A fault has kept the table from catching up at its start.
            except ClientError as error:
                self._recorder.record_violation("no-recovery", f"the table of {name} has failed for good: {error}")
                return

    async def _increment(self, table: Table, key: str, request_ids: Iterator[str]) -> None:
        results: list[Increment] = []

        def increment(old_value: bytes | None) -> bytes:
            count = 0
            if old_value is not None:
                self._increments.shown.add(shown := Increment.parse(key, old_value.decode()))
                count = shown.value
            results.append(Increment(key, count + 1, next(request_ids)))
            return results[-1].text.encode()

        try:
            await table.update(key.encode(), increment)
            self._increments.shown.add(stored := results.pop())
            if Increment.parse(key, table.get(key.encode(), b"0 none").decode()).value < stored.value:
                text = f"a table does not show request {stored.request_id}, although its update has returned"
                self._recorder.record_violation("lost-update", text)
        except UnknownOutcomeError:
            results.pop()
        except DeliveryTimeoutError:
            pass  # Nothing is stored, which the check of `aborted` verifies.
        self._increments.aborted.update(results)
