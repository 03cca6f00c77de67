"""An overloaded gRPC listener refuses calls before it reads them, and tells the caller when to try again."""

import asyncio
import json
from collections import Counter, deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace
from typing import Any

import grpc
import pytest
from google.rpc.error_details_pb2 import RetryInfo
from google.rpc.status_pb2 import Status

from ottla.cluster.counters import GrpcQueueCounters
from ottla.cluster.event_loop.loop_delay import LoopDelay
from ottla.cluster.grpc_server import burst_server as transport
from ottla.cluster.grpc_server.admission import Queue, TimedQueue
from ottla.cluster.grpc_server.caller import set_caller
from ottla.cluster.limits import call_queue
from ottla.cluster.listeners.grpc.server import burst_server
from ottla.cluster.listeners.grpc.table import queue_of
from ottla.cluster.security.caller import Caller
from ottla.v1 import admin_pb2, groups_pb2, log_pb2, messaging_pb2
from tests.support.grpc_servers import LIMITS, RunningServer, running_server, unary
from tests.support.tls_listeners import until

Code = grpc.StatusCode
LARGE = bytes(1 << 20)
RUNNING = 24
"""The large calls of one client that run at a time."""


class BusyNode:
    """Answers empty requests at once, and the others when it is `free`."""

    running: RunningServer

    def __init__(self) -> None:
        self.counters = GrpcQueueCounters()
        self.free = asyncio.Event()
        self.requests = 0

    async def answer(self, request: bytes, _context: Any) -> bytes:
        if request:
            self.requests += 1
            await self.free.wait()
        return b"ok"

    async def log_in_and_answer(self, _requests: object, context: Any) -> bytes:
        set_caller(Caller(dict(context.invocation_metadata())["principal"], "", "", ""))
        return await self.answer(await context.read(), context)

    def method(self, name: str, *options: tuple[str, object]) -> Any:
        return self.running.connect(*options).unary_unary(f"/test/{name}")


@asynccontextmanager
async def busy_node(max_calls: int) -> AsyncIterator[BusyNode]:
    node = BusyNode()
    methods = {name: unary(node.answer) for name in ("Publish", "Pull", "Acknowledge", "Check")}
    methods["Consume"] = grpc.stream_unary_rpc_method_handler(lambda _, context: node.answer(b"stream", context))
    methods["Produce"] = grpc.stream_unary_rpc_method_handler(node.log_in_and_answer)
    new_server = partial(burst_server, LIMITS._replace(max_calls=max_calls), node.counters)
    async with running_server(new_server, methods) as node.running:
        yield node


@pytest.fixture
def _lasting_reservations(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(call_queue, "READING_S", 3600)
    monkeypatch.setattr(call_queue, "RUNNING_S", 3600)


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
        late = publish(b"late", timeout=3)
        assert (await late.code(), node.requests) == (Code.UNAVAILABLE, RUNNING)
        assert +node.counters.refused == {("records", "deadline"): 1}


async def test_the_retries_of_grpc_repeat_a_refused_call() -> None:
    policy = {"maxAttempts": 5, "initialBackoff": "3600s", "maxBackoff": "3600s", "backoffMultiplier": 1}
    config = {"methodConfig": [{"name": [{}], "retryPolicy": policy | {"retryableStatusCodes": ["UNAVAILABLE"]}}]}
    async with busy_node(1) as node:
        publish = node.method("Publish", ("grpc.service_config", json.dumps(config)))
        calls = [publish(b"first"), publish(b"second")]
        await until(node.counters.refused.total)
        node.free.set()
        assert await asyncio.gather(*calls) == [b"ok", b"ok"]


async def test_a_flood_refuses_neither_other_connections_nor_health_checks_and_acknowledgements() -> None:
    async with busy_node(20) as node:
        channel = node.running.connect()
        calls = [channel.unary_unary("/test/Publish")(b"flood") for _ in range(30)]
        await until(lambda: sum(call.done() for call in calls) == 10)
        assert await node.method("Publish")(b"") == b"ok"
        assert [await channel.unary_unary(f"/test/{name}")(b"") for name in ("Check", "Acknowledge")] == [b"ok"] * 2


async def test_refusals_have_a_budget_and_the_core_cancels_the_rest_of_a_flood_but_nothing_else(monkeypatch) -> None:
    limits = {"REFUSALS_AT_ONCE": 20, "REFUSALS_PER_TICK": 0, "MAX_CALLS_IN_WAVE": 29, "MAX_S_IN_CORE": 3600}
    for name, value in limits.items():
        monkeypatch.setattr(transport, name, value)
    monkeypatch.setattr("tests.support.grpc_servers.SERVICE", "ottla.v1.MessagingService")
    async with busy_node(5) as node:
        channel = node.running.connect()
        publish = channel.unary_unary(transport.PUBLISH)
        calls = [publish(b"flood") for _ in range(5)]
        await until(lambda: node.requests == 5)
        assert [await publish(b"flood").code() for _ in range(20)] == [Code.UNAVAILABLE] * 20
        calls += [publish(b"flood") for _ in range(100)]
        # The core takes one call more than its limit.
        await until(lambda: sum(call.done() for call in calls) >= 70)
        assert node.counters.refused.total() == 20
        for name in ("Check", "Acknowledge"):
            assert await channel.unary_unary(f"/ottla.v1.MessagingService/{name}")(b"") == b"ok"
        node.free.set()
        # There is still no budget, but each answer makes room for a call.
        codes = Counter([await call.code() for call in calls])
        assert codes == {Code.CANCELLED: 70, Code.OK: 35}
        assert await publish(b"later") == b"ok"


async def test_a_wave_of_calls_that_exceeds_the_queue_of_the_core_is_served(monkeypatch) -> None:
    for name, value in {"MAX_CALLS_IN_CORE": 2, "OPEN_ACCEPTS": 2, "BURST_EVENTS": 1, "WAVE_CALLS": 0}.items():
        monkeypatch.setattr(transport, name, value)
    async with busy_node(1000) as node:
        publish = node.method("Publish")
        assert await publish(b"") == b"ok"
        assert set(await asyncio.gather(*(publish(b"") for _ in range(200)))) == {b"ok"}


async def test_the_room_for_a_wave_does_not_widen_the_budget_of_refusals(monkeypatch) -> None:
    limits = {"MAX_CALLS_IN_CORE": 2, "OPEN_ACCEPTS": 2, "BURST_EVENTS": 1, "WAVE_CALLS": 0}
    for name, value in (limits | {"REFUSALS_AT_ONCE": 20, "REFUSALS_PER_TICK": 0}).items():
        monkeypatch.setattr(transport, name, value)
    monkeypatch.setattr("tests.support.grpc_servers.SERVICE", "ottla.v1.MessagingService")
    async with busy_node(5) as node:
        publish = node.running.connect().unary_unary(transport.PUBLISH)
        running = [publish(b"flood") for _ in range(5)]
        await until(lambda: node.requests == 5)
        codes = Counter([await publish(b"flood").code() for _ in range(100)])
        assert codes == {Code.UNAVAILABLE: 20, Code.CANCELLED: 80}
        node.free.set()
        assert await asyncio.gather(*running) == [b"ok"] * 5


@pytest.mark.virtual_time
@pytest.mark.parametrize(("delay_s", "refusals"), [(0, 200), (0.002, 40)])
async def test_a_node_that_is_short_of_cpu_spends_less_on_refusals(delay_s, refusals, monkeypatch) -> None:
    monkeypatch.setattr(LoopDelay, "measure_s", lambda _: delay_s)
    server = SimpleNamespace(loop=asyncio.get_running_loop(), state=transport._State.SERVING)
    accepts = transport._Accepts(server, lambda _on_call: None)
    for _ in range(transport.REFUSALS_AT_ONCE):
        accepts.hold_back()
    await asyncio.sleep(1.005)
    assert accepts.budget == refusals


async def test_a_node_that_refuses_nothing_takes_calls_without_a_budget(monkeypatch) -> None:
    monkeypatch.setattr(transport, "REFUSALS_PER_TICK", 0)
    async with busy_node(1000) as node:
        publish = node.method("Publish")
        for _ in range(4):
            assert set(await asyncio.gather(*(publish(b"") for _ in range(400)))) == {b"ok"}


async def test_a_principal_has_one_share_whatever_its_connections() -> None:
    async with busy_node(20) as node:
        shared = node.method("Produce")
        calls = [method(b"flood", metadata=[("principal", "anna")]) for method in 20 * [shared]]
        await until(lambda: node.requests == len(calls))
        assert await node.method("Produce")(b"", metadata=[("principal", "anna")]).code() is Code.UNAVAILABLE
        assert await shared(b"", metadata=[("principal", "bob")]) == b"ok"


async def test_open_streams_waiting_pulls_and_cancelled_calls_do_not_count() -> None:
    async with busy_node(2) as node:
        channel, calls = node.running.connect(), []
        for name in 3 * ["Consume", "Pull", "Publish"]:
            calls.append(channel.unary_unary(f"/test/{name}")(b"wait"))
            await until(lambda: node.requests == len(calls))
            if name == "Publish":
                calls[-1].cancel()
                await until(lambda: len(node.running.server.tasks) == len(calls) - len(calls) // 3)
        assert await channel.unary_unary("/test/Publish")(b"") == b"ok"


async def test_callers_that_never_send_their_requests_are_refused_and_block_nobody() -> None:
    async with busy_node(1000) as node:
        channels = [node.running.connect() for _ in range(50)]
        calls = [channel.stream_unary("/test/Publish")() for channel in 4 * channels]
        await until(lambda: sum(call.done() for call in calls) > len(calls) / 2)
        assert {await call.code() for call in calls if call.done()} == {Code.UNAVAILABLE}
        assert list(+node.counters.refused) == [("records", "slow_request")]
        assert await node.method("Publish")(b"") == b"ok"


def test_only_unary_calls_are_queued() -> None:
    files = (admin_pb2, groups_pb2, log_pb2, messaging_pb2)
    services = [service for file in files for service in file.DESCRIPTOR.services_by_name.values()]
    methods = {method.name: method.server_streaming for service in services for method in service.methods}
    assert {name for name, is_stream in methods.items() if is_stream} == {
        name for name in methods if queue_of(name) is Queue.NONE
    }


class PatientCall:
    """Has five seconds, and joins `running` when it is admitted."""

    def __init__(self, queue, running):
        self.queue, self.running, self.deadline_s = queue, running, asyncio.get_running_loop().time() + 5
        queue.join(self, "client", "connection", 5)

    def begin_reading(self):
        asyncio.get_running_loop().call_soon(self._on_request)

    def _on_request(self):
        self.queue.note_request(self, 1000, self.deadline_s - asyncio.get_running_loop().time())
        self.running.append(self)

    def refuse(self, _status):
        pass

    def on_timeout(self):
        self.queue.give_up(self)


@pytest.mark.virtual_time
@pytest.mark.parametrize("is_short_of_cpu", [True, False])
async def test_a_node_admits_more_than_it_answers_only_if_it_has_time_to_spare(is_short_of_cpu, monkeypatch) -> None:
    """It answers 300 calls a second, and gets 900. Those that wait for a disk must not keep others out."""
    monkeypatch.setattr(LoopDelay, "measure_s", lambda _: 0.01 * is_short_of_cpu)
    queue, running = TimedQueue("records", LIMITS._replace(max_calls=40_000), GrpcQueueCounters()), deque()
    for _ in range(1500):
        for _ in range(9):
            PatientCall(queue, running)
        await asyncio.sleep(0.01)
        for _ in range(3):
            queue.leave(running.popleft())
    assert (len(running) < 300) == is_short_of_cpu
