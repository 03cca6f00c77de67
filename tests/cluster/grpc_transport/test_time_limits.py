"""Stalled and silent clients lose what they hold, and slow ones do not."""

import asyncio

import ngh2
import pytest
from grpc import StatusCode

from ottla.cluster.grpc_transport.headers import OK
from ottla.cluster.grpc_transport.server import STRANGERS_MAX
from ottla.cluster.grpc_transport.server_call import EXPIRED, STALLED
from tests.support.grpc_wires import (
    DATA,
    END_STREAM,
    MIB,
    RST_STREAM,
    STOPPING,
    Answer,
    RawClient,
    http2_frame,
    is_unused,
    message,
    until,
    wired_server,
)

pytestmark = pytest.mark.virtual_time


async def send_forever(call):
    while True:
        await call.write(bytes(100_000))


async def log_in(call):
    call.connection.note_login()


@pytest.mark.parametrize(
    ("timeout", "seconds"), [("1H", 3600), ("2M", 120), ("3S", 3), ("400m", 0.4), ("50000u", 0.05), ("0n", 0)]
)
async def test_a_call_ends_at_its_deadline(timeout, seconds):
    async with wired_server() as wired:
        client = wired.connect()
        client.call("/Wait", metadata=(("grpc-timeout", timeout),))
        await asyncio.sleep(seconds - 0.001)
        assert client.statuses() == [None]
        await asyncio.sleep(0.02)
        assert (client.statuses(), wired.cancelled) == ([EXPIRED], 1)


@pytest.mark.parametrize(
    ("header", "code"),
    [
        (("grpc-timeout", "1"), StatusCode.INTERNAL),
        (("grpc-timeout", "-1S"), StatusCode.INTERNAL),
        (("grpc-timeout", "9" * 5000 + "S"), StatusCode.INTERNAL),
        (("grpc-encoding", "snappy"), StatusCode.UNIMPLEMENTED),
    ],
)
async def test_an_invalid_header_fails_its_call(header, code):
    async with wired_server() as wired:
        client = wired.connect()
        client.call("/Wait", metadata=(header,))
        await until(lambda: all(client.statuses()))
        assert (client.statuses()[0].code, wired.cancelled) == (code, 0)


async def test_a_browser_gets_an_http_error_even_if_others_leave_before_theirs():
    headers = ((b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/"), (b":authority", b"test"))
    async with wired_server() as wired:
        client = wired.connect()
        client.answers = {client.h2.send_request(headers): Answer() for _ in range(200)}
        client.flush()
        await asyncio.sleep(1)
        first, *leaving = client.answers
        ends = [http2_frame(DATA, END_STREAM, each) + http2_frame(RST_STREAM, 0, each, bytes(4)) for each in leaving]
        client.wire.write(b"".join(ends))
        client.send(first, b"", is_last=True)
        await until(lambda: not wired.server.tasks and client.answers[first].body)
        assert client.answers[first].headers[b":status"] == b"415"


async def test_a_stalled_request_ends_after_30_s_and_a_slow_or_idle_one_does_not():
    async with wired_server() as wired:
        client, body = wired.connect(), message(bytes(10))
        stalled, slow, idle = (client.call("/Drop", part, is_last=False) for part in (body[:6], body[:6], body))
        await asyncio.sleep(29.9)
        assert client.statuses() == [None] * 3
        client.send(slow, b"\0")
        assert await until(lambda: client.answers[stalled].status) < 5.2
        for _ in range(8):
            client.send(slow, b"\0")
            await asyncio.sleep(29)
        for stream_id in (slow, idle):
            client.send(stream_id, b"", is_last=True)
        await asyncio.sleep(1)
        assert client.statuses() == [STALLED, OK, OK]
        assert is_unused(wired.memory), "the stream that the client has left open was not reset"


async def test_a_request_that_waits_for_memory_has_not_stalled():
    async with wired_server() as wired:
        client = wired.connect()
        slow = client.call("/Drop", message(bytes(6 * MIB))[:-5], is_last=False)
        await asyncio.sleep(1)
        client.call("/Drop", message(bytes(6 * MIB)))
        for left in reversed(range(5)):
            await asyncio.sleep(20)
            assert client.statuses() == [None, None]
            client.send(slow, b"\0", is_last=not left)
        await until(lambda: client.statuses() == [OK, OK])


@pytest.mark.parametrize("pings", [True, False])
async def test_a_silent_client_is_pinged_and_disconnected_by_45_s_unless_it_is_a_peer(pings):
    async with wired_server(pings=pings) as wired:
        frozen, idle = wired.connect(), wired.connect()
        frozen.call("/Wait")
        await asyncio.sleep(0.1)
        frozen.wire.pause_reading()
        await asyncio.sleep(39.9)
        assert wired.waiting == 1
        await asyncio.sleep(5.1)
        assert wired.waiting == (not pings)
        await asyncio.sleep(255)
        assert idle.count(ngh2.PingReceived) in (range(15, 31) if pings else (0,))
        assert await idle.is_served()


async def test_a_paused_node_blames_no_client():
    async with wired_server() as wired:
        client = wired.connect()
        stream_id = client.call("/Drop", message(b"ab")[:-1], is_last=False)
        await asyncio.sleep(1)
        client.wire.loop.hold_up(600)
        await asyncio.sleep(1)
        client.send(stream_id, b"b", is_last=True)
        await until(lambda: client.statuses() == [OK])


async def test_a_client_that_pings_very_often_keeps_its_connection():
    async with wired_server() as wired:
        client = wired.connect()
        for _ in range(1500):
            client.h2.ping()
            client.flush()
            await asyncio.sleep(0.04)
        assert client.count(ngh2.PingAcknowledged) == 1500
        assert await client.is_served()


@pytest.mark.parametrize(("bytes_per_second", "stays"), [(0, False), (12_000, True)])
async def test_a_client_that_never_reads_is_disconnected_and_a_slow_one_is_not(bytes_per_second, stays):
    async with wired_server({"/Send": send_forever}) as wired:
        client = wired.connect()
        client.call("/Send")
        client.wire.pause_reading()
        for second in range(120):
            client.h2.ping()
            client.flush()
            client.wire.read(bytes_per_second)
            if second <= 35 or second > 40:
                assert len(wired.server.connections) == (stays or second <= 35)
            assert client.wire.other.unread_bytes < 2 * MIB
            await asyncio.sleep(1)


async def test_a_writer_waits_for_a_closed_window_as_long_as_its_client_lives():
    async with wired_server({"/Send": send_forever}) as wired:
        client = wired.connect(client=RawClient(window=0))
        client.call("/Send")
        await asyncio.sleep(300)
        (connection,) = wired.server.connections
        assert (connection.http2.unsent_bytes(), client.statuses()) == (100_005, [None])


async def test_a_stranger_is_disconnected_after_the_login_timeout():
    async with wired_server({"/Login": log_in}, login_timeout_s=10) as wired:
        user, stranger = wired.connect(), wired.connect()
        user.call("/Login")
        assert await until(lambda: stranger.is_lost) == pytest.approx(10, abs=0.1)
        assert await user.is_served()


async def test_too_many_strangers_lose_the_oldest_connection_of_the_address_with_the_most(monkeypatch):
    monkeypatch.setattr("ottla.cluster.grpc_transport.server.max_connections", lambda: 2 * STRANGERS_MAX)
    async with wired_server(login_timeout_s=10) as wired:
        modest = wired.connect("10.0.0.2")
        flood = [wired.connect() for _ in range(STRANGERS_MAX)]
        await asyncio.sleep(2)
        assert [client for client in (modest, *flood) if client.is_lost] == flood[:1]


async def test_a_full_listener_drops_a_stranger_or_else_the_new_connection(monkeypatch):
    monkeypatch.setattr("ottla.cluster.grpc_transport.server.max_connections", lambda: 2)
    async with wired_server({"/Login": log_in}, login_timeout_s=10) as wired:
        clients = []
        for path in ("/Login", "/Wait", "/Login", "/Login"):
            clients.append(wired.connect())
            clients[-1].call(path)
            await asyncio.sleep(0.1)
        assert [client.is_lost for client in clients] == [False, True, False, True]


async def test_a_stop_sends_goaway_and_a_status_and_does_not_wait_for_a_client_that_never_reads():
    async with wired_server({"/Send": send_forever}) as wired:
        client, frozen = wired.connect(), wired.connect()
        frozen.wire.pause_reading()
        frozen.call("/Send")
        client.call("/Wait")
        client.call("/Echo", message(b"a"), is_last=False)
        await asyncio.sleep(1)
        async with asyncio.timeout(2):
            await wired.server.stop()
        assert (client.count(ngh2.GoAwayReceived), client.statuses()) == (1, [STOPPING] * 2)
        assert (client.is_lost, wired.cancelled) == (True, 1)


async def test_a_connection_that_was_accepted_just_before_a_stop_is_closed():
    async with wired_server() as wired:
        await wired.server.stop()
        assert not await wired.connect().is_served()
