"""A Kafka connection whose session expires: it answers what it has begun, and begins nothing else but a login."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from ottla.cluster.listeners.kafka.request import ResponseSlot
from ottla.cluster.listeners.kafka.sasl_connection import SaslConnection
from ottla.cluster.listeners.kafka.server import KafkaListener
from ottla.cluster.settings.security_protocols import SecurityProtocol
from ottla.wire.api_keys import ApiKey
from ottla.wire.codec import encode
from ottla.wire.messages.sasl_handshake import SaslHandshakeRequest
from tests.cluster.replication.replicas import append
from tests.cluster.security.authentication.logins_lab import LoginsLab
from tests.support.fetch_service import leading
from tests.support.idle_consumer import LONG_S, Consumer, records, until_it_waits
from tests.support.kafka_connection import connected, framed, heartbeat, produce, with_listener
from tests.support.listeners import without_tls
from tests.support.sasl import QUICK, SaslLab, Wire, sasl_lab


def expire(listener: KafkaListener) -> None:
    """Do what the session's timer does."""
    (connection,) = listener._connections
    assert isinstance(connection, SaslConnection)
    assert listener.security.authenticator is not None
    listener.security.authenticator.sessions._expire(connection)


async def until_a_request_is_queued(listener: KafkaListener) -> None:
    (connection,) = listener._connections
    while not connection._queued:  # noqa: ASYNC110 - nothing tells it
        await asyncio.sleep(0)


@asynccontextmanager
async def two_unanswered_produces() -> AsyncIterator[tuple[SaslLab, Wire, list[ResponseSlot]]]:
    async with sasl_lab() as lab:
        begun: asyncio.Queue[ResponseSlot] = asyncio.Queue(10)
        lab.handlers.handle_produce.side_effect = lambda _client, _header, _frame, slot, _close: begun.put_nowait(slot)
        wire = await lab.connect()
        await wire.log_in()
        wire.writer.write(produce(1) + produce(2))
        yield lab, wire, [await begun.get(), await begun.get()]
        assert begun.empty(), "a third request has begun"


async def test_begun_requests_are_answered_before_the_next_one_closes_the_connection() -> None:
    async with two_unanswered_produces() as (lab, wire, slots):
        expire(lab.listener)
        wire.writer.write(produce(3) + heartbeat(4))
        await until_a_request_is_queued(lab.listener)
        for slot in slots:
            slot.answer([b"acknowledged"])
            assert await wire.frame() == b"acknowledged"
        assert (await wire.rest(), lab.served) == (b"", [])
        assert [event["event"] for event in await lab.audited()] == ["login", "session_ended"]


async def test_begun_requests_are_answered_before_a_new_login_can_fail() -> None:
    async with two_unanswered_produces() as (lab, wire, slots):
        other_mechanism = bytes(encode(SaslHandshakeRequest(mechanism="SCRAM-SHA-256"), 1, False))
        wire.writer.write(framed(ApiKey.SASL_HANDSHAKE, 1, 3, other_mechanism, flexible=False))
        await until_a_request_is_queued(lab.listener)
        for slot in slots:
            slot.answer([b"acknowledged"])
            assert await wire.frame() == b"acknowledged"


def test_a_client_may_log_in_again_after_the_expiry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ottla.cluster.listeners.kafka.session_connection.IDLE_AFTER_EXPIRY_S", LONG_S)

    async def run() -> None:
        async with sasl_lab() as lab:
            wire = await lab.connect()
            await wire.log_in()
            expire(lab.listener)
            assert (await wire.log_in()).error_code == 0
            await wire.work()
            assert "session_ended" not in [event["event"] for event in await lab.audited()]

    asyncio.run(run())


@pytest.mark.parametrize("fetch", ["first", "repeated", "after the expiry"])
def test_a_fetch_gets_no_records_that_are_appended_after_the_expiry(fetch: str) -> None:
    """A repeated Fetch takes the path of idle polls."""
    partition = leading(0, 10)

    async def use(listener: KafkaListener) -> None:
        listener.security = without_tls(SecurityProtocol.SASL_PLAINTEXT, QUICK)
        listener.security.authenticator = LoginsLab(QUICK).authenticator
        listener.dispatcher._flexible |= {ApiKey.SASL_HANDSHAKE: 2, ApiKey.SASL_AUTHENTICATE: 2}
        async with connected(listener) as streams:
            wire, consumer = Wire(*streams), Consumer(*streams)
            await wire.log_in()
            await consumer.poll(1)
            (connection,) = listener._connections
            connection.idle_poll.wait_s = LONG_S
            if fetch == "after the expiry":
                expire(listener)
                consumer.call(1)
            else:
                consumer.call(1, int(LONG_S * 1000)) if fetch == "first" else consumer.call(1)
                await until_it_waits(partition)
                expire(listener)
                append(partition, b"secret")
                assert not records(await consumer.answer())
                consumer.call(1)
            assert await wire.rest() == b""

    asyncio.run(with_listener(use, lookup=lambda *_: partition))
