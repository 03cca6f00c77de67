"""A fuzz target for the gRPC layer. Its input is a list of a client's actions, each of three bytes.

Random bytes would only reach libnghttp2, so most actions send a valid frame, at a time that may be wrong.
"""

import asyncio
import gzip
from contextlib import suppress

from ottla.cluster.grpc_transport.stream import MessageTooLargeError
from ottla.simulator.loop import simulate
from tests.support.grpc_wires import (
    DATA,
    END_HEADERS,
    END_STREAM,
    GOAWAY,
    HEADERS,
    RST_STREAM,
    SETTINGS,
    WINDOW_UPDATE,
    Flooder,
    headers_frame,
    http2_frame,
    message,
    wired_server,
)

ACTIONS_MAX = 60
PATHS = ("/Repeat", "/Repeat", "/Unary", "/Wait", "/Login", "/Unknown")
METADATA = (
    (),
    (("grpc-encoding", "gzip"),),
    (("grpc-timeout", "5m"),),
    (("grpc-timeout", "never"),),
    (("content-type", "text/html"),),
    ((":method", "HEAD"),),
    (("content-length", "6"),),
)
BOMB = message(gzip.compress(bytes(600_000), mtime=0), is_compressed=True)
FILLER = b"a" * 16_000
"""Zeros in the wrong place would be thousands of empty messages, which only take time."""
BODIES = (b"", b"\0", message(b""), message(b"a") * 5, message(FILLER), message(bytes(40_000))[:5], BOMB)


async def _repeat(call):
    with suppress(MessageTooLargeError):
        while (request := await call.read(1 << 20)) is not None:
            await call.write(request)


async def _unary(call):
    with suppress(MessageTooLargeError):
        return await call.read(20_000) and bytes(100_000)


async def _log_in(call):
    with call.connection.checking_login():
        await asyncio.sleep(0.01)
    call.connection.note_login()


def _frames(action, stream_id, value):
    match action:
        case 0 | 1 | 2:
            return http2_frame(DATA, action == 2, stream_id, BODIES[value % len(BODIES)])
        case 3:
            return http2_frame(DATA, 0, stream_id, FILLER)
        case 4:
            return http2_frame(RST_STREAM, 0, stream_id, value.to_bytes(4))
        case 5:
            return b"".join(http2_frame(WINDOW_UPDATE, 0, each, (value << 12).to_bytes(4)) for each in (0, stream_id))
        case 6:
            return http2_frame(SETTINGS, 0, 0, (4).to_bytes(2) + (value * value).to_bytes(4))
        case 7 if value < 16:
            return http2_frame(GOAWAY, 0, 0, bytes(8))
        case 7:
            return http2_frame(HEADERS, END_HEADERS | END_STREAM, stream_id, b"\0\1a\1b")
    return b""


async def _act(wired, data):
    wire, last_id = wired.connect(client=Flooder(), capacity=0, cut=lambda: 4000 + data[0] * 200).wire, -1
    for start in range(1, min(len(data) - 2, 3 * ACTIONS_MAX), 3):
        action, which, value = data[start : start + 3]
        match action % 16:
            case 8 | 9 | 10:
                last_id += 2
                flags, metadata = END_HEADERS | (action % 16 == 10), METADATA[value % len(METADATA)]
                wire.write(headers_frame(last_id, PATHS[which % len(PATHS)], flags, metadata))
            case 11 | 12:
                await asyncio.sleep((0, 0, 0.001, 0.1, 18)[value % 5])
            case 13:
                (wire.pause_reading if value & 1 else wire.resume_reading)()
            case 14 if action > 200:
                wire.write(data[start + 2 : start + 2 + which])
            case 15 if action > 200:
                wire.write(http2_frame(which % 17, value, max(last_id, 0), data[start : start + which // 17]))
            case other if last_id > 0:
                wire.write(_frames(other, max(1, last_id - 2 * (which % 4)), value))


async def _serve(data):
    handlers = {"/Repeat": _repeat, "/Unary": _unary, "/Login": _log_in}
    login_timeout_s = 60 if data[0] & 1 else None
    async with wired_server(handlers, 80_000, 20_000, login_timeout_s=login_timeout_s) as wired:
        await _act(wired, data)
        await asyncio.sleep(0.1 * (data[0] & 2))


def serve(data):
    """No handler or callback may fail, and a stop must free all memory and tasks. The first byte sets up the server."""
    if data:
        simulate(_serve(data))


def seeds(rng):
    """Yield inputs that open a call, and then act at random."""
    for _ in range(100):
        yield bytes([rng.randrange(256), 8, 0, rng.randrange(2)]) + rng.randbytes(3 * rng.randrange(40))
