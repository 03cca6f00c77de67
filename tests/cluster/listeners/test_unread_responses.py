"""Kafka and HTTP clients that do not read their responses."""

import asyncio
import socket

import pytest
import uvloop
from google.protobuf.message import Message

from ottla.cluster.limits import send_budget
from ottla.cluster.limits.send_budget import Recipient, SendBudget
from ottla.cluster.listeners.http.connect import ConnectCalls, UnaryCall
from ottla.cluster.listeners.kafka import server
from ottla.cluster.listeners.kafka.server import KafkaLimits, KafkaListener
from ottla.cluster.security.caller import Caller
from ottla.v1 import messaging_pb2 as pb
from tests.support.fetch_service import leading
from tests.support.http_calls import HELLO, Client, Publisher, code, serve_with
from tests.support.http_calls import with_listener as with_http_listener
from tests.support.kafka_connection import answers, fetch, with_listener


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
@pytest.mark.level("nightly")
def test_unsent_bytes_count_until_the_client_reads_or_disconnects(monkeypatch: pytest.MonkeyPatch, loop: str) -> None:
    async def use(listener: KafkaListener) -> None:
        moved = asyncio.Event()
        add_bytes = listener.unsent.add_bytes

        def watched(recipient: Recipient, size: int) -> None:
            add_bytes(recipient, size)
            moved.set()

        async def room(*, all_of_it: bool) -> None:
            while (listener.unsent.held_bytes == 0) != all_of_it:
                await moved.wait()
                moved.clear()

        monkeypatch.setattr(listener.unsent, "add_bytes", watched)
        # Accepted connections inherit the buffer size from the listening socket.
        listener._listening.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        for reads in (True, False):
            with socket.socket() as client:
                client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
                client.connect(("127.0.0.1", listener.port))
                client.sendall(fetch(1, partitions=20_000))
                await room(all_of_it=False)
                if reads:
                    reader, writer = await asyncio.open_connection(sock=client.dup())
                    await answers(reader, 1)
                    await room(all_of_it=True)
                    writer.close()
            await room(all_of_it=True)

    run = uvloop.run if loop == "uvloop" else asyncio.run
    run(with_listener(use, KafkaLimits(max_unsent_bytes=1 << 20)))


def test_a_client_that_reads_nothing_at_the_limit_is_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "STALLED_S", 0.05)
    lost = asyncio.Event()

    async def use(listener: KafkaListener) -> None:
        listener._listening.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        with socket.socket() as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
            client.connect(("127.0.0.1", listener.port))
            client.sendall(fetch(1, partitions=1))
            await lost.wait()
            assert listener.unsent.held_bytes == 0

    partition = leading(0, 900_000)
    limits = KafkaLimits(max_unsent_bytes=100_000)
    asyncio.run(with_listener(use, limits, connection_lost=lambda _: lost.set(), lookup=lambda *_: partition))


def test_records_are_taken_back_while_the_user_has_too_many_unread(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(send_budget, "TURN_S", 3600)
    unsent, taken_back = SendBudget(1000), []

    async def answer(_caller: Caller, _request: object, _left_s: float | None) -> Message:
        return pb.PullResponse(records=[pb.ReceivedRecord(topic="x")])

    async def use(port: int, _publisher: Publisher, calls: ConnectCalls) -> None:
        serve_with(calls, UnaryCall(answer, lambda *call: taken_back.append(call)))
        client = await Client.to(port)
        unsent.reserve("User:ANONYMOUS", "a connection").resize(1_000_000)
        with unsent.reserve("User:ANONYMOUS", "another connection") as reservation:
            reservation.resize(1000)
            client.send(HELLO)
            assert code(await client.answer()) == (503, "unavailable")
        client.send(HELLO)
        assert ((await client.answer())[0], len(taken_back)) == (200, 1)

    with_http_listener(use, unsent=unsent)
