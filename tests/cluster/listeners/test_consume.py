"""An idle Consume stream sends heartbeats, in virtual time."""

import asyncio
from collections import Counter
from itertools import pairwise
from types import SimpleNamespace
from typing import Any

import pytest

from ottla.cluster.counters import TrafficCounters
from ottla.cluster.limits.send_budget import SendBudget
from ottla.cluster.listeners.grpc.handlers.messaging.consume import (
    MAX_KEEPALIVES_PER_STEP,
    READ_ONLY_JOIN_S,
    GrpcConsume,
)
from ottla.cluster.messaging.consumers.consumer_state import ConsumerState
from ottla.cluster.messaging.consumers.in_flight_records import InFlightLimit
from ottla.cluster.security.authorization.authorizer import AllowAll
from ottla.common.rounds import CALLBACKS_PER_ROUND
from ottla.simulator.loop import simulate
from ottla.v1 import messaging_pb2 as pb
from tests.support.callers import ANYBODY

BEGIN_S = 1000.0
"""The time at which a simulation starts."""


class Rounds:
    """Counts the iterations of the event loop."""

    def __init__(self) -> None:
        self.number = 0

    async def count(self) -> None:
        """Count from now until cancelled."""
        while True:
            self.number += 1
            await asyncio.sleep(0)


class Idle:
    """A consumer that never has records."""

    def __init__(self, rounds: Rounds) -> None:
        self._rounds = rounds
        self.left_in = 0
        self.changed = asyncio.Event()
        self.state = ConsumerState()
        self.limit = InFlightLimit(1000, 1 << 20)
        self.commits = SimpleNamespace(have_outcomes=False)
        self.records = SimpleNamespace(take_deleted=lambda: 0, has_sent_records=False, is_client_busy=False)
        self.partitions = SimpleNamespace(
            refusal=lambda: None, changes=0, claimed=0, lost=SimpleNamespace(error=lambda: None)
        )

    def check_rights(self) -> None:
        pass

    def take_records(self, _max_bytes: int, _records: int) -> tuple[()]:
        return ()

    def abandon(self) -> None:
        self.left_in = self._rounds.number


class Client:
    """The client's end of the stream. heard_s: the times at which messages arrived."""

    def __init__(self, *, stays: bool = True, keepalive_ms: int = 0) -> None:
        self.heard_s: list[float] = []
        self.ended_s = 0.0
        self._stays = stays
        self._keepalive_ms = keepalive_ms
        self._subscribes = True

    def peer(self) -> str:
        """Return the client's address."""
        return "ipv4:127.0.0.1:50000"

    async def read(self) -> Any:
        if self._subscribes:
            self._subscribes = False
            return pb.ConsumeRequest(
                subscribe=pb.Subscription(group="g", topics=["t"], keepalive_ms=self._keepalive_ms)
            )
        if self._stays:
            await asyncio.Event().wait()
        return None

    async def write(self, message: pb.ConsumeResponse) -> None:
        assert message == pb.ConsumeResponse()
        self.heard_s.append(asyncio.get_running_loop().time())


def serve(*clients: Client, stirs: bool = True) -> list[Idle]:
    """Serve the clients for 30 seconds, then disconnect them all. stirs: keep waking the consumers without records."""
    opened: list[Idle] = []
    rounds = Rounds()

    def open_one(*_: object) -> Idle:
        opened.append(Idle(rounds))
        return opened[-1]

    async def refresh_topics(_topics: object) -> bool:
        return True

    async def run() -> None:
        image = SimpleNamespace(topics_by_name={"t": None})
        node: Any = SimpleNamespace(open=open_one, image=image, refresh_topics=refresh_topics)
        consume = GrpcConsume(node, node, AllowAll(), TrafficCounters(), SendBudget())

        async def hold(client: Any) -> None:
            await consume.serve(ANYBODY, client)
            client.ended_s = asyncio.get_running_loop().time()

        async with asyncio.TaskGroup() as tasks:
            serving = [tasks.create_task(hold(each)) for each in clients]
            for _ in range(300):
                await asyncio.sleep(0.1)
                for each in opened if stirs else ():
                    each.changed.set()
            for task in serving:
                task.cancel()
            counting = tasks.create_task(rounds.count())
            await asyncio.wait(serving)
            counting.cancel()

    simulate(run())
    return opened


@pytest.mark.parametrize(("keepalive_ms", "promised_s", "count"), [(0, 10, 3), (1000, 1, 31)])
def test_keepalives_arrive_within_the_promised_interval(keepalive_ms: int, promised_s: int, count: int) -> None:
    """Spurious wake-ups of the consumer do not postpone the keepalives."""
    client = Client(keepalive_ms=keepalive_ms)
    serve(client)
    assert len(client.heard_s) == count
    assert all(
        0.95 <= (later_s - sooner_s) / promised_s < 1 for sooner_s, later_s in pairwise([BEGIN_S, *client.heard_s])
    )


def test_keepalives_that_are_due_together_are_sent_in_batches() -> None:
    clients = [Client() for _ in range(3 * MAX_KEEPALIVES_PER_STEP)]
    serve(*clients)
    at_once = Counter(when_s for each in clients for when_s in each.heard_s)
    assert sum(at_once.values()) == 3 * len(clients)
    assert max(at_once.values()) == MAX_KEEPALIVES_PER_STEP


def test_an_idle_half_closed_stream_ends_without_keepalives() -> None:
    client = Client(stays=False)
    serve(client, stirs=False)
    assert client.heard_s == []
    assert client.ended_s == BEGIN_S + READ_ONLY_JOIN_S


def test_thousands_of_simultaneous_leaves_yield_to_other_tasks() -> None:
    """When a proxy stopped, the flood of leaves used to cost the nodes their leases."""
    consumers = serve(*(Client() for _ in range(5 * CALLBACKS_PER_ROUND)))
    in_a_round = Counter(each.left_in for each in consumers)
    assert sum(in_a_round.values()) == 5 * CALLBACKS_PER_ROUND
    assert max(in_a_round.values()) == CALLBACKS_PER_ROUND
