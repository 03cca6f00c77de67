"""No client can make the calls of a listener exceed their memory."""

import asyncio
import gzip
import random
import tracemalloc
import zlib
from contextlib import contextmanager
from unittest.mock import Mock

import pytest
from grpc import StatusCode

from ottla.cluster.grpc_transport.call_memory import MAX_WINDOW_BYTES
from ottla.cluster.grpc_transport.connection import READ_BYTES
from ottla.cluster.grpc_transport.headers import OK, Status, StatusError
from ottla.cluster.grpc_transport.http2 import FIRST_WINDOW_BYTES
from ottla.cluster.grpc_transport.stream import MessageTooLargeError
from tests.support.grpc_wires import MIB, NO_MEMORY, RawClient, is_unused, message, until, wired_server

pytestmark = pytest.mark.virtual_time
GZIP = (("grpc-encoding", "gzip"),)
TOO_LARGE = Status(StatusCode.RESOURCE_EXHAUSTED)
NO_ERROR, ENHANCE_YOUR_CALM = 0, 11


def reading_up_to(max_bytes):
    async def read(call):
        try:
            return b"%d" % len(await call.read(max_bytes))
        except MessageTooLargeError:
            pass
        raise StatusError(TOO_LARGE)

    return {"/Read": read}


def compressed(data):
    return message(gzip.compress(data, 9 if len(data) > MIB else 1), is_compressed=True)


@contextmanager
def allocating_at_most(max_bytes):
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < max_bytes
    finally:
        tracemalloc.stop()


async def test_the_limit_on_size_applies_before_and_after_decompression():
    async with wired_server(reading_up_to(MIB)) as wired:
        client = wired.connect()
        for size in (MIB, MIB + 1):
            client.call("/Read", message(bytes(size)))
            client.call("/Read", compressed(bytes(size)), GZIP)
        await until(lambda: all(client.statuses()))
        assert client.statuses() == [OK, OK, TOO_LARGE, TOO_LARGE]


@pytest.mark.parametrize("count", [1, 40])
async def test_decompression_bombs_take_only_the_budget_and_one_message(count):
    bomb = compressed(bytes(32 * MIB))
    async with wired_server(reading_up_to(2 * MIB)) as wired:
        client = wired.connect()
        with allocating_at_most(14 * MIB):
            for _ in range(count):
                client.call("/Read", bomb, GZIP)
            await until(lambda: all(client.statuses()))
        assert set(client.statuses()) == {TOO_LARGE}


async def test_compressed_messages_do_not_pile_up_between_their_arrival_and_their_decompression():
    large = compressed(random.Random(1).randbytes(MIB))
    async with wired_server(reading_up_to(2 * MIB), limit_bytes=8 * MIB, incomplete_bytes=MIB) as wired:
        client = wired.connect()
        with allocating_at_most(20 * MIB):
            for _ in range(40):
                client.call("/Read", large, GZIP)
            await until(lambda: all(client.statuses()))
        assert set(client.statuses()) == {OK}


async def test_compressed_messages_that_wait_for_room_count_as_unread():
    small = compressed(random.Random(1).randbytes(60_000))
    async with wired_server(reading_up_to(32 * MIB), limit_bytes=16 * MIB) as wired:
        client = wired.connect()
        client.call("/Read", message(bytes(6 * MIB))[:-1], is_last=False)
        await asyncio.sleep(1)
        for _ in range(400):
            client.call("/Read", small, GZIP)
        await asyncio.sleep(1)
        assert 0 < client.statuses().count(None) * len(small) < 16 * MIB


@pytest.mark.parametrize(
    ("body", "encoding", "reason"),
    [
        (message(gzip.compress(b"a")[:-1], is_compressed=True), "gzip", "its end is missing"),
        (message(zlib.compress(b"a") + b"b", is_compressed=True), "deflate", "more bytes follow its end"),
        (message(b"no gzip", is_compressed=True), "gzip", "not valid gzip"),
        (message(gzip.compress(b"a"), is_compressed=True), "identity", "has no grpc-encoding"),
        (message(b"ab")[:-1], "identity", "in the middle of a message"),
        (b"\0\0", "identity", "in the middle of a message"),
    ],
    ids=["cut", "too long", "damaged", "no encoding", "half a message", "half a prefix"],
)
async def test_a_damaged_message_fails_only_its_call(body, encoding, reason):
    async with wired_server() as wired:
        client = wired.connect()
        answer = client.answers[client.call("/Echo", body, (("grpc-encoding", encoding),))]
        assert await client.is_served()
        await until(lambda: answer.status)
        assert answer.status.code is StatusCode.INTERNAL
        assert reason in answer.status.message


async def test_a_stream_that_nobody_reads_holds_one_window_and_stops_no_other():
    async with wired_server() as wired:
        client = wired.connect()
        stream_id = client.call("/Wait", message(bytes(MIB)))
        await asyncio.sleep(1)
        assert client.h2.queued_body_size(stream_id) == len(message(bytes(MIB))) - FIRST_WINDOW_BYTES
        assert await client.is_served()


async def test_unread_bytes_above_the_limit_end_the_newest_calls_of_the_largest_holder():
    count_refusal, body = Mock(), message(bytes(60_000))
    async with wired_server(limit_bytes=16 * MIB, count_refusal=count_refusal) as wired:
        modest, greedy = wired.connect(), wired.connect()
        for number in range(400):
            greedy.call("/Wait", body)
            if number % 20 == 0:
                modest.call("/Wait", body)
            await asyncio.sleep(0.01)
            assert wired.memory.held_bytes <= 16 * MIB
        statuses = greedy.statuses()
        assert (set(statuses[:200]), set(statuses[200:])) == ({None}, {None, NO_MEMORY})
        assert count_refusal.call_count == statuses.count(NO_MEMORY)
        assert set(modest.statuses()) == {None}
        assert await modest.is_served()


async def test_calls_without_messages_count_too():
    async with wired_server(limit_bytes=16 * MIB) as wired:
        client = wired.connect()
        for _ in range(5000):
            client.call("/Wait", is_last=False, flush=False)
        client.flush()
        await asyncio.sleep(1)
        assert 3000 < wired.waiting < 4096
        assert wired.memory.held_bytes < 16 * MIB + READ_BYTES
        assert {answer.reset_code for answer in client.answers.values()} <= {None, NO_ERROR}


async def test_strangers_lose_their_connections_before_a_user_loses_a_call():
    async def log_in(call):
        call.connection.note_login()

    body = message(bytes(60_000))
    async with wired_server({"/Login": log_in}, limit_bytes=16 * MIB, login_timeout_s=10) as wired:
        user, stranger = wired.connect(), wired.connect()
        user.call("/Login")
        for client, count in ((stranger, 50), (user, 220)):
            for _ in range(count):
                client.call("/Wait", body)
            await asyncio.sleep(1)
        assert (stranger.is_lost, user.is_lost, wired.waiting) == (True, False, 220)


async def test_the_unread_responses_of_ended_calls_are_dropped_above_the_limit():
    async def respond(call):
        await call.write(bytes(MIB))

    async with wired_server({"/Respond": respond}, limit_bytes=16 * MIB) as wired:
        client = wired.connect(client=RawClient(window=0))
        for _ in range(30):
            client.call("/Respond", metadata=(("grpc-timeout", "5m"),))
            await asyncio.sleep(0.1)
        (connection,) = wired.server.connections
        assert connection.http2.unsent_bytes() <= 17 * MIB
        # gRPC's clients report CANCEL as CANCELLED, as if they had given up themselves.
        assert {answer.reset_code for answer in client.answers.values()} == {None, ENHANCE_YOUR_CALM}


async def test_large_messages_wait_for_the_budget_and_all_finish():
    body = message(bytes(6 * MIB))
    async with wired_server(limit_bytes=16 * MIB) as wired:
        clients, peak = [wired.connect(f"10.0.0.{number % 3}", delay_s=0.01) for number in range(12)], 0
        for client in clients:
            client.call("/Drop", body)
        while not all(client.statuses()[0] for client in clients):
            peak = max(peak, wired.memory.incomplete.held_bytes)
            await asyncio.sleep(0.005)
        assert wired.sizes == [6 * MIB] * 12
        # The budget, two favoured messages, and the windows of the others.
        assert 4 * MIB < peak < (4 + 2 * 6 + 8) * MIB
        assert is_unused(wired.memory)


async def test_wide_windows_that_fill_while_their_readers_stall_do_not_reach_the_limit():
    async def stall(call):
        await call.read(MAX_WINDOW_BYTES)
        await asyncio.Event().wait()

    body = message(bytes(MIB)) * 3
    async with wired_server({"/Stall": stall}, limit_bytes=16 * MIB) as wired:
        client = wired.connect()
        for _ in range(30):
            client.call("/Stall", body)
        await asyncio.sleep(5)
        assert 4 * MIB < wired.memory.held_bytes < 11 * MIB
        assert set(client.statuses()) == {None}


@pytest.mark.parametrize("size", [10_000, MIB])
@pytest.mark.parametrize("path", ["/Drop", "/Send"])
async def test_a_stream_reaches_20_mb_per_second_at_a_round_trip_of_50_ms(path, size):
    loop, data, count = asyncio.get_running_loop(), bytes(size), 30_000_000 // size

    async def send(call):
        for _ in range(count):
            await call.write(data)

    async with wired_server({"/Send": send}) as wired:
        call, began_s = wired.connect_node(delay_s=0.025, capacity=6 * MIB).start_call(path, "test"), loop.time()
        for number in range(count):
            await (call.write(data) if path == "/Drop" else call.read(size))
            if number == count // 3:
                began_s = loop.time()
        assert (count - count // 3 - 1) * size / (loop.time() - began_s) > 20e6
