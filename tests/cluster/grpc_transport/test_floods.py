"""A flood on one connection delays no other, and an honest client that looks like one keeps its connection."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager
from unittest.mock import Mock

import ngh2
import pytest

from ottla.cluster.grpc_transport.headers import OK, request_headers
from ottla.cluster.grpc_transport.http2 import CONNECTION_WINDOW_BYTES, MIN_CREDIT_BYTES, Http2
from ottla.cluster.grpc_transport.server_call import EXPIRED
from ottla.cluster.grpc_transport.server_connection import CANCELLATION_S, MESSAGE_S, MESSAGES_PER_STEP
from ottla.cluster.grpc_transport.turns import ROUND_S
from tests.support.grpc_wires import (
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    MIB,
    PING,
    RST_STREAM,
    SETTINGS,
    Flooder,
    headers_frame,
    http2_frame,
    is_unused,
    message,
    until,
    wired_server,
)

pytestmark = pytest.mark.virtual_time
FRAME_BYTES = 16 << 10
CALL_S = 0.001


def calls(path, count, flags=END_HEADERS | END_STREAM):
    return [headers_frame(stream_id, path, flags) for stream_id in range(1, 2 * count, 2)]


def resets(count):
    return [http2_frame(RST_STREAM, 0, stream_id, (8).to_bytes(4)) for stream_id in range(1, 2 * count, 2)]


@asynccontextmanager
async def steps_of(read):
    """Yield a list of how much a value has grown in each iteration of the loop. Only work advances the time."""
    steps = []

    async def watch():
        while True:
            before = read()
            await asyncio.sleep(0)
            steps.append(read() - before)

    task = asyncio.ensure_future(watch())
    await asyncio.sleep(0)
    try:
        yield steps
    finally:
        task.cancel()


async def spin_until(condition):
    for _ in range(20_000):
        await asyncio.sleep(0)
        if condition():
            return await asyncio.sleep(0)
    raise AssertionError("the condition never held")


class Work:
    """A handler that takes CALL_S of the loop's time."""

    def __init__(self):
        self.calls = Counter[str]()

    async def __call__(self, call):
        call.connection.loop.hold_up(CALL_S)
        self.calls[call.host] += 1


FLOODS = {
    "resets": lambda: b"".join(map(bytes.__add__, calls("/Wait", 15_000), resets(15_000), strict=True)),
    "pings": lambda: http2_frame(PING, payload=bytes(8)) * 100_000,
    "settings": lambda: http2_frame(SETTINGS) * 100_000,
    "continuations": lambda: headers_frame(1, "/Wait", 0) + http2_frame(CONTINUATION, 0, 1) * 100_000,
    "empty data": lambda: headers_frame(1, "/Drop") + http2_frame(DATA, 0, 1) * 50_000,
}


@pytest.mark.parametrize("kind", FLOODS)
async def test_a_flood_of_frames_takes_little_memory_and_others_are_served(kind):
    async with wired_server() as wired:
        flooder, other = wired.connect(client=Flooder()), wired.connect()
        flooder.wire.pause_reading()
        flooder.wire.write(FLOODS[kind]())
        for _ in range(20):
            answer = other.answers[other.call("/Echo", message(b"a"))]
            async with steps_of(other.wire.loop.time) as iterations:
                await spin_until(lambda answer=answer: answer.status)
            assert (answer.status, wired.memory.held_bytes < MIB) == (OK, True)
            assert (len(iterations) < 20, max(iterations) < 3 * ROUND_S) == (True, True)
        await asyncio.sleep(1)
        assert flooder.wire.other.unread_bytes < MIB
        assert flooder.wire.other.is_closing() == (kind in ("pings", "settings", "continuations"))
        assert not wired.waiting


async def test_a_client_that_reads_no_answers_to_its_pings_is_disconnected():
    async with wired_server() as wired:
        flooder = wired.connect(client=Flooder(), capacity=0)
        flooder.wire.pause_reading()
        for _ in range(100):
            flooder.wire.write(http2_frame(PING, payload=bytes(8)) * 900)
            await asyncio.sleep(0.01)
        assert flooder.wire.other.is_closing()
        assert flooder.wire.other.unread_bytes < 128 << 10


async def test_a_client_that_reads_no_refusals_is_no_longer_read():
    async with wired_server() as wired:
        flooder = wired.connect(client=Flooder(), capacity=0)
        flooder.wire.pause_reading()
        frames = calls("/Unknown", 12_000)
        for start in range(0, len(frames), 100):
            flooder.wire.write(b"".join(frames[start : start + 100]))
            await asyncio.sleep(0.01)
        assert flooder.wire.unread_bytes > 100_000
        assert wired.memory.held_bytes < 4 * MIB
        flooder.wire.resume_reading()
        await until(lambda: not flooder.wire.unread_bytes and is_unused(wired.memory))


@pytest.mark.parametrize("expires_at", ["the client", "the server"])
async def test_a_client_whose_thousands_of_deadlines_expire_together_keeps_its_connection(expires_at):
    async with wired_server() as wired:
        client, timeout = wired.connect(), "1S" if expires_at == "the server" else "1H"
        stream_ids = [client.call("/Wait", metadata=(("grpc-timeout", timeout),), flush=False) for _ in range(3000)]
        client.flush()
        await until(lambda: wired.waiting == 3000)
        if expires_at == "the client":
            for stream_id in stream_ids:
                client.h2.reset_stream(stream_id)
            client.flush()
        await until(lambda: wired.cancelled == 3000)
        assert set(client.statuses()) == {EXPIRED if expires_at == "the server" else None}
        assert await client.is_served()


@pytest.mark.parametrize("wait_s", [0.1, 36], ids=["open", "reset by the server"])
async def test_a_client_that_still_sends_thousands_of_refused_calls_keeps_its_connection(wait_s):
    async with wired_server() as wired:
        client = wired.connect()
        stream_ids = [client.call("/Unknown", is_last=False, flush=False) for _ in range(2000)]
        client.flush()
        await asyncio.sleep(wait_s)
        client.wire.write(b"".join(http2_frame(DATA, 0, each, bytes(100)) for each in stream_ids * 8))
        assert await client.is_served()
        assert wired.memory.held_bytes < 2000 * 5000


async def test_a_refused_call_may_still_send_more_than_its_window():
    async with wired_server() as wired:
        client = wired.connect()
        client.call("/Unknown", message(bytes(MIB)))
        await until(lambda: all(client.statuses()) and is_unused(wired.memory), limit_s=1)
        assert not client.h2.queued_body_size()


class Acknowledging:
    """A server's end that drops all bytes."""

    def __init__(self):
        self.http2, self.received_bytes = Http2(is_client=False), 0
        self.client = ngh2.Connection(ngh2.Role.CLIENT)
        self.client.initiate_connection()

    def on_data(self, stream_id, data, _is_last):
        self.received_bytes += len(data)
        self.http2.acknowledge(stream_id, len(data))

    def on_headers(self, *_):
        pass

    on_closed = on_headers

    def send_frame(self, *, is_reset_midway):
        stream_id = self.client.send_request(request_headers("/", "test", (), has_tls=False))
        self.client.send_data(stream_id, bytes(FRAME_BYTES))
        data = memoryview(self.client.data_to_send())
        assert not self.client.queued_body_size(), "the connection has stalled"
        for part in (data[:-1], data[-1:]) if is_reset_midway else (data,):
            self.http2.receive(part, self)
            if not self.http2.failure:
                self.http2.reset(stream_id)
                self.client.receive_data(self.http2.take_output(MIB, self))
        self.client.events()


async def test_thousands_of_resets_in_the_middle_of_a_frame_do_not_stall_a_connection():
    server = Acknowledging()
    for is_reset_midway in (True, False):
        for _ in range(3000):
            server.send_frame(is_reset_midway=is_reset_midway)
    assert (server.received_bytes, server.http2.failure) == (3000 * FRAME_BYTES, "")


@pytest.mark.level("ci")
async def test_a_connection_ends_before_it_has_lost_all_its_credit():
    """If this fails because the connection stays, the binding has fixed its leak: remove MIN_CREDIT_BYTES."""
    server, resets_left = Acknowledging(), (CONNECTION_WINDOW_BYTES - MIN_CREDIT_BYTES) // FRAME_BYTES
    for _ in range(resets_left):
        server.send_frame(is_reset_midway=True)
    assert not server.http2.failure
    server.send_frame(is_reset_midway=True)
    assert "reset in the middle of a frame" in server.http2.failure


@pytest.mark.parametrize("cause", ["resets", "disconnect", "stop"])
async def test_thousands_of_streams_that_end_at_once_are_cancelled_over_several_iterations(cause):
    async with wired_server() as wired:
        flooder = wired.connect(client=Flooder())
        flooder.wire.write(b"".join(calls("/Wait", 2000)))
        await until(lambda: wired.waiting == 2000)
        async with steps_of(lambda: wired.cancelled) as cancelled:
            if cause == "resets":
                flooder.wire.write(b"".join(resets(2000)))
            elif cause == "disconnect":
                flooder.wire.abort()
            else:
                await wired.server.stop()
            await spin_until(lambda: not wired.waiting)
        assert sum(cancelled) == 2000
        assert max(cancelled) <= 2 * ROUND_S / CANCELLATION_S


@pytest.mark.parametrize("connections", [1, 20])
async def test_connections_get_a_bounded_part_of_an_iteration(connections):
    work = Work()
    async with wired_server({"/Work": work}) as wired, steps_of(work.calls.total) as started:
        for _ in range(connections):
            wired.connect(client=Flooder()).wire.write(b"".join(calls("/Work", 200)))
        await spin_until(lambda: work.calls.total() == 200 * connections)
    assert max(started) <= 2 * ROUND_S / CALL_S


async def test_the_small_messages_of_a_stream_get_a_bounded_part_of_an_iteration():
    async with wired_server() as wired, steps_of(lambda: len(wired.sizes)) as read:
        wired.connect().call("/Drop", message(b"") * 10_000)
        await spin_until(lambda: len(wired.sizes) == 10_000)
    assert max(read) <= 2 * (ROUND_S / MESSAGE_S + MESSAGES_PER_STEP)


async def test_addresses_take_turns_however_many_connections_they_have():
    work = Work()
    async with wired_server({"/Work": work}) as wired:
        for host in ["10.0.0.1"] * 10 + ["10.0.0.2"]:
            wired.connect(host, Flooder()).wire.write(b"".join(calls("/Work", 300)))
        await spin_until(lambda: work.calls.total() >= 400)
        assert work.calls["10.0.0.2"] == pytest.approx(200, abs=20)


async def test_a_modest_connection_at_the_address_of_a_flood_waits_for_few_rounds():
    work = Work()
    async with wired_server({"/Work": work}) as wired:
        for _ in range(4):
            wired.connect(client=Flooder()).wire.write(b"".join(calls("/Work", 500)))
        modest = wired.connect()
        assert await modest.is_served()
        assert work.calls.total() * CALL_S < 20 * ROUND_S


async def test_strangers_get_a_third_of_the_time_and_users_all_of_it():
    async def log_in(call):
        call.connection.note_login()

    work = Work()
    async with wired_server({"/Work": work, "/Login": log_in}, login_timeout_s=60) as wired:
        for first, share in (("/Work", 1 / 3), ("/Login", 1)):
            work.calls.clear()
            for number in range(5):
                frames = [headers_frame(1, first, END_HEADERS | END_STREAM), *calls("/Work", 201)[1:]]
                wired.connect(f"10.0.0.{number}", Flooder()).wire.write(b"".join(frames))
            took_s = await until(lambda: work.calls.total() >= 1000)
            assert 1000 * CALL_S / took_s == pytest.approx(share, rel=0.1)


async def test_a_stranger_starts_no_call_while_its_login_is_checked():
    async def log_in(call):
        with call.connection.checking_login():
            await asyncio.sleep(1)
            call.connection.note_login()

    async with wired_server({"/Login": log_in}, login_timeout_s=10) as wired:
        client = wired.connect()
        for path in ["/Login"] + ["/Wait"] * 100:
            client.call(path, message(bytes(10_000)))
        await asyncio.sleep(0.9)
        assert (wired.waiting, wired.memory.held_bytes < 100_000) == (0, True)
        await until(lambda: wired.waiting == 100, limit_s=1)


async def test_a_healthy_busy_client_meets_no_defence():
    """Its node is the smallest, and its calls go on for longer than all time limits."""
    count_refusal, bodies = Mock(), [message(bytes(size)) for size in [1000] * 60 + [100_000] * 3 + [2 * MIB]]
    async with wired_server(limit_bytes=16 * MIB, count_refusal=count_refusal) as wired:
        client = wired.connect(delay_s=0.002)
        lasting = client.call("/Drop", is_last=False)
        for _ in range(20):
            for body in bodies:
                client.call("/Drop", body, (("grpc-timeout", "1S"),))
                client.send(lasting, bodies[0])
            await asyncio.sleep(4)
        client.send(lasting, b"", is_last=True)
        await until(lambda: all(client.statuses()))
        assert (set(client.statuses()), len(wired.sizes)) == ({OK}, 2 * 20 * len(bodies))
        assert (client.events, count_refusal.called, is_unused(wired.memory)) == ([], False, True)
