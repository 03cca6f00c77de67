"""An overloaded gRPC listener refuses calls before it reads them, and tells the caller when to try again."""

import asyncio
import json
from collections import Counter, deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from types import SimpleNamespace
from typing import Any

import grpc
import pytest
from google.rpc.error_details_pb2 import RetryInfo
from google.rpc.status_pb2 import Status

from ottla.cluster.counters import GrpcQueueCounters
from ottla.cluster.event_loop.loop_delay import LoopDelay
from ottla.cluster.grpc_transport.headers import StatusError
from ottla.cluster.grpc_transport.health import Health
from ottla.cluster.limits import call_queue
from ottla.cluster.limits.call_queue import Origin
from ottla.cluster.limits.request_memory import RequestMemory
from ottla.cluster.limits.stream_limiter import StreamLimiter
from ottla.cluster.listeners.grpc.admission import Queue, TimedQueue, new_queues
from ottla.cluster.listeners.grpc.dispatcher import Dispatcher
from ottla.cluster.listeners.grpc.logins import NO_LOGIN, Logins
from ottla.cluster.listeners.grpc.registration import rpc_handlers, standard_handlers
from ottla.cluster.listeners.grpc.table import METHODS
from ottla.cluster.security.authorization.authorizer import AllowAll
from ottla.cluster.security.caller import ANONYMOUS
from ottla.v1 import messaging_pb2 as pb
from tests.support.callers import ANYBODY
from tests.support.dispatchers import NO_QUOTAS
from tests.support.grpc_servers import SHARES, RunningServer, running_server
from tests.support.tls_listeners import until

Code = grpc.StatusCode
SMALL = pb.PublishRequest(topic="t").SerializeToString()
LARGE = pb.PublishRequest(records=[{"value": bytes(1 << 20)}]).SerializeToString()
UNKNOWN_FIELD = b"\xf8\x7f\x01"
ORIGIN = Origin("client", "connection", "client")
PATIENT: Any = SimpleNamespace(time_remaining=lambda: 5, screen_similar_calls=lambda _rule: None)
RUNNING = 24
"""The large calls of one client that run at a time."""


class NamedLogins(Logins):
    """Believes the header `principal`."""

    async def log_in_call(self, _method, incoming):
        principal = incoming.header(b"principal")
        incoming.client = principal or incoming.client
        return ANYBODY._replace(principal=principal or ANONYMOUS), NO_LOGIN


class BusyNode:
    """Answers empty requests at once, and the others when it is `free`."""

    running: RunningServer

    def __init__(self) -> None:
        self.counters = GrpcQueueCounters()
        self.free = asyncio.Event()
        self.requests = 0

    async def answer(self, request, _call):
        if request.ByteSize():
            self.requests += 1
            await self.free.wait()
        return pb.PublishResponse()

    async def stream(self, stream):
        await self.answer(await stream.read(), stream)

    def method(self, name: str, *options: tuple[str, object]) -> Any:
        return self.running.connect(*options).unary_unary(METHODS[name].path)


@asynccontextmanager
async def busy_node(max_calls: int) -> AsyncIterator[BusyNode]:
    node, logins = BusyNode(), NamedLogins()
    service = SimpleNamespace(Publish=node.answer, Pull=node.answer, Acknowledge=node.answer, StreamPublish=node.stream)
    shares = SHARES._replace(admitted_bytes=32 << 20)
    queues = new_queues(max_calls, shares, node.counters)
    dispatcher = Dispatcher(AllowAll(), NO_QUOTAS, RequestMemory(), StreamLimiter(), queues=queues)
    handlers = standard_handlers(Health(()), logins, dispatcher.streams) | rpc_handlers([service], dispatcher, logins)
    async with running_server(handlers, shares) as node.running:
        yield node


@pytest.fixture
def _lasting_reservations(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(call_queue, "RESERVATION_S", 3600)


@pytest.mark.usefixtures("_lasting_reservations")
async def test_patient_callers_wait_unread_up_to_the_bound_and_the_others_get_a_retry_delay() -> None:
    async with busy_node(50) as node:
        publish = node.method("Publish")
        calls = [publish(LARGE) for _ in range(60)]
        await until(lambda: sum(call.done() for call in calls) == 10 and node.requests == RUNNING)
        refused = next(call for call in calls if call.done())
        trailers, retry = dict(tuple(await refused.trailing_metadata())), RetryInfo()
        assert any(detail.Unpack(retry) for detail in Status.FromString(trailers["grpc-status-details-bin"]).details)
        assert (retry.retry_delay.ToMilliseconds(), trailers["grpc-retry-pushback-ms"]) == (500, "500")
        assert "queued.max.grpc.calls" in await refused.details()
        node.free.set()
        assert sorted([(await call.code()).name for call in calls]) == 50 * ["OK"] + 10 * ["UNAVAILABLE"]
        assert (node.requests, +node.counters.refused) == (50, {("records", "full"): 10})


@pytest.mark.usefixtures("_lasting_reservations")
async def test_a_call_is_refused_before_its_deadline_passes() -> None:
    async with busy_node(50) as node:
        publish = node.method("Publish")
        calls = [publish(LARGE) for _ in range(RUNNING)]
        await until(lambda: node.requests == len(calls))
        late = publish(SMALL, timeout=3)
        assert (await late.code(), node.requests) == (Code.UNAVAILABLE, RUNNING)
        assert +node.counters.refused == {("records", "deadline"): 1}


async def test_the_retries_of_grpc_repeat_a_refused_call() -> None:
    policy = {"maxAttempts": 5, "initialBackoff": "3600s", "maxBackoff": "3600s", "backoffMultiplier": 1}
    config = {"methodConfig": [{"name": [{}], "retryPolicy": policy | {"retryableStatusCodes": ["UNAVAILABLE"]}}]}
    async with busy_node(1) as node:
        publish = node.method("Publish", ("grpc.service_config", json.dumps(config)))
        calls = [publish(SMALL), publish(SMALL)]
        await until(node.counters.refused.total)
        node.free.set()
        assert await asyncio.gather(*calls) == [b"", b""]


async def test_a_flood_refuses_neither_other_connections_nor_health_checks_and_acknowledgements() -> None:
    async with busy_node(20) as node:
        channel = node.running.connect()
        calls = [channel.unary_unary(METHODS["Publish"].path)(SMALL) for _ in range(30)]
        await until(lambda: sum(call.done() for call in calls) == 10)
        assert await node.method("Publish")(b"") == b""
        for path in ("/grpc.health.v1.Health/Check", METHODS["Acknowledge"].path):
            assert await channel.unary_unary(path)(b"").code() is Code.OK


async def test_every_call_of_a_flood_is_answered_or_refused_as_unavailable() -> None:
    async with busy_node(5) as node:
        publish = node.method("Publish")
        calls = [publish(SMALL) for _ in range(1500)]
        await until(lambda: node.counters.refused.total() == 1495)
        node.free.set()
        assert Counter([await call.code() for call in calls]) == {Code.UNAVAILABLE: 1495, Code.OK: 5}


@pytest.mark.usefixtures("_lasting_reservations")
async def test_a_modest_connection_at_the_address_of_a_flood_passes_its_calls() -> None:
    async with busy_node(100) as node:
        publish = node.method("Publish")
        calls = [publish(LARGE) for _ in range(RUNNING)]
        await until(lambda: node.requests == RUNNING)
        calls += [publish(LARGE) for _ in range(101 - RUNNING)]
        await until(node.counters.refused.total)
        modest = node.method("Publish")(b"")
        await until(lambda: len(node.running.server.tasks) == 101)
        for call in calls[:2]:
            call.cancel()
        assert await modest.code() is Code.OK
        assert node.requests <= RUNNING + 2


async def test_a_principal_has_one_share_whatever_its_connections() -> None:
    async with busy_node(20) as node:
        shared = node.method("Publish")
        calls = [method(SMALL, metadata=[("principal", "anna")]) for method in 20 * [shared]]
        await until(lambda: node.requests == len(calls))
        assert await node.method("Publish")(b"", metadata=[("principal", "anna")]).code() is Code.UNAVAILABLE
        assert await shared(b"", metadata=[("principal", "bob")]) == b""


async def test_open_streams_waiting_pulls_and_cancelled_calls_do_not_count() -> None:
    async with busy_node(2) as node:
        channel, calls = node.running.connect(), []
        for name in 3 * ["StreamPublish", "Pull", "Publish"]:
            calls.append(channel.unary_unary(METHODS[name].path)(UNKNOWN_FIELD))
            await until(lambda: node.requests == len(calls))
            if name == "Publish":
                calls[-1].cancel()
                await until(lambda: len(node.running.server.tasks) == len(calls) - len(calls) // 3)
        assert await channel.unary_unary(METHODS["Publish"].path)(b"") == b""


async def test_callers_that_never_send_their_requests_block_nobody() -> None:
    async with busy_node(2) as node:
        channel, path = node.running.connect(), METHODS["Publish"].path
        calls = [channel.stream_unary(path)() for _ in range(200)]
        await until(lambda: len(node.running.server.tasks) == len(calls))
        assert await channel.unary_unary(path)(b"") == b""


def test_only_unary_calls_are_queued() -> None:
    assert [name for name, row in METHODS.items() if row.descriptor.server_streaming != (row.queue is Queue.NONE)] == []


@pytest.mark.virtual_time
@pytest.mark.parametrize("is_short_of_cpu", [True, False])
async def test_a_node_admits_more_than_it_answers_only_if_it_has_time_to_spare(is_short_of_cpu, monkeypatch) -> None:
    """It answers 300 calls a second, and gets 900. Those that wait for a disk must not keep others out."""
    monkeypatch.setattr(LoopDelay, "measure_s", lambda _: 0.01 * is_short_of_cpu)
    queue, running = TimedQueue("records", 40_000, 32 << 20, GrpcQueueCounters()), deque()

    async def call():
        with suppress(StatusError):
            ticket = queue.join(PATIENT, ORIGIN, 1000)
            await ticket.wait_for_turn()
            running.append(ticket)

    async with asyncio.TaskGroup() as tasks:
        for _ in range(1500):
            for _ in range(9):
                tasks.create_task(call())
            await asyncio.sleep(0.01)
            for _ in range(3):
                running.popleft().leave()
        assert (len(running) < 300) == is_short_of_cpu


@pytest.mark.virtual_time
async def test_in_a_lasting_overload_nearly_all_refusals_come_at_once(monkeypatch) -> None:
    """A call that waits first has had a task, timers and its request's memory, all in vain."""
    monkeypatch.setattr(LoopDelay, "measure_s", lambda _: 0.01)
    queue, running, refused = TimedQueue("records", 40_000, 32 << 20, GrpcQueueCounters()), deque(), Counter()

    async def call():
        when = "at once"
        try:
            ticket, when = queue.join(PATIENT, ORIGIN, 1000), "later"
            await ticket.wait_for_turn()
            running.append(ticket)
        except StatusError:
            refused[when] += 1

    async with asyncio.TaskGroup() as tasks:
        for step in range(1000):
            if step == 500:
                refused.clear()
            for _ in range(15):
                tasks.create_task(call())
            await asyncio.sleep(0.01)
            for _ in range(3):
                running.popleft().leave()
        assert refused["later"] < refused["at once"] / 50


@pytest.mark.usefixtures("_lasting_reservations")
async def test_after_a_refusal_similar_calls_are_refused_without_a_login_until_there_is_room(monkeypatch) -> None:
    logins, log_in_call = [], NamedLogins.log_in_call
    monkeypatch.setattr(NamedLogins, "log_in_call", lambda *call: logins.append(None) or log_in_call(*call))
    async with busy_node(1) as node:
        publish = node.method("Publish")
        first = publish(SMALL)
        await until(lambda: node.requests)
        assert {await publish(SMALL).code() for _ in range(10)} == {Code.UNAVAILABLE}
        assert (len(logins), +node.counters.refused) == (2, {("records", "full"): 10})
        node.free.set()
        assert [await first.code(), await publish(SMALL).code()] == [Code.OK, Code.OK]
