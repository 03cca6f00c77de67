"""A replacement for `grpc.aio.server()` that takes the events of gRPC's C core in bursts (docs/decisions, 0059).

The core does HTTP/2, flow control and deadlines. It reports everything as an event in a completion queue: a new call,
the end of a batch of operations, a cancellation. Each event has a tag, which here is the function that handles it.

Exactly one side polls that queue at a time. The event loop takes events without waiting, a burst in each iteration.
When there are none, a thread blocks until the next one, hands it to the loop, and sleeps again.

A stream can have only one read and one write open, and most of them end at once. If it waited for the next burst, it
would move one message per iteration. So between two bursts the busy streams take events themselves, all of them
together within the limits of one more burst. The stream that reaches a limit continues after the others, so they take
turns. A stream is busy if at most one burst has run since its previous read, or write, began. For other streams a poll
would only cost time.

The core aborts the process if an operation starts after the queue's shutdown, or if a server with a port is destroyed
before its own shutdown. A queue that is freed with open operations blocks the process forever. So `stop` goes through
all of the states below, and until then the open operations keep the server alive.

This is the only module that may import grpcio's private binding. It uses the binding only inside functions, so that
`burst_check` meets all errors of a release that has changed it.
"""

import asyncio
import contextvars
import enum
import logging
import threading
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple, NoReturn, Self, TypeVar, cast

import grpc
import grpc.aio
from google.protobuf.message import DecodeError
from grpc._cython import cygrpc  # type: ignore[attr-defined]  # noqa: TID251

from ottla.cluster.listeners.grpc.caller import Context
from ottla.cluster.listeners.grpc.limits.admission import Ticket
from ottla.cluster.listeners.grpc.transport.method_handlers import (
    HandlerFunction,
    find_handler,
    function_of,
    run_handler,
)
from ottla.cluster.listeners.grpc.transport.open_calls import CLOSE_TIMEOUT_S, STOPPING
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.common.clock import real_time
from ottla.common.concurrency import wait_for_futures
from ottla.common.node_log import get_logger

log = get_logger("grpc")

OPEN_ACCEPTS = 128
"""The core passes on this many new calls before the loop must ask for more."""
BURST_EVENTS, BURST_S = 128, 0.005
"""A burst ends after this many events or seconds. The handlers that it has woken run before the next one."""
KNOWN_PATHS_MAX = 256
"""The handlers of this many paths are cached. A service may accept any path, so clients can invent them."""
WITHOUT_WAITING = 1e-9
"""A deadline in 1970."""
BUFFER_HINT = 1
"""GRPC_WRITE_BUFFER_HINT: the core keeps up to 64 KiB of such messages until one without this flag follows."""
NO_DEADLINE_S = 1e8
"""The core gives a call without a deadline one that is further away than this."""

Metadata = Sequence[tuple[str, str | bytes]]
Event = Any
T = TypeVar("T")


class _State(enum.Enum):
    NEW = enum.auto()
    SERVING = enum.auto()
    STOPPING = enum.auto()
    """New calls are refused, and open ones are ending."""
    CLOSING = enum.auto()
    """The core's server has shut down. No operation may start, and the queue reports the last ones."""
    CLOSED = enum.auto()


class _Burst:
    """Counts events against the limits of a burst. Its time begins with the first one."""

    __slots__ = ("_end_s", "events")

    def __init__(self) -> None:
        self.events = 0
        self._end_s = 0.0

    def has_room(self) -> bool:
        return not self.events or (self.events < BURST_EVENTS and real_time.perf_counter() < self._end_s)

    def count_event(self) -> None:
        if not self.events:
            self._end_s = real_time.perf_counter() + BURST_S
        self.events += 1


class _Method(NamedTuple):
    name: str
    """Without its service."""
    handler: Any
    function: HandlerFunction


class BurstServer:
    """Has the methods of `grpc.aio.Server` that a listener uses. Handlers must be coroutines or async generators."""

    def __init__(self, options: Sequence[tuple[str, int]], new_ticket: Callable[[str], Ticket | None]) -> None:
        """`new_ticket` gets the method's name for each call. A call with a ticket reads its request in its turn."""
        self.state = _State.NEW
        self.loop = asyncio.get_running_loop()
        self.limited_log = RateLimitedLogger(log)
        self.tasks: dict[_Call, asyncio.Task[None]] = {}
        """The calls whose handlers are running. Their tasks raise no errors, and `stop` cancels them."""
        self.burst_count = 0
        self._new_ticket = new_ticket
        self._services: list[grpc.GenericRpcHandler] = []
        self._methods: dict[bytes, _Method] = {}
        self._queue = cygrpc.CompletionQueue()
        self._server = cygrpc.Server(tuple(options), False)
        self._server.register_completion_queue(self._queue)
        self._thread = threading.Thread(target=self._wait_for_events, name="grpc-events", daemon=True)
        self._loop_polls = threading.Lock()
        """Free only while it is the thread's turn to poll."""
        self._stream_burst: _Burst | None = None
        """None while it is the thread's turn, and after the streams have reached its limits."""
        self._burst_ended = asyncio.Event()
        self._context = contextvars.copy_context()
        self._closed = asyncio.Event()

    def add_generic_rpc_handlers(self, handlers: Sequence[grpc.GenericRpcHandler]) -> None:
        """Register services."""
        self._services += handlers

    def add_registered_method_handlers(self, _service: str, _handlers: Mapping[str, Any]) -> None:
        """Do nothing: generated code also passes the same handlers to `add_generic_rpc_handlers`."""

    def add_insecure_port(self, address: str) -> int:
        """Bind an address and return its port. Raises RuntimeError."""
        port: int = self._server.add_http2_port(address.encode())
        if not port:
            raise RuntimeError(f"gRPC cannot bind {address}")
        return port

    async def start(self) -> None:
        """Serve calls until `stop`."""
        assert self.state is _State.NEW, self.state
        self._server.start(False)
        self.state = _State.SERVING
        self._thread.start()
        for _ in range(OPEN_ACCEPTS):
            self._server.request_call(self._queue, self._queue, self._on_call)

    async def stop(self, grace: None) -> None:
        """End all calls with UNAVAILABLE, close the connections and the ports, and end the thread."""
        assert grace is None, "a node ends its calls at once"
        if self.state is _State.NEW:
            await self.start()
        if self.state is _State.SERVING:
            self.state = _State.STOPPING
            self._server.shutdown(self._queue, self._on_shutdown)
            try:
                await self._end_calls()
            finally:
                self._server.cancel_all_calls()
        await self._closed.wait()

    async def _end_calls(self) -> None:
        # A task that is cancelled before its first step would send no status.
        await asyncio.sleep(0)
        for task in self.tasks.values():
            task.cancel()
        if self.tasks:
            await wait_for_futures(self.tasks.values(), timeout_s=CLOSE_TIMEOUT_S)

    def _on_shutdown(self, _event: Event) -> None:
        self.state = _State.CLOSING
        self._queue.shutdown()

    def _wait_for_events(self) -> None:
        while self._loop_polls.acquire() and self.state is not _State.CLOSED:
            self.loop.call_soon_threadsafe(self._run_burst, [self._queue.poll()], context=self._context)

    def _run_burst(self, polled: list[Event]) -> None:
        """Handle the events that are ready. `polled` has that of the thread, which must not keep its call alive."""
        burst, self._stream_burst = _Burst(), None
        self.burst_count += 1
        try:
            while burst.has_room():
                if not self._handle_event(polled.pop() if polled else self._queue.poll(WITHOUT_WAITING), burst):
                    break
        finally:
            self._burst_ended.set()
            self._burst_ended.clear()
            if burst.events and self.state is not _State.CLOSED:
                self._stream_burst = _Burst()
                # The woken handlers run first, and start operations of which many end at once.
                self.loop.call_soon(self._run_burst, polled)
            else:
                self._loop_polls.release()
        if self.state is _State.CLOSED:
            self._thread.join()
            self._server.destroy()
            self._closed.set()

    def _handle_event(self, event: Event, burst: _Burst) -> bool:
        """Return False if the event only says that the queue is empty or has shut down."""
        if event.completion_type != cygrpc.CompletionType.operation_complete:
            if event.completion_type == cygrpc.CompletionType.queue_shutdown:
                self.state = _State.CLOSED
            return False
        burst.count_event()
        event.tag(event)
        return True

    def open_stream_burst(self) -> _Burst | None:
        """Return the burst in which a stream may take events now, if any. Only `_run_burst` handles a shutdown."""
        burst = self._stream_burst
        return burst if burst and self.state is _State.SERVING and burst.has_room() else None

    async def finish_operation(self, operation: asyncio.Future[T], burst: _Burst | None) -> T:
        """Return the result of a stream's operation, without yielding if its event is ready and fits into `burst`."""
        # A new call must not inherit the context variables of this stream, such as its caller.
        while burst and self._context.run(self._handle_event, self._queue.poll(WITHOUT_WAITING), burst):
            if operation.done():
                return operation.result()
            burst = self.open_stream_burst()
        if burst is None and self._stream_burst is not None:
            # This stream has reached the limit. The next burst wakes the others before it.
            self._stream_burst = None
            await self._burst_ended.wait()
        return await operation

    def _on_call(self, event: Event) -> None:
        if not event.success:
            return
        call = _Call(self, event)
        if self.state is not _State.SERVING:
            call.send_status(grpc.StatusCode.UNAVAILABLE, STOPPING)
            return
        self._server.request_call(self._queue, self._queue, self._on_call)
        path = event.call_details.method
        method = self._methods.get(path) or self._find_method(path)
        if method is None:
            call.send_status(grpc.StatusCode.UNIMPLEMENTED, "Method not found!")
        elif (ticket := self._new_ticket(method.name)) and (refusal := ticket.check_room(cast("Context", call))):
            # `read` would refuse it too, but at the cost of a task.
            call.send_status(*refusal)
        else:
            self.tasks[call] = self.loop.create_task(call.serve_call(method, ticket))

    def _find_method(self, path: bytes) -> _Method | None:
        name = path.decode(errors="replace")
        if handler := find_handler(self._services, name):
            if len(self._methods) >= KNOWN_PATHS_MAX:
                self._methods.clear()
            self._methods[path] = _Method(name.rpartition("/")[2], handler, function_of(handler))
        return self._methods.get(path)


class _Call:
    """One call. Its handler gets it as the `grpc.aio.ServicerContext`, and as the iterator of a stream's requests.

    As with grpc.aio, a handler is cancelled when its caller leaves or its deadline passes. Shortly before that, `read`
    may return EOF and `write` may raise InternalError.
    """

    __slots__ = (
        "_call", "_event", "_handler", "_has_headers", "_has_more", "_peer", "_reads_busy_until", "_server", "_ticket",
        "_trailers", "_writes_busy_until",
    )  # fmt: skip

    def __init__(self, server: BurstServer, event: Event) -> None:
        self._server = server
        self._event = event
        self._call = event.call
        self._handler: Any = None
        self._ticket: Ticket | None = None
        self._peer = ""
        self._has_headers = False
        self._has_more = False
        self._reads_busy_until = self._writes_busy_until = -1
        """Values of the server's `burst_count`."""
        self._trailers: Metadata | None = None
        """None until the status is sent."""

    async def serve_call(self, method: _Method, ticket: Ticket | None) -> None:
        """Run the handler and send its response. If the caller does not get it, the task ends as cancelled."""
        self._handler, self._ticket = method.handler, ticket
        try:
            self._start_batch((cygrpc.ReceiveCloseOnServerOperation(0),), self._on_close)
            try:
                response = await self._run_handler(method)
            finally:
                if ticket is not None:
                    ticket.leave_queue()
            sent = self.send_status(grpc.StatusCode.OK, response=response)
            del response
            if not await sent:
                raise asyncio.CancelledError
        except grpc.aio.AbortError:
            return
        except DecodeError as error:
            await self.send_status(grpc.StatusCode.INVALID_ARGUMENT, f"the request cannot be decoded: {error}")
        except grpc.aio.InternalError:
            raise asyncio.CancelledError from None
        except Exception as error:  # noqa: BLE001 - a bug must only fail its call
            self._server.limited_log.write(logging.ERROR, "a call has failed", method=method.name, exc_info=True)
            await self.send_status(grpc.StatusCode.UNKNOWN, f"Unexpected {type(error).__name__}: {error}"[:500])
        finally:
            try:
                if self._trailers is None:
                    await self.send_status(grpc.StatusCode.UNAVAILABLE, STOPPING)
            finally:
                del self._server.tasks[self]

    async def _run_handler(self, method: _Method) -> object:
        request = self if method.handler.request_streaming else await self.read()
        if request is grpc.aio.EOF:
            await self.abort(grpc.StatusCode.INVALID_ARGUMENT, "the call has ended without its request")
        return await run_handler(method.function, request, self)

    def _on_close(self, event: Event) -> None:
        if self._trailers is None and event.batch_operations[0].cancelled():
            self._trailers = ()
            self._server.tasks[self].cancel()

    def _start_batch(self, operations: tuple[object, ...], on_end: Callable[[Event], None]) -> bool:
        return (
            self._server.state in (_State.SERVING, _State.STOPPING)
            and self._call.start_server_batch(operations, on_end) == cygrpc.CallError.ok
        )

    def _send(self, *operations: object) -> asyncio.Future[bool]:
        """Return whether the operations have succeeded."""
        sent = self._server.loop.create_future()
        if self._trailers is not None or not self._start_batch(operations, partial(_note_sent, sent)):
            sent.set_result(False)
        return sent

    def _output(self, response: object, flags: int = 0) -> list[object]:
        """Return the operations that send the headers, unless they are sent, and a response, unless it is None."""
        operations = [] if self._has_headers else [cygrpc.SendInitialMetadataOperation(None, 0)]
        if response is not None:
            encode = self._handler.response_serializer
            operations.append(cygrpc.SendMessageOperation(encode(response) if encode else response, flags))
        self._has_headers = True
        return operations

    def send_status(
        self, code: grpc.StatusCode, details: str = "", trailers: Metadata = (), response: object = None
    ) -> asyncio.Future[bool]:
        """End the call, unless it has ended. Without a response all is one frame, after which gRPC's clients retry."""
        status = cygrpc.SendStatusFromServerOperation(trailers, code.value[0], details.encode(errors="replace"), 0)
        sent = self._send(*self._output(response), status)
        self._trailers = self._trailers or trailers
        return sent

    def _receive(self) -> asyncio.Future[bytes | None]:
        received = self._server.loop.create_future()
        if not self._start_batch((cygrpc.ReceiveMessageOperation(0),), partial(_note_received, received)):
            received.set_result(None)
        return received

    def _receive_in_stream(self) -> Awaitable[bytes | None]:
        server, received = self._server, self._receive()
        is_busy = server.burst_count <= self._reads_busy_until
        self._reads_busy_until = server.burst_count + 1
        return server.finish_operation(received, server.open_stream_burst()) if is_busy else received

    async def read(self) -> object:
        """Return the next request, or `grpc.aio.EOF`."""
        if self._ticket is None:
            data = await self._receive_in_stream()
        else:
            data = await self._ticket.read_in_turn(cast("Context", self), self._receive)
        if data is None:
            return grpc.aio.EOF
        decode = self._handler.request_deserializer
        return decode(data) if decode else data

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> object:
        if (request := await self.read()) is grpc.aio.EOF:
            raise StopAsyncIteration
        return request

    def expect_more(self) -> None:
        """Record that another write, or the end of the call, follows the next write without any wait."""
        self._has_more = True

    async def write(self, response: object) -> None:
        """Send a response, and wait until flow control has let it pass or it is buffered. Raises InternalError."""
        server = self._server
        is_busy = self._has_more or server.burst_count <= self._writes_busy_until
        burst = server.open_stream_burst() if is_busy else None
        # Without a burst the stream is about to yield. An operation with buffered headers would never end.
        flags = BUFFER_HINT if self._has_more and self._has_headers and burst else 0
        self._has_more, self._writes_busy_until = False, server.burst_count + 1
        sent = self._send(*self._output(response, flags))
        if not await (server.finish_operation(sent, burst) if is_busy else sent):
            raise grpc.aio.InternalError("the call has ended")

    async def abort(self, code: grpc.StatusCode, details: str = "", trailing_metadata: Metadata = ()) -> NoReturn:
        """End the call with an error. Raises AbortError."""
        await self.send_status(code, details, tuple(trailing_metadata))
        raise grpc.aio.AbortError

    def peer(self) -> str:
        """Return the address of the connection, such as "ipv4:127.0.0.1:50000"."""
        self._peer = self._peer or self._call.peer().decode(errors="replace")
        return self._peer

    def invocation_metadata(self) -> Metadata:
        """Return the caller's headers."""
        return cast("Metadata", self._event.invocation_metadata)

    def time_remaining(self) -> float | None:
        """Return the seconds until the deadline; None without one."""
        left_s: float = self._event.call_details.deadline - real_time.time_ns() / 1e9
        return None if left_s > NO_DEADLINE_S else max(left_s, 0.0)


# A future must not keep its event, whose tag refers to the future.
def _note_sent(sent: asyncio.Future[bool], event: Event) -> None:
    if not sent.done():
        sent.set_result(event.success)


def _note_received(received: asyncio.Future[bytes | None], event: Event) -> None:
    if not received.done():
        received.set_result(event.batch_operations[0].message())
