"""The server's end of a call: its headers, its deadline, the task of its handler, and its status."""

import asyncio
import contextvars
import logging
from collections.abc import Awaitable, Callable, Mapping
from typing import Protocol

from grpc import StatusCode

from ottla.cluster.event_loop.coarse_timers import CoarseTimers, Due
from ottla.cluster.grpc_transport.call_memory import CALL_BYTES
from ottla.cluster.grpc_transport.framing import WINDOW_BITS, Inbox
from ottla.cluster.grpc_transport.headers import (
    CONTENT_TYPE,
    MAX_METADATA_BYTES,
    OK,
    RESPONSE,
    Headers,
    Status,
    StatusError,
    parse_timeout,
    size_of,
)
from ottla.cluster.grpc_transport.policy import ServerPolicy
from ottla.cluster.grpc_transport.screen import Rule, Screen
from ottla.cluster.grpc_transport.stream import Stream, StreamConnection
from ottla.cluster.limits.request_progress import PROGRESS_DEADLINE_S
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.common.concurrency import without_cycles
from ottla.errors import first_error

MAX_TIMER_S = 60.0
"""A longer timeout takes several timers, because a shared timer outlives its calls."""
EXPIRED = Status(StatusCode.DEADLINE_EXCEEDED, "the call's deadline has passed")
STALLED = Status(StatusCode.UNAVAILABLE, f"no byte of an incomplete request has arrived for {PROGRESS_DEADLINE_S:g} s")
NOT_GRPC = (b":status", b"415"), (b"content-type", b"text/plain")


class IncomingCall(Protocol):
    """What a handler sees of its call. It is cancelled when the call ends: its caller leaves, or its deadline passes.

    It ends the call by returning its last response, or None, or by raising StatusError.
    """

    client: str
    """Whose share of the node the call uses. It is the caller's address until the handler knows better."""

    @property
    def host(self) -> str:
        """The caller's IP address."""
        ...

    @property
    def peer(self) -> str:
        """The name of the connection, such as "127.0.0.1:50000"."""
        ...

    def header(self, name: bytes, /) -> str:
        """Return the first value of a header; empty if there is none."""
        ...

    def time_remaining(self) -> float | None:
        """Return the seconds until the deadline; None without one."""
        ...

    async def next_size(self) -> int | None:
        """Wait until the next request begins, and return its size; None if none follows."""
        ...

    async def read(self, max_bytes: int, /) -> bytes | None:
        """Return the next request; None if none follows. Raises MessageTooLargeError."""
        ...

    async def write(self, message: bytes, /) -> None:
        """Send a response, and wait if the caller is behind."""
        ...

    def screen_similar_calls(self, rule: Rule, /) -> None:
        """Let a rule refuse further calls of this connection, method and login, before they cost anything."""
        ...


Handler = Callable[["ServerCall"], Awaitable[bytes | None]]


class CallServer(Protocol):
    """What a call uses of its `Server`."""

    policy: ServerPolicy
    handlers: Mapping[bytes, Handler]
    fallback: Handler
    context: contextvars.Context
    tasks: dict[ServerCall, asyncio.Task[None]]
    deadlines: CoarseTimers
    limited_log: RateLimitedLogger


class CallConnection(StreamConnection, Protocol):
    """What a call uses of its `ServerConnection`."""

    host: str
    name: str
    certificate: bytes
    screen: Screen

    @property
    def server(self) -> CallServer:
        """The server that has accepted it."""

    def cancel_in_turn(self, call: ServerCall) -> None:
        """Cancel the handler of a call that has ended."""

    async def wait_to_read(self) -> int:
        """Return how many messages a handler may read, now or in its turn. A window may hold thousands."""


class ServerCall(Stream):
    """A call that a client has opened. Implements IncomingCall.

    Its task lasts until the last response has left. If that never happens, the task ends as cancelled.
    """

    __slots__ = ("_deadline", "_deadline_s", "_headers", "_is_answering", "_reads_left", "_silent_s", "_task")

    connection: CallConnection

    def __init__(self, connection: CallConnection, stream_id: int, headers: Headers, is_last: bool) -> None:
        super().__init__(connection, stream_id)
        self._has_all_input = is_last
        size = size_of(headers)
        self._headers = dict(reversed(headers)) if size <= MAX_METADATA_BYTES else {}
        self.hold(CALL_BYTES + min(size, MAX_METADATA_BYTES))
        self._deadline_s: float | None = None
        self._deadline: Due | None = None
        self._task: asyncio.Task[None] | None = None
        self._is_answering = False
        self._reads_left = 1
        """The messages that the connection's turns have paid for. The first one belongs to the call's start."""
        self._silent_s = 0.0

    @property
    def host(self) -> str:
        """The caller's IP address."""
        return self.connection.host

    @property
    def peer(self) -> str:
        """The name of the connection."""
        return self.connection.name

    def header(self, name: bytes) -> str:
        """Return the first value of a header; empty if there is none."""
        return self._headers.get(name, b"").decode(errors="replace")

    def time_remaining(self) -> float | None:
        """Return the seconds until the deadline; None without one."""
        return None if self._deadline_s is None else max(self._deadline_s - self.connection.loop.time(), 0.0)

    async def read(self, max_bytes: int) -> bytes | None:
        """Return the next request, in the connection's turn; None if none follows."""
        if not self._reads_left:
            await self.next_size()
            self._reads_left = await self.connection.wait_to_read()
        self._reads_left -= 1
        return await super().read(max_bytes)

    def screen_similar_calls(self, rule: Rule) -> None:
        """Let a rule refuse further calls of this connection, method and login."""
        self.connection.screen.set_rule(self._headers, rule)

    # The handler's task.

    def start(self) -> None:
        """Run the handler until it first waits, unless the call has ended."""
        if self.status is None:
            server = self.connection.server
            # The server owns the task, which raises no error. It starts eagerly, so that its time counts in the turn.
            task = asyncio.Task(
                self._serve(), loop=self.connection.loop, context=server.context.copy(), eager_start=True
            )
            if not task.done():
                self._task = server.tasks[self] = task
                self._watch_deadline()

    def cancel_handler(self) -> None:
        """Cancel the task, if it still runs."""
        if self._task is not None:
            self._task.cancel()

    async def _serve(self) -> None:
        connection, status = self.connection, OK
        try:
            if (response := await without_cycles(self._find_handler()(self))) is not None:
                self.send(response)
                del response
                if connection.is_behind(self):
                    connection.flush_soon()
                    await connection.wait_until_sent(self)
            if self.status is not None:
                raise asyncio.CancelledError  # The caller has not got the response
        except asyncio.CancelledError:
            status = connection.server.policy.stopping
            raise
        except Exception as error:  # noqa: BLE001 - a bug must only fail its call
            status = self._status_of(first_error(error))
            if self.status is not None:
                raise asyncio.CancelledError from None
        finally:
            self._task = None
            connection.server.tasks.pop(self, None)
            self.end(status)

    def _find_handler(self) -> Handler:
        """Read the headers that gRPC defines. Raises StatusError."""
        headers = self._headers
        if not headers:
            reason = f"the call has more than {MAX_METADATA_BYTES} bytes of metadata: send less"
            raise StatusError(Status(StatusCode.RESOURCE_EXHAUSTED, reason))
        if headers.get(b":method") != b"POST" or not headers.get(b"content-type", b"").startswith(CONTENT_TYPE):
            return ServerCall._refuse_other_protocol
        self.encoding = headers.get(b"grpc-encoding", b"identity")
        if self.encoding != b"identity" and self.encoding not in WINDOW_BITS:
            reason = f"the grpc-encoding {self.header(b'grpc-encoding')[:50]} is not supported: use gzip or deflate"
            raise StatusError(Status(StatusCode.UNIMPLEMENTED, reason))
        if (timeout := headers.get(b"grpc-timeout")) is not None:
            if (timeout_s := parse_timeout(timeout)) is None:
                raise StatusError(Status(StatusCode.INTERNAL, "the call's grpc-timeout is not a number with a unit"))
            self._deadline_s = self.connection.loop.time() + timeout_s
        server = self.connection.server
        return server.handlers.get(headers.get(b":path", b""), server.fallback)

    async def _refuse_other_protocol(self) -> None:
        """Answer a browser or curl with an HTTP error, so that it does not take gRPC's status 200 for a success."""
        while self.status is not None or not (self._has_all_input or self._inbox.size):
            await self._wait()
        self.status = OK
        self._forget_input()
        http2, text = self.connection.http2, b"This is a gRPC listener of Ottla: use a gRPC client, or the HTTP port.\n"
        http2.send_response(self.id, NOT_GRPC)
        http2.send_data(self.id, () if self.header(b":method") == "HEAD" else (text,), is_last=True)
        self.connection.flush_soon()

    def _status_of(self, error: BaseException) -> Status:
        if isinstance(error, StatusError):
            return error.status
        method = self.header(b":path")[:200]
        self.connection.server.limited_log.write(logging.ERROR, "a call has failed", method=method, exc_info=error)
        return Status(StatusCode.UNKNOWN, f"Unexpected {type(error).__name__}: {error}"[:500])

    # The answer.

    def accept(self) -> None:
        """Send the headers, unless they are sent. Without this, they leave with the first response."""
        if not self._is_answering and self.status is None:
            self._is_answering = True
            self.connection.http2.send_response(self.id, RESPONSE)
            self.connection.flush_soon()

    def send(self, message: bytes) -> None:
        """Queue a response, however many wait. Raises StatusError if the call has ended."""
        self.accept()
        super().send(message)

    def end(self, status: Status) -> None:
        """Send the status after the queued responses, and cancel the handler. Does nothing if the call has ended."""
        if self.status is not None:
            return
        self.status, http2 = status, self.connection.http2
        if self._is_answering:
            http2.send_trailers(self.id, status.trailers)
            # No handler counts these any longer.
            self.hold(http2.unsent_bytes(self.id))
        else:
            # After a status without headers, gRPC's clients may repeat the call.
            http2.send_response(self.id, (*RESPONSE, *status.trailers), is_last=True)
        self.connection.flush_soon()
        self._forget_input()
        self._stop_handler()

    fail = end

    def on_closed(self, status: Status) -> None:
        """Cancel the handler, unless that is done."""
        is_running = self.status is None
        super().on_closed(status)
        if is_running:
            self._forget_input()
            self._stop_handler()

    def _forget_input(self) -> None:
        self._silent_s = 0.0
        if self._inbox.size:
            self._inbox = Inbox()
        self._acknowledge(self._unacknowledged)

    def _stop_handler(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel(self)
        if self._task is not None:
            self.connection.cancel_in_turn(self)

    # Time limits.

    def _watch_deadline(self) -> None:
        if self.status is not None:
            self._stop_handler()
        elif self._deadline_s is not None:
            now_s = self.connection.loop.time()
            self._deadline = self.connection.server.deadlines.add(
                self, now_s, min(self._deadline_s - now_s, MAX_TIMER_S)
            )

    def on_timeout(self) -> None:
        """End the call if its deadline has passed."""
        if self.time_remaining():
            self._watch_deadline()
        else:
            self.end(EXPIRED)

    def on_data(self, data: bytes, is_last: bool) -> None:
        """Keep bytes for the handler."""
        if self.status is None:
            self._silent_s = 0.0
        super().on_data(data, is_last)

    def check_progress(self, interval_s: float) -> None:
        """End a call whose request has stalled, and close a stream that its client leaves open after the status."""
        if self.status is None:
            # A request that waits for memory gets no credit, so its silence is not its client's fault.
            is_awaited = self._reader is not None and self._prefix is not None and not self._unacknowledged
        else:
            is_awaited = not self.connection.http2.unsent_bytes(self.id)
        self._silent_s = self._silent_s + interval_s if is_awaited else 0.0
        if self._silent_s > PROGRESS_DEADLINE_S:
            self.evict(STALLED)

    def evict(self, status: Status) -> None:
        """Free the call's memory: end it, or reset its stream if it has ended."""
        if self.status is None:
            self.end(status)
        else:
            self.connection.http2.reset(self.id)
            self.connection.flush_soon()
