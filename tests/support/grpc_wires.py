"""A gRPC server in virtual time, with wires instead of sockets, and a client that may break the rules."""

import asyncio
from collections import deque
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import ngh2
from grpc import StatusCode

from ottla.cluster.grpc_transport import turns
from ottla.cluster.grpc_transport.call_memory import CallMemory
from ottla.cluster.grpc_transport.client import ClientConnection
from ottla.cluster.grpc_transport.connection import READ_BYTES
from ottla.cluster.grpc_transport.framing import PREFIX
from ottla.cluster.grpc_transport.headers import Status, StatusError, request_headers
from ottla.cluster.grpc_transport.policy import ServerPolicy
from ottla.cluster.grpc_transport.server import Server

MIB = 1 << 20
STOPPING = Status(StatusCode.UNAVAILABLE, "stopping")
NO_MEMORY = Status(StatusCode.UNAVAILABLE, "no memory")
STEP_S = 10e-6
"""The virtual time that each step of a connection takes."""
HIGH_WATER_BYTES, LOW_WATER_BYTES = 64 << 10, 16 << 10
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = 0, 1, 3, 4, 6, 7, 8, 9
END_STREAM, END_HEADERS = 1, 4
MAX_WINDOW = 2**31 - 1
SCRATCH = memoryview(bytearray(READ_BYTES))


class Wire(asyncio.Transport):
    """One end of a connection. What the other end has not read fills `capacity`, and then the write buffer."""

    other: Wire

    def __init__(self, protocol, host, delay_s=0.0, capacity=MIB, cut=None):
        """`cut` returns the most bytes for the next read."""
        super().__init__({"peername": (host, 50_000)})
        self.protocol, self.delay_s, self.capacity, self.cut = protocol, delay_s, capacity, cut
        self.loop = asyncio.get_running_loop()
        self.arrived = bytearray()
        self.unread_bytes = 0
        """Written here, and not yet read at the other end."""
        self._on_the_way = deque[bytes | None]()
        self._is_paused = self._is_full = self._is_closing = self._is_lost = self._has_end = self._is_due = False

    def write(self, data):
        if not self._is_closing:
            self._send(bytes(data))
            self.unread_bytes += len(data)
            if not self._is_full and self.unread_bytes > self.capacity + HIGH_WATER_BYTES:
                self._is_full = True
                self.protocol.pause_writing()

    def _send(self, data):
        self._on_the_way.append(data)
        self.loop.call_later(self.delay_s, self._arrive)

    def _arrive(self):
        if (data := self._on_the_way.popleft()) is None:
            self.other._has_end = True
        else:
            self.other.arrived += data
        self.other._read_soon()

    def _read_soon(self):
        if not self._is_due:
            self._is_due = True
            self.loop.call_soon(self._read_when_due)

    def _read_when_due(self):
        self._is_due = False
        if self._is_paused or self._is_closing:
            return
        if self.arrived:
            self.read(self.cut() if self.cut else READ_BYTES)
            self._read_soon()
        elif self._has_end:
            self.abort()

    def read(self, max_bytes):
        buffer = self.protocol.get_buffer(-1)
        if count := min(len(buffer), len(self.arrived), max_bytes):
            buffer[:count] = self.arrived[:count]
            del self.arrived[:count]
            self.protocol.buffer_updated(count)
            self.other._note_read(count)

    def _note_read(self, count):
        self.unread_bytes -= count
        if self._is_full and self.unread_bytes <= self.capacity + LOW_WATER_BYTES and not self._is_lost:
            self._is_full = False
            self.protocol.resume_writing()
        if self._is_closing:
            self.close()

    def pause_reading(self):
        self._is_paused = True

    def resume_reading(self):
        self._is_paused = False
        self._read_soon()

    def is_closing(self):
        return self._is_closing

    def close(self):
        self._is_closing = True
        if self.unread_bytes <= self.capacity:
            self.abort()

    def abort(self):
        self._is_closing = True
        if not self._is_lost:
            self._is_lost = True
            self._send(None)
            self.loop.call_soon(self.protocol.connection_lost, None)


@dataclass
class Answer:
    headers: dict[bytes, bytes] = field(default_factory=dict)
    """With the trailers."""
    body: bytearray = field(default_factory=bytearray)
    reset_code: int | None = None

    @property
    def status(self):
        return Status.from_trailers(list(self.headers.items())) if b"grpc-status" in self.headers else None


class RawClient(asyncio.BufferedProtocol):
    """Speaks HTTP/2, and leaves gRPC to the test. It never ends a stream by itself."""

    def __init__(self, window=MAX_WINDOW):
        self.h2 = ngh2.Connection(ngh2.Role.CLIENT, ngh2.Configuration(peer_max_concurrent_streams=MAX_WINDOW))
        self.h2.initiate_connection({4: window})
        self.h2.set_local_window_size(MAX_WINDOW)
        self.answers: dict[int, Answer] = {}
        self.events: list[Any] = []
        """Those of the connection."""
        self.is_lost = False
        self._buffer = SCRATCH

    def connection_made(self, transport):
        self.wire = transport
        self.flush()

    def connection_lost(self, _error):
        self.is_lost = True

    def get_buffer(self, _sizehint):
        return self._buffer

    def buffer_updated(self, nbytes):
        if self.count(ngh2.ConnectionClosed):
            return
        self.h2.receive_data(self._buffer[:nbytes])
        self.flush()
        for event in self.h2.events():
            match event:
                case ngh2.ResponseReceived() | ngh2.TrailersReceived():
                    self.answers[event.stream_id].headers.update(event.headers)
                case ngh2.DataReceived():
                    self.answers[event.stream_id].body += event.data
                case ngh2.StreamReset():
                    self.answers[event.stream_id].reset_code = event.error_code
                case ngh2.PingReceived() | ngh2.PingAcknowledged() | ngh2.GoAwayReceived() | ngh2.ConnectionClosed():
                    self.events.append(event)

    def count(self, kind):
        return sum(isinstance(event, kind) for event in self.events)

    def flush(self):
        if data := self.h2.data_to_send():
            self.wire.write(data)

    def call(self, path, body=b"", metadata=(), *, is_last=True, flush=True):
        """Open a stream, and return its id."""
        stream_id = self.h2.send_request(request_headers(path, "test", metadata, has_tls=False))
        self.answers[stream_id] = Answer()
        self.send(stream_id, body, is_last=is_last, flush=flush)
        return stream_id

    def send(self, stream_id, data, *, is_last=False, flush=True):
        self.h2.send_data(stream_id, data, end_stream=is_last)
        if flush:
            self.flush()

    def statuses(self):
        return [answer.status for answer in self.answers.values()]

    async def is_served(self):
        answer = self.answers[self.call("/Echo", message(b"hello"))]
        await until(lambda: answer.status or self.is_lost)
        return answer.body == message(b"hello")


class Flooder(asyncio.BufferedProtocol):
    """Sends the frames of a test, and drops what arrives."""

    is_lost = False

    def connection_made(self, transport):
        self.wire = transport
        transport.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + http2_frame(SETTINGS))

    def connection_lost(self, _error):
        self.is_lost = True

    def get_buffer(self, _sizehint):
        return SCRATCH

    def buffer_updated(self, _nbytes):
        pass


def message(data, *, is_compressed=False):
    return PREFIX.pack(is_compressed, len(data)) + data


def http2_frame(kind, flags=0, stream_id=0, payload=b""):
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream_id.to_bytes(4) + payload


def headers_frame(stream_id, path, flags=END_HEADERS, metadata=()):
    """Return a request's headers, which use no dynamic table."""
    fields = dict(request_headers(path, "test", metadata, has_tls=False)).items()
    block = b"".join(bytes([0, len(name)]) + name + bytes([len(value)]) + value for name, value in fields)
    return http2_frame(HEADERS, flags, stream_id, block)


async def until(condition, limit_s=120.0):
    """Wait in virtual time, and return how long it took."""
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    while not condition():
        assert loop.time() - began_s < limit_s, "the condition never held"
        await asyncio.sleep(0.01)
    return loop.time() - began_s


class WiredServer:
    """A server with the methods /Echo, /Wait and /Drop, and those of a test."""

    name = "GRPC"

    def __init__(self, limit_bytes, incomplete_bytes, policy):
        port: Any = self
        self.memory = CallMemory(limit_bytes, incomplete_bytes)
        self.server = Server(port, self.memory, ServerPolicy(STOPPING, NO_MEMORY, **policy))
        self.waiting = self.cancelled = 0
        self.sizes: list[int] = []
        """Of the messages that /Drop has read."""

    async def start_accepting(self, new_protocol):
        self._new_protocol = new_protocol

    def stop_accepting(self):
        pass

    def connect(self, host="10.0.0.1", client=None, **options) -> Any:
        client = client or RawClient()
        near, far = Wire(client, "10.9.9.9", **options), Wire(self._new_protocol(), host, **options)
        near.other, far.other = far, near
        far.protocol.connection_made(far)
        client.connection_made(near)
        return client

    def connect_node(self, **options):
        """Connect our own client, which has its own memory."""
        client = ClientConnection(CallMemory(64 * MIB, 4 * MIB), SCRATCH)
        return self.connect(client=client, **options)

    async def echo(self, call):
        while (request := await call.read(32 * MIB)) is not None:
            await call.write(request)

    async def drop(self, call):
        while (request := await call.read(32 * MIB)) is not None:
            self.sizes.append(len(request))

    async def wait(self, _call):
        self.waiting += 1
        try:
            await asyncio.Event().wait()
        finally:
            self.waiting -= 1
            self.cancelled += 1

    async def refuse(self, _call):
        raise StatusError(Status(StatusCode.UNIMPLEMENTED))


def is_unused(memory):
    """Return whether nothing is held, incomplete or reserved."""
    reserved_bytes = memory.limit_bytes // 2 - memory._unreserved_bytes
    return memory.held_bytes == memory.incomplete.held_bytes == reserved_bytes == 0


@asynccontextmanager
async def wired_server(handlers=None, limit_bytes=64 * MIB, incomplete_bytes=4 * MIB, **policy):
    """Fails if a handler has had an unexpected error, or if memory or tasks are left after the stop."""
    loop: Any = asyncio.get_running_loop()

    def perf_counter():
        loop.hold_up(STEP_S)
        return loop.time()

    wired, errors = WiredServer(limit_bytes, incomplete_bytes, policy), []
    log: Any = SimpleNamespace(write=lambda *_, exc_info=None, **__: errors.append(exc_info))
    wired.server.limited_log = log
    with patch.object(turns, "real_time", SimpleNamespace(perf_counter=perf_counter)):
        usual = {"/Echo": wired.echo, "/Drop": wired.drop, "/Wait": wired.wait}
        await wired.server.start(usual | (handlers or {}), wired.refuse)
        yield wired
        await wired.server.stop()
        await until(lambda: not (wired.server.tasks or wired.server.connections))
    if error := next(filter(None, errors), None):
        raise error
    assert is_unused(wired.memory), vars(wired.memory)
