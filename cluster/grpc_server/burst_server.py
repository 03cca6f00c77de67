"""A replacement for `grpc.aio.server()` that takes the events of gRPC's C core in bursts (docs/design/listeners.md).

The core does HTTP/2, flow control and deadlines. It reports everything as an event in a completion queue: a new call,
the end of a batch of operations, a cancellation. Each event has a tag, which here is the function that handles it.

Exactly one side polls that queue at a time. The event loop takes events without waiting, a burst in each iteration.
When there are none, a thread blocks until the next one, hands it to the loop, and sleeps again.

A stream can have only one read and one write open, and most of them end at once. If it waited for the next burst, it
would move one message per iteration. So between two bursts the busy streams take events themselves, all of them
together within the limits of one more burst. The stream that reaches a limit continues after the others, so they take
turns. A stream is busy if at most one burst has run since its previous read, or write, began. For other streams a poll
would only cost time.

A refusal costs a third of a served call, so in a large overload refusals alone would fill the loop, and every call
would expire before it is seen. So the server asks for fewer calls when it refuses many (`_Accepts`), and the core
cancels the rest. That costs an eighth of a served call if its queue is full, and nearly twice as much after a wait in
it. So that queue is short, and a harmless wave of calls waits in the completion queue instead. The core cannot tell
clients apart, but it can keep a separate queue for a method. Publish has one, so that a flood of it does not get
streams and health checks cancelled.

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
import math
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple, NoReturn, cast

import grpc
import grpc.aio
from grpc._cython import cygrpc  # type: ignore[attr-defined]  # noqa: TID251

from ottla.cluster.event_loop.loop_delay import LoopDelay
from ottla.cluster.grpc_server.admission import Queue, RefusalStatus, TimedQueue
from ottla.cluster.grpc_server.caller import client_of
from ottla.cluster.grpc_server.method_handlers import HandlerFunction, find_handler, function_of, run_handler
from ottla.cluster.grpc_server.open_calls import CLOSE_TIMEOUT_S, STOPPING
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.common.clock import real_time
from ottla.common.concurrency import wait_for_futures
from ottla.common.node_log import get_logger

log = get_logger("grpc")

OPEN_ACCEPTS = 128
"""Each of the core's queues passes on this many new calls before the loop must ask for more."""
MAX_CALLS_IN_CORE, MAX_S_IN_CORE = 1024, 1
"""The limits of each of these queues. In an overload all calls wait this long."""
WAVE_CALLS, MAX_CALLS_IN_WAVE = 192, 4096
"""Above WAVE_CALLS open calls, a late loop makes room for a wave. Doing so always would slow it by a tenth."""
REFUSALS_AT_ONCE, REFUSALS_PER_TICK, TICK_S, TICK_PER_DELAY = 1024, 2, 0.01, 20
"""The ticks are further apart while the node is short of CPU: 200 refusals a second would cost it a quarter."""
WATCH_S = 0.5
"""A call with records learns at most this late that its caller has left. Most end sooner, and save an operation."""
PUBLISH = "/ottla.v1.MessagingService/Publish"
BURST_EVENTS, BURST_S = 128, 0.005
"""A burst ends after this many events or seconds. The handlers that it has woken run before the next one."""
BURST_STREAMS = 32
"""At most this many start after a burst, so that the loop accepts them faster than they arrive."""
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


class _State(enum.Enum):
    NEW = enum.auto()
    SERVING = enum.auto()
    STOPPING = enum.auto()
    """New calls are refused, and open ones are ending."""
    CLOSING = enum.auto()
    """The core's server has shut down. No operation may start, and the queue reports the last ones."""
    CLOSED = enum.auto()


# Looking up a member of an enum costs as much as a function call.
_SERVING, _OPEN_STATES = _State.SERVING, (_State.SERVING, _State.STOPPING)
_RECORDS, _LONG_POLL, _OK = Queue.RECORDS, Queue.LONG_POLL, grpc.StatusCode.OK


class _Burst:
    """Counts the events that streams take against the limits of a burst. Its time begins with the first one."""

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
    queue: TimedQueue | None
    kind: Queue


class _Accepts:
    """Asks one of the core's queues for calls: freely while there is a budget for refusals, else one per answer."""

    def __init__(self, server: BurstServer, request_call: Callable[[object], object], path: str = "") -> None:
        """`path` is the queue's only method, which the core does not report."""
        self.path = path.encode()
        self.budget = REFUSALS_AT_ONCE
        self._server, self._request_call, self._delay = server, request_call, LoopDelay()
        self._open = 0
        """The calls that were asked for and not yet taken. The core passes them on without waiting for the loop."""
        self._ask_for_calls(min(self.budget, OPEN_ACCEPTS))

    def _ask_for_calls(self, open_accepts: int) -> None:
        while self._open < open_accepts and self._server.state is _SERVING:
            self._open += 1
            self._request_call(self._on_call)

    def _on_call(self, event: Event) -> None:
        self._open -= 1
        # Without a budget, the rest of the room for a wave is dropped. The core then cancels the call.
        if event.success and (self.budget > 0 or self._open < OPEN_ACCEPTS or not self.path):
            self._server.take_call(event, self)
            self._ask_for_calls(min(self.budget, OPEN_ACCEPTS))

    def expect_many(self, open_accepts: int) -> None:
        """Make room for calls that arrive faster than the loop takes them, unless it has refused some lately."""
        if self.budget == REFUSALS_AT_ONCE:
            self._ask_for_calls(open_accepts)

    def replace_answered_call(self) -> None:
        """Ask for a call without a budget. It takes the place of the answered one, so it causes no refusal."""
        self._ask_for_calls(min(self._open + 1, OPEN_ACCEPTS))

    def hold_back(self) -> None:
        """Charge the budget. A debt is possible, because a call is often refused some time after its arrival."""
        if self.budget == REFUSALS_AT_ONCE:
            self._server.loop.call_later(TICK_S, self._refill)
        self.budget = max(self.budget - 1, -OPEN_ACCEPTS)

    def _refill(self) -> None:
        self.budget = min(self.budget + REFUSALS_PER_TICK, REFUSALS_AT_ONCE)
        self._ask_for_calls(min(self.budget, OPEN_ACCEPTS))
        if self.budget < REFUSALS_AT_ONCE:
            self._server.loop.call_later(TICK_S + TICK_PER_DELAY * self._delay.measure_s(), self._refill)


class BurstServer:
    """Has the methods of `grpc.aio.Server` that a listener uses. Handlers must be coroutines or async generators."""

    def __init__(
        self,
        options: Sequence[tuple[str, int]],
        queues: Mapping[Queue, TimedQueue],
        queue_of: Callable[[str], Queue],
        max_pending_calls: int,
    ) -> None:
        """A call with a queue reads its request in its turn. `max_pending_calls` is as in `QueueLimits`."""
        in_wave = max(1, min(max_pending_calls // 2, MAX_CALLS_IN_WAVE))
        in_core = min(in_wave, MAX_CALLS_IN_CORE)
        self.state = _State.NEW
        self.loop = asyncio.get_running_loop()
        self.limited_log = RateLimitedLogger(log)
        self.tasks: dict[_Call, asyncio.Task[None]] = {}
        """The calls whose handlers are running. Their tasks raise no errors, and `stop` cancels them."""
        self.burst_count = 0
        self.unwatched: dict[_Call, None] = {}
        self._watch_timer: asyncio.TimerHandle | None = None
        self._queues = queues
        self._queue_of = queue_of
        self._unstarted: deque[_Call] = deque()
        """The calls without a queue. Thousands of streams arrive faster than they start, and must leave the core."""
        self._max_unstarted = max(1, max_pending_calls - 2 * in_wave)
        self._accepts: list[_Accepts] = []
        self._max_open_accepts = in_wave - in_core
        self._services: list[grpc.GenericRpcHandler] = []
        self._methods: dict[bytes, _Method] = {}
        self._queue = cygrpc.CompletionQueue()
        self._server = cygrpc.Server((*options, *pending_options(in_core, in_core, MAX_S_IN_CORE)), False)
        self._server.register_completion_queue(self._queue)
        self._server.register_method(PUBLISH)
        self._thread = threading.Thread(target=self._wait_for_events, name="grpc-events", daemon=True)
        self._loop_polls = threading.Lock()
        """Free only while it is the thread's turn to poll."""
        self._stream_burst: _Burst | None = None
        """None while it is the thread's turn, and after the streams have reached its limits."""
        self._burst_ended: asyncio.Event | None = None
        self._context = contextvars.copy_context()
        self._closed = asyncio.Event()

    def add_generic_rpc_handlers(self, handlers: Sequence[grpc.GenericRpcHandler]) -> None:
        """Register services."""
        self._services += handlers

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
        queues = self._queue, self._queue
        request_other = partial(self._server.request_call, *queues)
        request_publish = partial(self._server.request_registered_call, *queues, PUBLISH)
        self._accepts += _Accepts(self, request_publish, PUBLISH), _Accepts(self, request_other)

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
        while self._unstarted:
            self._unstarted.popleft().send_status(grpc.StatusCode.UNAVAILABLE, STOPPING)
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
        events, end_s, self._stream_burst = 0, real_time.perf_counter() + BURST_S, None
        self.burst_count += 1
        try:
            while self._handle_event(polled.pop() if polled else self._queue.poll(WITHOUT_WAITING)):
                events += 1
                if events >= BURST_EVENTS + len(self._unstarted) or real_time.perf_counter() >= end_s:
                    self._make_room_for_wave()
                    break
            for _ in range(min(len(self._unstarted), BURST_STREAMS)):
                call = self._unstarted.popleft()
                self.tasks[call] = self.loop.create_task(call.serve_call())
        finally:
            if self._burst_ended is not None:
                self._burst_ended.set()
                self._burst_ended = None
            if (events or self._unstarted) and self.state is not _State.CLOSED:
                self._stream_burst = _Burst()
                # The woken handlers run first, and start operations of which many end at once.
                self.loop.call_soon(self._run_burst, polled)
            else:
                self._loop_polls.release()
        if self.state is _State.CLOSED:
            self._thread.join()
            self._server.destroy()
            self._closed.set()

    def _make_room_for_wave(self) -> None:
        """The loop is behind. If it has many open calls, too, more may be arriving than the core's queues hold."""
        open_calls = max([len(self._unstarted), *(len(queue.calls) for queue in self._queues.values())])
        if open_calls > WAVE_CALLS:
            for accepts in self._accepts:
                accepts.expect_many(self._max_open_accepts)

    def _handle_event(self, event: Event) -> bool:
        """Return False if the event only says that the queue is empty or has shut down."""
        if event.completion_type != cygrpc.CompletionType.operation_complete:
            if event.completion_type == cygrpc.CompletionType.queue_shutdown:
                self.state = _State.CLOSED
            return False
        event.tag(event)
        return True

    def open_stream_burst(self) -> _Burst | None:
        """Return the burst in which a stream may take events now, if any. Only `_run_burst` handles a shutdown."""
        burst = self._stream_burst
        return burst if burst and self.state is _State.SERVING and burst.has_room() else None

    async def finish_operation[T](self, operation: asyncio.Future[T], burst: _Burst | None) -> T:
        """Return the result of a stream's operation, without yielding if its event is ready and fits into `burst`."""
        # A new call must not inherit the context variables of this stream, such as its caller.
        while burst and self._context.run(self._handle_event, self._queue.poll(WITHOUT_WAITING)):
            burst.count_event()
            if operation.done():
                return operation.result()
            burst = self.open_stream_burst()
        if burst is None and self._stream_burst is not None:
            # This stream has reached the limit. The next burst wakes the others before it.
            self._stream_burst = None
            self._burst_ended = self._burst_ended or asyncio.Event()
            await self._burst_ended.wait()
        return await operation

    def take_call(self, event: Event, accepts: _Accepts) -> None:
        """Start or refuse a new call."""
        path = accepts.path or event.call_details.method
        method = self._methods.get(path) or self._find_method(path)
        call = _Call(self, event, accepts, method)  # type: ignore[arg-type]  # without a method it is only refused
        if self.state is not _SERVING:
            call.send_status(grpc.StatusCode.UNAVAILABLE, STOPPING)
        elif method is None:
            call.send_status(grpc.StatusCode.UNIMPLEMENTED, "Method not found!")
        elif (queue := method.queue) is None:
            self._unstarted.append(call)
            if len(self._unstarted) > self._max_unstarted:
                accepts.hold_back()
        # `read` would refuse it too, but at the cost of a task.
        elif not (queue.calls.may_refuse and queue.refuse_without_room(call, call.peer(), call.left_s())):
            self.tasks[call] = self.loop.create_task(call.serve_call())

    def watch_later(self, call: _Call) -> None:
        """Call `watch_caller` within WATCH_S, unless the call has left `unwatched` by then."""
        self.unwatched[call] = None
        self._watch_timer = self._watch_timer or self.loop.call_later(WATCH_S, self._watch_callers)

    def _watch_callers(self) -> None:
        calls, self.unwatched, self._watch_timer = self.unwatched, {}, None
        for call in calls:
            call.watch_caller()

    def _find_method(self, path: bytes) -> _Method | None:
        name = path.decode(errors="replace")
        if handler := find_handler(self._services, name):
            if len(self._methods) >= KNOWN_PATHS_MAX:
                self._methods.clear()
            kind = self._queue_of(name := name.rpartition("/")[2])
            queue = self._queues.get(kind)
            self._methods[path] = _Method(name, handler, function_of(handler), queue, kind)
        return self._methods.get(path)


class _Call:
    """One call. Its handler gets it as the `grpc.aio.ServicerContext`, and reads requests from it, as bytes.

    As with grpc.aio, a handler is cancelled when its caller leaves or its deadline passes, but see WATCH_S. Before
    that, `read` may return EOF and `write` may raise InternalError.
    """

    __slots__ = (
        "_accepts", "_call", "_event", "_has_headers", "_has_more", "_method", "_peer", "_reads_busy_until", "_request",
        "_server", "_trailers", "_writes_busy_until",
    )  # fmt: skip

    def __init__(self, server: BurstServer, event: Event, accepts: _Accepts, method: _Method) -> None:
        self._server = server
        self._event = event
        self._call = event.call
        self._accepts = accepts
        self._method = method
        self._request: asyncio.Future[object] | None = None
        """The result of the `read` that is open."""
        self._peer = ""
        self._has_headers = False
        self._has_more = False
        self._reads_busy_until = self._writes_busy_until = -1
        """Values of the server's `burst_count`."""
        self._trailers: Metadata | None = None
        """None until the status is sent."""

    async def serve_call(self) -> None:
        """Run the handler and send its response. If the caller does not get it, the task ends as cancelled."""
        method = self._method
        try:
            if method.kind is _RECORDS:
                self._server.watch_later(self)
            else:
                self.watch_caller()
            try:
                if (request := None if method.handler.request_streaming else await self.read()) is grpc.aio.EOF:
                    await self.abort(grpc.StatusCode.INVALID_ARGUMENT, "the call has ended without its request")
                response = await run_handler(method.function, request, self)
            finally:
                request = self._request = None
                if method.queue is not None:
                    method.queue.leave(self)
            sent = self.send_status(_OK, response=response)
            del response
            if self._accepts.budget <= 0:
                self._accepts.replace_answered_call()
            if not await sent:
                raise asyncio.CancelledError
        except grpc.aio.AbortError:
            return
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

    def watch_caller(self) -> None:
        """Cancel the handler when the caller leaves."""
        self._start_batch((cygrpc.ReceiveCloseOnServerOperation(0),), self._on_close)

    def _on_close(self, event: Event) -> None:
        if self._trailers is None and event.batch_operations[0].cancelled():
            self._trailers = ()
            self._server.tasks[self].cancel()

    def _start_batch(self, operations: tuple[object, ...], on_end: Callable[[Event], None]) -> bool:
        return (
            self._server.state in _OPEN_STATES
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
            encode = self._method.handler.response_serializer
            operations.append(cygrpc.SendMessageOperation(encode(response) if encode else response, flags))
        self._has_headers = True
        return operations

    def send_status(
        self, code: grpc.StatusCode, details: str = "", trailers: Metadata = (), response: object = None
    ) -> asyncio.Future[bool]:
        """End the call, unless it has ended. Without a response all is one frame, after which gRPC's clients retry."""
        status = cygrpc.SendStatusFromServerOperation(trailers, code._value_[0], details.encode(errors="replace"), 0)
        operations = [*self._output(response), status]
        if self._server.unwatched.pop(self, self) is None:
            # Without this operation, the core would cancel the call when it is freed.
            operations.append(cygrpc.ReceiveCloseOnServerOperation(0))
        sent = self._send(*operations)
        self._trailers = self._trailers or trailers
        return sent

    def read(self) -> Awaitable[object]:
        """Return the next request, or `grpc.aio.EOF`. Raises AbortError if the call's queue refuses it."""
        server, queue = self._server, self._method.queue
        request = self._request = server.loop.create_future()
        if queue is not None:
            queue.join(self, client_of(peer := self.peer()), peer, self.left_s())
            return request
        self.begin_reading()
        is_busy = server.burst_count <= self._reads_busy_until
        self._reads_busy_until = server.burst_count + 1
        return server.finish_operation(request, server.open_stream_burst()) if is_busy else request

    def begin_reading(self) -> None:
        """Ask the core for the next request."""
        if not self._start_batch((cygrpc.ReceiveMessageOperation(0),), self._on_request):
            self._server.loop.call_soon(self._on_request, None)

    def _on_request(self, event: Event) -> None:
        request, self._request = self._request, None
        if request is None or request.done():
            return
        data, method = event and event.batch_operations[0].message(), self._method
        if method.queue is not None:
            if data is None or method.kind is _LONG_POLL:
                method.queue.leave(self)
            else:
                method.queue.note_request(self, len(data), self.left_s())
        request.set_result(grpc.aio.EOF if data is None else data)

    def on_timeout(self) -> None:
        """Give up waiting in the queue."""
        assert self._method.queue is not None
        self._method.queue.give_up(self)

    def refuse(self, status: RefusalStatus) -> None:
        """End the call without its request."""
        self._accepts.hold_back()
        self.send_status(*status)
        request, self._request = self._request, None
        if request is not None and not request.done():
            request.set_exception(grpc.aio.AbortError())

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
        left_s = self.left_s()
        return None if left_s == math.inf else left_s

    def left_s(self) -> float:
        """Return the seconds until the deadline; infinity without one."""
        left_s: float = self._event.call_details.deadline - real_time.time_ns() / 1e9
        return math.inf if left_s > NO_DEADLINE_S else max(left_s, 0.0)


# A future must not keep its event, whose tag refers to the future.
def _note_sent(sent: asyncio.Future[bool], event: Event) -> None:
    if not sent.done():
        sent.set_result(event.success)


def pending_options(soft_limit: int, hard_limit: int, max_wait_s: int) -> Sequence[tuple[str, int]]:
    """Limit the calls that wait to be accepted. Between the limits gRPC cancels some at random, and above them all."""
    return [
        ("grpc.server.max_pending_requests", soft_limit),
        ("grpc.server.max_pending_requests_hard_limit", hard_limit),
        ("grpc.server_max_unrequested_time_in_server", max_wait_s),
    ]
