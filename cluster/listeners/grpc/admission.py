"""Lets unary calls wait in a queue before their requests are read, and refuses those that the node cannot serve.

A call joins its queue when it first reads. That is after its login, so the queue knows its principal.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable
from typing import NamedTuple

import grpc
from grpc_status.rpc_status import to_status

from ottla.cluster.counters import GrpcQueueCounters
from ottla.cluster.event_loop.coarse_timers import CoarseTimers
from ottla.cluster.listeners.grpc.bounds import STREAMS
from ottla.cluster.listeners.grpc.call_queue import MAX_RESERVED_BYTES, CallQueue, RefusalReason
from ottla.cluster.listeners.grpc.caller import Context, client_of
from ottla.cluster.listeners.grpc.errors import status_of
from ottla.errors import ErrorCode, OttlaError

UNQUEUED = frozenset((*STREAMS, "WatchMember", "Watch", "ServerReflectionInfo"))
LONG_POLLS = frozenset(("Pull", "Fetch"))
"""These calls leave the queue once they are read, because they may then wait for records."""
WITH_RECORDS = LONG_POLLS | {"Publish", "PublishAtomic", "Produce"}
"""These calls have a queue of their own, so that health checks, administration and acknowledgements pass them."""
SERVICE_FRACTION, SERVICE_MAX_S = 0.75, 5.0
"""A call stops waiting when this part of its time is left, or this many seconds if that is less."""
REFUSALS_PER_TICK = 500
PUSHBACK_KEY = "grpc-retry-pushback-ms"
"""gRPC's own retries wait this long (gRFC A6)."""
MEMORY_DIVISOR = 4
"""The requests of waiting calls may take a quarter of the node's memory."""
MIN_WINDOW_BYTES, MAX_WINDOW_BYTES = 64 << 10, 4 << 20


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
}


class QueueLimits(NamedTuple):
    """The limits that keep unread requests within a node's memory."""

    max_calls: int
    window_bytes: int
    """HTTP/2's initial window: gRPC buffers this much of each call before the node reads it."""
    max_reading: int

    @classmethod
    def of(cls, max_calls: int, memory: int) -> "QueueLimits":
        """Return the limits for the setting `queued.max.grpc.calls`, on a node with `memory` bytes."""
        unread_bytes = memory // MEMORY_DIVISOR
        return cls(
            max(1, min(max_calls, unread_bytes // MIN_WINDOW_BYTES)),
            min(max(unread_bytes // max_calls, MIN_WINDOW_BYTES), MAX_WINDOW_BYTES),
            max(1, unread_bytes // (4 * MAX_RESERVED_BYTES)),
        )


class Admission:
    """The two queues of one listener."""

    def __init__(self, limits: QueueLimits, counters: GrpcQueueCounters) -> None:
        self._records = _TimedQueue("records", limits, counters)
        self._control = _TimedQueue("control", limits, counters)

    def new_ticket(self, method: str) -> "Ticket | None":
        """Return the ticket for a call of a method, such as "Publish"; None if the call does not wait."""
        if method in UNQUEUED:
            return None
        return Ticket(self._records if method in WITH_RECORDS else self._control, method in LONG_POLLS)


class _TimedQueue:
    """Gives a CallQueue its time, and wakes the calls that it admits."""

    def __init__(self, name: str, limits: QueueLimits, counters: GrpcQueueCounters) -> None:
        self.calls = CallQueue[Ticket](limits.max_calls, limits.max_reading)
        self.loop = asyncio.get_running_loop()
        self.deadlines = CoarseTimers(REFUSALS_PER_TICK)
        self._name = name
        self._counters = counters
        self._timer: asyncio.TimerHandle | None = None
        counters.refused.update({(name, reason): 0 for reason in RefusalReason})

    def admit_calls(self) -> None:
        for ticket in self.calls.admit_calls(self.loop.time()):
            ticket.end_wait(is_admitted=True)
        if self._timer is None and (expiry_s := self.calls.next_expiry_s) is not None:
            self._timer = self.loop.call_at(expiry_s, self._on_expiry)

    def _on_expiry(self) -> None:
        self._timer = None
        self.admit_calls()

    def count_refusal(self, reason: RefusalReason) -> RefusalStatus:
        self._counters.refused[self._name, reason] += 1
        return STATUSES[reason]


class Ticket:
    """One call's place in its queue."""

    __slots__ = ("_is_long_poll", "_queue", "_turn")

    def __init__(self, queue: _TimedQueue, is_long_poll: bool) -> None:
        self._queue = queue
        self._is_long_poll = is_long_poll
        self._turn: asyncio.Future[bool] | None = None
        """Whether the call was admitted or has waited for too long. None unless it has joined the queue."""

    def check_room(self, context: Context) -> RefusalStatus | None:
        """Return the status with which the call must end now; None if it may wait."""
        calls = self._queue.calls
        if calls.may_refuse and (reason := calls.find_refusal(client_of(context), _max_wait_s(_left_s(context)))):
            return self._queue.count_refusal(reason)
        return None

    async def read_in_turn(self, context: Context, receive: Callable[[], Awaitable[bytes | None]]) -> bytes | None:
        """Return the call's request when it is its turn, or abort the call."""
        if refusal := self.check_room(context):
            await context.abort(*refusal)
        queue, left_s = self._queue, _left_s(context)
        now_s = queue.loop.time()
        turn = self._turn = queue.loop.create_future()
        queue.calls.add_call(self, client_of(context), now_s)
        queue.admit_calls()
        timer = {} if turn.done() or left_s == math.inf else queue.deadlines.add(self, now_s, _max_wait_s(left_s))
        try:
            is_admitted = await turn
        finally:
            timer.pop(self, None)
        if not is_admitted:
            await context.abort(*queue.count_refusal(RefusalReason.DEADLINE))
        request = await receive()
        if request is None or self._is_long_poll:
            queue.calls.remove_call(self)
        else:
            queue.calls.note_request(self, len(request), now_s + left_s - queue.loop.time())
        queue.admit_calls()
        return request

    def on_timeout(self) -> None:
        """Give up waiting, unless the call was admitted just now."""
        if self.end_wait(is_admitted=False):
            self._queue.calls.remove_call(self)

    def end_wait(self, *, is_admitted: bool) -> bool:
        """Wake the call. Returns False if it no longer waits."""
        if self._turn is None or self._turn.done():
            return False
        self._turn.set_result(is_admitted)
        return True

    def leave_queue(self) -> None:
        """Make room for other calls, because this one is answered or cancelled."""
        if self._turn is not None:
            self._queue.calls.remove_call(self)
            self._queue.admit_calls()


def _left_s(context: Context) -> float:
    left_s = context.time_remaining()
    return math.inf if left_s is None else left_s


def _max_wait_s(left_s: float) -> float:
    return left_s - min(SERVICE_FRACTION * left_s, SERVICE_MAX_S)
