"""Clients of MessagingService on simulated brokers, and the invariants under node, disk and network faults:

M1: a request id's records are in the log once, however often and to whichever node the request was sent.
M2: a record is not delivered again after its acknowledgment was confirmed.
M3: the next record of a key is delivered only after the previous one is settled.
M4: all records are delivered eventually.
"""

import asyncio
import random
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

import grpc
import grpc.aio

from ottla.cluster.listeners.grpc.errors import status_code
from ottla.cluster.listeners.grpc.handlers.messaging.consume import GrpcConsume
from ottla.cluster.node.broker import Broker
from ottla.errors import OttlaError
from ottla.simulator.cluster import SimCluster
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC, call
from tests.support.callers import ANYBODY
from tests.support.listeners import consume_handler, publish_handler

GROUP = "workers"
PUBLISH_S = 4.0
SILENCE_S = 30.0


class Journal:
    """Each record's history. A key's records are numbered from 1."""

    def __init__(self) -> None:
        self.published: set[tuple[str, int]] = set()
        self.settled: set[tuple[str, int]] = set()
        self.kept: set[tuple[str, int]] = set()
        self.delivered = 0

    def leaves(self, record: pb.ReceivedRecord) -> None:
        """Check M2 and M3 when a node sends a record."""
        which = key, number = _which(record)
        assert which not in self.kept, f"{which} is delivered again after its ack was kept (M2)"
        assert number == 1 or (key, number - 1) in self.settled, (
            f"{which} comes before the one before it is settled (M3)"
        )

    def comes(self, record: pb.ReceivedRecord) -> tuple[str, int]:
        """A client gets a record."""
        self.delivered += 1
        return _which(record)


def _which(record: pb.ReceivedRecord) -> tuple[str, int]:
    return record.record.key_text, int(record.record.value_text)


class Publisher:
    """Publishes the records of some keys, each until it is answered, sometimes at two nodes at once."""

    def __init__(self, cluster: SimCluster, journal: Journal, keys: Iterable[str]) -> None:
        self._cluster = cluster
        self._journal = journal
        self._keys = tuple(keys)
        self._rng = cluster.stream(f"publisher of {self._keys}")

    async def run(self, stop: asyncio.Event) -> None:
        """Publish until `stop` is set and the last request is answered."""
        numbers = dict.fromkeys(self._keys, 0)
        while not stop.is_set():
            key = self._rng.choice(self._keys)
            numbers[key] += 1
            await self.publish(key, numbers[key])
            self._journal.published.add((key, numbers[key]))
            await asyncio.sleep(self._rng.uniform(0.001, 0.05))

    async def publish(self, key: str, number: int) -> None:
        """Publish one record, retrying until it is answered."""
        record = log_pb2.Record(key_text=key, value_text=str(number))
        name = f"{key}/{number}"
        request = pb.PublishRequest(topic=TOPIC, records=[record], request_id=name)
        while True:
            backoff = [self._once(request) for _ in range(self._rng.choice((1, 1, 1, 2)))]
            if any(await asyncio.gather(*backoff)):
                return
            await asyncio.sleep(self._rng.uniform(0.01, 0.1))

    async def _once(self, request: pb.PublishRequest) -> bool:
        brokers = self._cluster.brokers()
        if not brokers:
            return False
        broker = self._rng.choice(brokers)
        listener = publish_handler(broker)
        limit_s = self._rng.choice((0.05, PUBLISH_S))
        work = listener.publish(ANYBODY, request, limit_s)
        try:
            await call(self._cluster, self._rng, broker, work, limit_s)
        except OttlaError, TimeoutError, OSError:
            return False
        return True


class Line:
    """The stream between a client and a node, as the node's handler sees it."""

    is_throttled = False

    def __init__(self, rng: random.Random, journal: Journal) -> None:
        self._rng = rng
        self._journal = journal
        self._up: asyncio.Queue[pb.ConsumeRequest] = asyncio.Queue()
        self._down: asyncio.Queue[pb.ConsumeResponse] = asyncio.Queue(4)

    def peer(self) -> str:
        """Return the client's address."""
        return "ipv4:127.0.0.1:50000"

    async def read(self) -> pb.ConsumeRequest:
        """Node side: receive the client's next request."""
        message = await self._up.get()
        await asyncio.sleep(self._rng.uniform(0.0001, 0.002))
        return message

    async def write(self, message: pb.ConsumeResponse) -> None:
        """Node side: send a response."""
        for record in message.records:
            self._journal.leaves(record)
        await asyncio.sleep(self._rng.uniform(0.0001, 0.002))
        await self._down.put(message)

    def say(self, message: pb.ConsumeRequest) -> None:
        """Client side: send a request."""
        self._up.put_nowait(message)

    async def hear(self) -> pb.ConsumeResponse:
        """Client side: receive the next response."""
        return await self._down.get()

    @property
    def has_more(self) -> bool:
        """Client side: whether a response is waiting."""
        return not self._down.empty()


def subscribe(max_outstanding_records: int) -> pb.ConsumeRequest:
    """Return a client's first request."""
    wanted = pb.Subscription(group=GROUP, topics=[TOPIC], text=True, max_outstanding_records=max_outstanding_records)
    return pb.ConsumeRequest(subscribe=wanted)


class OnlookersLine(Line):
    """The stream of a client that half-closes after its first request, as grpcurl does."""

    async def read(self) -> Any:
        """Node side: receive the first request, then EOF."""
        return None if self._up.empty() else await super().read()


async def look_on(cluster: SimCluster, journal: Journal, broker: Broker) -> list[tuple[str, int]]:
    """Return the records that a broker sends on a half-closed stream, which cannot acknowledge, until it ends."""
    line: Any = OnlookersLine(cluster.stream("onlooker"), journal)
    line.say(subscribe(100))
    listener = consume_handler(broker)
    found = []
    async with asyncio.TaskGroup() as tasks:
        serving = tasks.create_task(listener.serve(ANYBODY, line))
        while not serving.done() or line.has_more:
            with suppress(TimeoutError):
                async with asyncio.timeout(0.1):
                    found += [journal.comes(each) for each in (await line.hear()).records]
    return found


class Worker:
    """Consumes from one node after another; acks, nacks, is slow, and dies now and then."""

    def __init__(self, cluster: SimCluster, journal: Journal, name: str) -> None:
        self._cluster = cluster
        self._journal = journal
        self._rng = cluster.stream(f"worker {name}")
        self._refuses = self._rng.choice((0.05, 0.1, 0.5))
        self.at = 0
        """The node that it talks to."""
        self.calm = False
        """If set, the worker no longer nacks or dies."""

    async def run(self, stop: asyncio.Event) -> None:
        """Consume until `stop` is set."""
        while not stop.is_set():
            brokers = self._cluster.brokers()
            if brokers:
                await self._consume(self._rng.choice(brokers), stop)
            await asyncio.sleep(self._rng.uniform(0.01, 0.1))

    async def _consume(self, broker: Broker, stop: asyncio.Event) -> None:
        self.at = broker.node_id
        line: Any = Line(self._rng, self._journal)
        listener = consume_handler(broker)
        outstanding = self._rng.choice((1, 5, 100))
        line.say(subscribe(outstanding))
        loop = asyncio.get_running_loop()
        serving = loop.create_task(_served(listener, line))
        dies_s = loop.time() + self._rng.expovariate(0.3)
        node = self._cluster.node(broker.node_id)
        out: dict[str, tuple[str, int]] = {}
        try:
            while not serving.done() and node.broker is broker and not stop.is_set():
                if loop.time() > dies_s and not self.calm:
                    return
                try:
                    async with asyncio.timeout(0.1):
                        heard = await line.hear()
                except TimeoutError:
                    continue
                if node.broker is not broker:
                    # Drop a dead broker's last responses.
                    return
                self._take(line, heard, out)
        finally:
            serving.cancel()
            await asyncio.wait((serving,))
            if not serving.cancelled():
                serving.result()

    def _take(self, line: Line, heard: pb.ConsumeResponse, out: dict[str, tuple[str, int]]) -> None:
        self._journal.kept.update(out[each] for each in heard.acked)
        answer = pb.ConsumeRequest()
        for record in heard.records:
            which = out[record.ack_id] = self._journal.comes(record)
            fate = 1.0 if self.calm else self._rng.random()
            if fate < self._refuses:
                answer.nack.add(ack_id=record.ack_id, delay_ms=self._rng.choice((0, 0, 100, 1000, 7000)))
            else:
                self._journal.settled.add(which)
                answer.ack.append(record.ack_id)
        if answer.ack or answer.nack:
            line.say(answer)


async def _served(listener: GrpcConsume, line: Any) -> None:
    try:
        await listener.serve(ANYBODY, line)
    except OttlaError as error:
        if status_code(error) is not grpc.StatusCode.UNAVAILABLE:
            raise
    except OSError:
        # A killed node gets an OSError from its disk.
        return
