"""The server's end of a connection: it works in its turns, and watches that its client is alive.

Its work is a queue of *steps*: parsing a slice of the received bytes, starting a call, letting a handler read on,
or cancelling one. It parses the next slice only when the other steps are done, and reads its socket only when all is
parsed. So what a client sends too fast stays in the socket.
"""

import asyncio
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Protocol

from ottla.cluster.grpc_transport.call_memory import CallMemory
from ottla.cluster.grpc_transport.connection import READ_BYTES, Connection
from ottla.cluster.grpc_transport.headers import Headers, Status
from ottla.cluster.grpc_transport.screen import Screen
from ottla.cluster.grpc_transport.server_call import CallServer, ServerCall
from ottla.cluster.grpc_transport.stream import CLOSED
from ottla.cluster.grpc_transport.turns import Turns
from ottla.cluster.limits.request_progress import PROGRESS_CHECK_S
from ottla.cluster.security.authentication.failure_budget import limited_address
from ottla.cluster.security.tls.tls_transport import client_certificate, client_host, limit_read_ahead

SLICE_BYTES = 16 << 10
"""At worst, these are a thousand calls, or headers that decompress to 40 MB."""
CANCELLATION_S = 0.0002
"""About what a cancelled stream then takes to end."""
MESSAGE_S, MESSAGES_PER_STEP = 0.00003, 16
"""About what a small message of a stream takes, and how many a handler may read when it has waited for its turn."""
READ_WHILE_FULL_BYTES = 64 << 10
"""A connection whose socket is full reads only this much more, because each frame may cause one in return."""
PING_AFTER_S, SILENT_S, FULL_S = 10.0, 45.0, 35.0
"""A frozen consumer must not keep its partitions. A connection ends when its client has sent nothing for the default
session timeout of groups, although it was pinged, or has left its socket full for the third of these times."""
NOTHING = memoryview(b"")


class ConnectionServer(CallServer, Protocol):
    """What a connection uses of its `Server`."""

    memory: CallMemory
    scratch: memoryview
    turns: Turns
    turns_of_strangers: Turns

    def admit(self, connection: ServerConnection) -> bool:
        """Register a new connection, or close it. Returns whether it is a stranger."""

    def end_login(self, connection: ServerConnection) -> None:
        """Stop counting a connection as a stranger."""

    def forget(self, connection: ServerConnection) -> None:
        """Unregister a connection that has ended."""

    def disconnect(self, connection: ServerConnection, reason: str) -> None:
        """Close a connection at once, and log why."""

    def make_room(self) -> None:
        """End calls until their memory is within its limit."""


class ServerConnection(Connection):
    """A connection of a client, or of another node."""

    streams: dict[int, ServerCall]  # type: ignore[assignment]  # it opens no other streams

    def __init__(self, server: ConnectionServer) -> None:
        super().__init__(server.memory, server.scratch, is_client=False)
        self.server = server
        self.host = self.name = ""
        self.certificate = b""
        """The client's verified certificate as DER, if it has presented one."""
        self.screen = Screen()
        self._turns = server.turns
        self._steps: deque[ServerCall | asyncio.Future[None]] = deque()
        """The calls to start, the readers that wait, and the ended calls whose handlers must be cancelled."""
        self._unparsed = NOTHING
        self._open_logins = 0
        self._is_reading = True
        self._read_while_full = 0
        self._silent_s = self._full_s = 0.0
        self._check: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection, which the server may refuse."""
        self.host, self.certificate = client_host(transport), client_certificate(transport)
        self.address = limited_address(self.host)
        self.name = f"{self.host}:{(transport.get_extra_info('peername') or ('', 0))[1]}"
        super().connection_made(transport)
        if self.server.policy.pings:
            self._check = self.loop.call_later(PROGRESS_CHECK_S, self._check_client)
        if self.server.admit(self):
            self._turns = self.server.turns_of_strangers
            limit_read_ahead(transport, SLICE_BYTES)

    def connection_lost(self, _error: Exception | None) -> None:
        """Cancel all calls."""
        if self._check is not None:
            self._check.cancel()
        self.end_streams(CLOSED)
        self.server.forget(self)

    def end_streams(self, status: Status) -> None:
        """End all calls, and drop the bytes that wait."""
        self._keep_unparsed(NOTHING)
        super().end_streams(status)
        self._turns.work_later(self)

    # Logins.

    @contextmanager
    def checking_login(self) -> Iterator[None]:
        """Take no further calls until a first login is checked: they would each wait for a check, with their bytes."""
        self._open_logins += 1
        try:
            yield
        finally:
            self._open_logins -= 1
            self._turns.work_later(self)

    @property
    def is_stranger(self) -> bool:
        """Whether the listener needs logins, and none has succeeded on this connection."""
        return self._turns is not self.server.turns

    def note_login(self) -> None:
        """Give the connection the turns of other clients. Keep it when the listener is full, and after the timeout."""
        if self.is_stranger:
            self._turns = self.server.turns
            self.server.end_login(self)
            limit_read_ahead(self.transport, READ_BYTES)
            self._turns.work_later(self)

    # Input, in turns.

    def get_buffer(self, _sizehint: int) -> memoryview:
        """Return the buffer for the next bytes: a small one if they must wait."""
        return self._scratch if self._turns.has_time and not self.is_stranger else self._scratch[:SLICE_BYTES]

    def buffer_updated(self, nbytes: int) -> None:
        """Handle the bytes, as far as the connection's turn lasts."""
        self._silent_s = 0.0
        self._read_while_full += nbytes if self.is_socket_full else 0
        self._keep_unparsed(self._scratch[:nbytes])
        self._turns.work_now_or_later(self)
        if self._unparsed:
            self._unparsed = memoryview(bytes(self._unparsed))
        self._pause_or_resume_reading()

    @property
    def has_work(self) -> bool:
        """Whether `take_step` can be called."""
        is_waiting = self._open_logins and self.is_stranger and not self.http2.failure
        return bool(self._steps or self._unparsed) and not is_waiting

    def take_step(self) -> float:
        """Do a little work. Returns the seconds of further work that this has left to other tasks."""
        if not self._steps:
            data = self._unparsed[:SLICE_BYTES]
            self._keep_unparsed(self._unparsed[SLICE_BYTES:] or NOTHING)
            self.receive(data)
            if self.screen.rule is not None:
                self.screen.answer(self.http2)
                self.flush_soon()
            if self.memory.held_bytes > self.memory.limit_bytes:
                self.server.make_room()
            if not self._is_reading:
                self._pause_or_resume_reading()
        elif isinstance(call := self._steps.popleft(), asyncio.Future):
            if not call.done():
                call.set_result(None)
            return MESSAGES_PER_STEP * MESSAGE_S
        elif call.status is None:
            call.start()
        elif call in self.server.tasks:
            call.cancel_handler()
            return CANCELLATION_S
        return 0.0

    def _keep_unparsed(self, data: memoryview) -> None:
        more = len(data) - len(self._unparsed)
        self.held_bytes += more
        self.memory.held_bytes += more
        self._unparsed = data

    def _pause_or_resume_reading(self) -> None:
        may_read = not self._unparsed and self._read_while_full < READ_WHILE_FULL_BYTES
        if may_read != self._is_reading and not self.transport.is_closing():
            self._is_reading = may_read
            (self.transport.resume_reading if may_read else self.transport.pause_reading)()

    def on_headers(self, stream_id: int, headers: Headers, is_last: bool) -> None:
        """Open a call, unless it is refused, or these are the trailers of one."""
        if stream_id in self.streams:
            super().on_headers(stream_id, headers, is_last)
        elif self.screen.rule is None or not self.screen.catches(stream_id, headers):
            call = self.streams[stream_id] = ServerCall(self, stream_id, headers, is_last)
            self._steps.append(call)

    def on_closed(self, stream_id: int) -> None:
        """Forget a stream."""
        self.screen.refused.discard(stream_id)
        super().on_closed(stream_id)

    def cancel_in_turn(self, call: ServerCall) -> None:
        """Cancel the handler of a call that has ended. Thousands may end at once."""
        self._add_step(call)

    async def wait_to_read(self) -> int:
        """Return how many messages a handler may read, now or in its turn. A window may hold thousands."""
        if self._turns.take_time(MESSAGE_S):
            return 1
        self._add_step(turn := self.loop.create_future())
        await turn
        return MESSAGES_PER_STEP

    def _add_step(self, step: ServerCall | asyncio.Future[None]) -> None:
        self._steps.append(step)
        if len(self._steps) == 1:
            self._turns.work_later(self)

    # Signs of life.

    def resume_writing(self) -> None:
        """Write and read again."""
        super().resume_writing()
        self._read_while_full, self._full_s = 0, 0.0
        self._pause_or_resume_reading()

    def _check_client(self) -> None:
        """Add up the intervals instead of reading the clock, so that a paused node blames no client."""
        self._check = self.loop.call_later(PROGRESS_CHECK_S, self._check_client)
        self._silent_s += PROGRESS_CHECK_S
        self._full_s += PROGRESS_CHECK_S if self.is_socket_full else 0.0
        if self._silent_s >= SILENT_S or self._full_s > FULL_S:
            self.abort()
            return
        if self._silent_s == PING_AFTER_S + PROGRESS_CHECK_S and not self.http2.failure:
            self.http2.send_ping()
            self.flush_soon()
        for call in self.streams.values():
            call.check_progress(PROGRESS_CHECK_S)
