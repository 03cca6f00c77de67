"""Lets unary calls wait in a queue before their requests are read, and refuses those that the node cannot serve.

A call joins its queue when it first reads. That is after its login, so the queue knows its principal.
"""

import asyncio
import math
from collections.abc import Callable
from typing import NamedTuple

import grpc
from grpc_status.rpc_status import to_status

from ottla.cluster.counters import GrpcQueueCounters
from ottla.cluster.event_loop.coarse_timers import CoarseTimers
from ottla.cluster.listeners.grpc.caller import Context, client_of
from ottla.cluster.listeners.grpc.errors import status_of
from ottla.cluster.listeners.grpc.limits.call_queue import MAX_RESERVED_BYTES, CallQueue, RefusalReason
from ottla.cluster.listeners.grpc.table import Queue, queue_of
from ottla.cluster.settings.memory_shares import QueueShares
from ottla.errors import PUSHBACK_KEY, ErrorCode, OttlaError

SERVICE_FRACTION, SERVICE_MAX_S = 0.75, 5.0
"""A call stops waiting when this part of its time is left, or this many seconds if that is less."""
MAX_TIMER_S = 60.0
"""A call that may wait for longer gets no timer, because the timer would outlive it by that long."""
REFUSALS_PER_TICK = 500
MIN_WINDOW_BYTES, MAX_WINDOW_BYTES = 64 << 10, 4 << 20
USUAL_CALLS = 40_000
"""The window grows only on nodes that have memory for more unread calls than these."""


class OverloadedError(OttlaError):
    """The node has refused a call without reading its request."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True
    retry_after_ms = 500


class RefusalStatus(NamedTuple):
    """The arguments of `ServicerContext.abort`."""

    code: grpc.StatusCode
    details: str
    trailers: tuple[tuple[str, str | bytes], ...]

    @classmethod
    def of(cls, problem: str) -> "RefusalStatus":
        """Return the status of an OverloadedError."""
        error = OverloadedError(f"this node is overloaded, and {problem}; it has not read the request: send it later")
        status, pushback = to_status(status_of(error)), (PUSHBACK_KEY, str(error.retry_after_ms))
        return cls(status.code, str(error), (*(status.trailing_metadata or ()), pushback))


# A refusal must cost much less than a call.
STATUSES = {
    RefusalReason.FULL: RefusalStatus.of("its queue is full (queued.max.grpc.calls)"),
    RefusalReason.DEADLINE: RefusalStatus.of("cannot serve this call before its deadline"),
    RefusalReason.SLOW_REQUEST: RefusalStatus.of("has no memory for more requests that arrive as slowly as this one"),
}


class QueueLimits(NamedTuple):
    """The limits that keep unread requests within a node's memory."""

    max_calls: int
    window_bytes: int
    """HTTP/2's initial window: gRPC buffers this much of each call before the node reads it."""
    max_pending_calls: int
    """The calls that wait in gRPC's core, during a burst or while the event loop is blocked. It cancels others."""
    max_slow_requests: int
    budget_bytes: int
    """For the admitted calls. Their copies take a few times as much."""

    @classmethod
    def of(cls, max_calls: int, shares: QueueShares, min_window_bytes: int = MIN_WINDOW_BYTES) -> "QueueLimits":
        """Return the limits for `queued.max.grpc.calls` and `grpc.min.window.bytes` that fit into a queue's memory."""
        window_bytes = min(max(shares.unread_bytes // USUAL_CALLS, min_window_bytes), MAX_WINDOW_BYTES)
        return cls(
            max_calls=min(max_calls, max(1, shares.unread_bytes // window_bytes)),
            window_bytes=window_bytes,
            max_pending_calls=max(1, shares.pending_bytes // window_bytes),
            max_slow_requests=shares.slow_bytes // MAX_RESERVED_BYTES,
            budget_bytes=shares.admitted_bytes,
        )


class Admission:
    """The two queues of one listener."""

    def __init__(self, limits: QueueLimits, counters: GrpcQueueCounters) -> None:
        self._records = _TimedQueue("records", limits, counters)
        self._control = _TimedQueue("control", limits, counters)

    def new_ticket(self, method: str) -> "Ticket | None":
        """Return the ticket for a call of a method, such as "Publish"; None if the call does not wait."""
        if (queue := queue_of(method)) is Queue.NONE:
            return None
        return Ticket(self._control if queue is Queue.CONTROL else self._records, queue is Queue.LONG_POLL)


class _TimedQueue:
    """Gives a CallQueue its time, and wakes the calls that it admits."""

    def __init__(self, name: str, limits: QueueLimits, counters: GrpcQueueCounters) -> None:
        self.calls = CallQueue[Ticket](limits.max_calls, limits.max_slow_requests, limits.budget_bytes)
        self.loop = asyncio.get_running_loop()
        self.deadlines = CoarseTimers(REFUSALS_PER_TICK)
        self._name = name
        self._counters = counters
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = math.inf
        counters.refused.update({(name, reason): 0 for reason in RefusalReason})

    def admit_calls(self) -> None:
        admitted, too_slow = self.calls.admit_calls(self.loop.time())
        for ticket in admitted:
            ticket.wake_call(None)
        for ticket in too_slow:
            ticket.wake_call(RefusalReason.SLOW_REQUEST)
        expiry_s = self.calls.next_expiry_s
        if expiry_s is not None and expiry_s < self._timer_s:
            if self._timer is not None:
                self._timer.cancel()
            self._timer, self._timer_s = self.loop.call_at(expiry_s, self._on_expiry), expiry_s

    def _on_expiry(self) -> None:
        self._timer, self._timer_s = None, math.inf
        self.admit_calls()

    def count_refusal(self, reason: RefusalReason) -> RefusalStatus:
        self._counters.refused[self._name, reason] += 1
        return STATUSES[reason]


class Ticket:
    """One call's place in its queue."""

    __slots__ = ("_is_long_poll", "_queue", "_refusal", "_waiter")

    def __init__(self, queue: _TimedQueue, is_long_poll: bool) -> None:
        self._queue = queue
        self._is_long_poll = is_long_poll
        self._waiter: asyncio.Future[bytes | None] | None = None
        """What the call waits for: its turn, and then its request. None unless it has joined the queue."""
        self._refusal: RefusalReason | None = None

    def check_room(self, context: Context) -> RefusalStatus | None:
        """Return the status with which the call must end now; None if it may wait."""
        calls = self._queue.calls
        if calls.may_refuse and (reason := calls.find_refusal(client_of(context), _max_wait_s(_left_s(context)))):
            return self._queue.count_refusal(reason)
        return None

    async def read_in_turn(self, context: Context, receive: Callable[[], asyncio.Future[bytes | None]]) -> bytes | None:
        """Return the call's request when it is its turn, or abort the call."""
        if refusal := self.check_room(context):
            await context.abort(*refusal)
        queue, left_s = self._queue, _left_s(context)
        now_s, max_wait_s = queue.loop.time(), _max_wait_s(left_s)
        turn = self._waiter = queue.loop.create_future()
        queue.calls.add_call(self, client_of(context), context.peer(), now_s)
        queue.admit_calls()
        timer = {} if turn.done() or max_wait_s > MAX_TIMER_S else queue.deadlines.add(self, now_s, max_wait_s)
        try:
            request: bytes | None = await turn
        finally:
            timer.pop(self, None)
        if self._refusal is None:
            self._waiter = receive()
            request = await self._waiter
            # That future would keep the request's bytes until the call ends.
            self._waiter = turn
        if self._refusal is not None:
            await context.abort(*queue.count_refusal(self._refusal))
        if request is None or self._is_long_poll:
            queue.calls.remove_call(self)
        else:
            queue.calls.note_request(self, len(request), queue.loop.time(), now_s + left_s)
        queue.admit_calls()
        return request

    def on_timeout(self) -> None:
        """Give up waiting, unless the call was admitted just now."""
        if self._waiter is not None and not self._waiter.done():
            self._queue.calls.remove_call(self)
            self.wake_call(RefusalReason.DEADLINE)

    def wake_call(self, refusal: RefusalReason | None) -> None:
        """Let the call read its request, or end with a refusal."""
        self._refusal = refusal
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def leave_queue(self) -> None:
        """Make room for other calls, because this one is answered or cancelled."""
        if self._waiter is not None:
            self._queue.calls.remove_call(self)
            self._queue.admit_calls()


def _left_s(context: Context) -> float:
    left_s = context.time_remaining()
    return math.inf if left_s is None else left_s


def _max_wait_s(left_s: float) -> float:
    return left_s - min(SERVICE_FRACTION * left_s, SERVICE_MAX_S)
