"""Incomplete requests of Kafka and HTTP clients: their deadline for progress, and the principal they count for."""

import asyncio
from typing import Any
from unittest.mock import Mock

import h11
import pytest

from ottla.cluster.counters import RequestDurations
from ottla.cluster.limits.body_budget import FREE_BYTES, BodyBudget
from ottla.cluster.limits.request_progress import PROGRESS_CHECK_S, PROGRESS_DEADLINE_S
from ottla.cluster.listeners.http.peer import HttpPeer, HttpPeerError
from ottla.cluster.listeners.kafka import connection as kafka_connection
from ottla.cluster.listeners.kafka import server
from ottla.cluster.listeners.kafka.connection import KafkaConnection
from ottla.cluster.listeners.kafka.server import KafkaLimits, KafkaListener, KafkaServer
from ottla.cluster.security.caller import ANONYMOUS, Caller
from ottla.cluster.settings.endpoints import Endpoint
from tests.support.clocks import skip_loop_time
from tests.support.kafka_connection import LENGTH, answers, connected, heartbeat, produce, with_listener
from tests.support.sasl import ANNA, sasl_lab

CHECKS = int(PROGRESS_DEADLINE_S / PROGRESS_CHECK_S)
BEGINNING = LENGTH.pack(1000) + b"a"


class Sender:
    """A Kafka connection without a socket."""

    def __init__(self, listener: KafkaServer | None = None) -> None:
        self.listener = listener or KafkaServer(
            Endpoint("KAFKA", "127.0.0.1", 0), KafkaLimits(max_queued_bytes=100), RequestDurations()
        )
        self.listener._clock = Mock(now_s=asyncio.get_running_loop().time)
        self.transport = Mock(**{"is_closing.return_value": False})
        self.connection = KafkaConnection(self.listener)
        self.connection.connection_made(self.transport)

    def send(self, data: bytes) -> None:
        self.connection.get_buffer(-1)[: len(data)] = data
        self.connection.buffer_updated(len(data))

    def survives(self, checks: int) -> bool:
        for _ in range(checks):
            self.connection.check_progress(PROGRESS_CHECK_S)
        return not self.transport.abort.called


async def test_a_kafka_request_may_be_slow_but_must_not_stop() -> None:
    sender = Sender()
    assert sender.survives(10 * CHECKS)
    sender.send(BEGINNING)
    for _ in range(3):
        assert sender.survives(CHECKS + 1)
        sender.send(b"a")
    assert sender.survives(CHECKS + 1)
    # This is all that the TLS transport does with a part of a record.
    sender.connection.get_buffer(-1)
    assert sender.survives(CHECKS + 1)
    assert not sender.survives(1)


@pytest.mark.parametrize("reason", ["starved", "muted"])
async def test_time_in_which_the_node_does_not_read_does_not_count(reason: str) -> None:
    other = Sender()
    sender = Sender(other.listener)
    if reason == "starved":
        other.send(BEGINNING)
    sender.send(BEGINNING)
    assert sender.survives(CHECKS)
    if reason == "muted":
        sender.connection.mute(0)
    assert sender.survives(10 * CHECKS)
    resumed = asyncio.Event()
    sender.transport.resume_reading = resumed.set
    other.listener.budget.update(other.connection, ANONYMOUS, 0)
    await resumed.wait()
    assert sender.survives(CHECKS + 1)
    assert not sender.survives(1)


async def test_the_listener_closes_only_the_connection_that_has_stopped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "PROGRESS_CHECK_S", 0.001)
    monkeypatch.setattr(kafka_connection, "PROGRESS_DEADLINE_S", 0.01)
    monkeypatch.setattr(kafka_connection, "log", log := Mock())

    async def use(listener: KafkaListener) -> None:
        async with connected(listener) as (idle, speaks), connected(listener) as (reader, writer):
            writer.write(BEGINNING)
            assert await reader.read() == b""
            speaks.write(heartbeat(1))
            await answers(idle, 1)
            assert listener.budget.held_bytes == 0

    await with_listener(use)
    assert "no byte of its incomplete request" in log.warning.call_args.kwargs["reason"]


async def test_busy_producers_above_the_limit_get_all_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "PROGRESS_CHECK_S", 0.001)

    async def send(listener: KafkaListener) -> None:
        async with connected(listener) as (reader, writer):
            writer.writelines([produce(number, records=bytes(400_000)) for number in range(10)])
            assert [number for number, _ in await answers(reader, 10)] == list(range(10))

    async def use(listener: KafkaListener) -> None:
        await asyncio.gather(*(send(listener) for _ in range(8)))
        assert listener.budget.held_bytes == 0

    await with_listener(use, KafkaLimits(max_queued_bytes=1 << 20))


async def test_a_request_that_begins_before_the_login_counts_for_the_user_after_it() -> None:
    async with sasl_lab() as lab:
        wire = await lab.connect()
        await wire.handshake(version=0)
        wire.writer.write(LENGTH.pack(len(ANNA)) + ANNA + BEGINNING)
        await wire.frame()
        assert list(lab.listener.budget._held.values()) == [("User:anna", 1000)]


def http_sender(reader: asyncio.StreamReader, length: int, budget: BodyBudget, principal: str = "anna") -> HttpPeer:
    http = h11.Connection(h11.SERVER)
    http.receive_data(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: %d\r\n\r\n" % length)
    http.next_event()
    unused: Any = Mock()
    return HttpPeer(http, reader, unused, Caller(principal, "", "", "HTTP"), budget, unused, unused)


async def pass_time(seconds: float, steps: int) -> None:
    for _ in range(steps):
        skip_loop_time(seconds)
        # The timer fires, the task wakes up, and it sets its next timer.
        for _ in range(5):
            await asyncio.sleep(0)


async def test_an_http_body_may_be_slow_but_must_not_stop() -> None:
    reader = asyncio.StreamReader()
    body = asyncio.create_task(http_sender(reader, 10, BodyBudget()).body(10, ""))
    for step_s in (PROGRESS_CHECK_S, PROGRESS_CHECK_S, 10 * PROGRESS_DEADLINE_S):
        # A long step is a blocked event loop.
        await pass_time(step_s, CHECKS)
        reader.feed_data(b"a")
        await pass_time(0, 1)
        assert not body.done()
    await pass_time(PROGRESS_CHECK_S, CHECKS + 1)
    with pytest.raises(HttpPeerError, match="did not arrive within 30 s"):
        body.result()


async def test_a_body_is_received_although_another_principal_has_filled_the_limit() -> None:
    budget, length = BodyBudget(800), FREE_BYTES + 50
    assert budget.resize_body("eve", 0, FREE_BYTES + 800)
    assert not budget.resize_body("eve", 0, length)
    for _ in range(3):
        reader = asyncio.StreamReader()
        reader.feed_data(bytes(length))
        sender = http_sender(reader, length, budget)
        assert len(await sender.body(length, "")) == length
        sender.forget()
