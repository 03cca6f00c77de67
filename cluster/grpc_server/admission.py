"""Lets unary calls wait in a queue before their requests are read, and refuses those that the node cannot serve.

A call joins its queue when it first reads. That is after its login, so the queue knows its principal.
"""

import asyncio
import enum
import math
from typing import NamedTuple, Protocol

import grpc
from grpc_status.rpc_status import to_status

from ottla.cluster.counters import GrpcQueueCounters
from ottla.cluster.event_loop.coarse_timers import CoarseTimers, Due
from ottla.cluster.event_loop.loop_delay import LoopDelay
from ottla.cluster.grpc_server.errors import status_of
from ottla.cluster.limits.call_queue import MAX_RESERVED_BYTES, RUNNING_S, CallQueue, RefusalReason
from ottla.cluster.settings.memory_shares import QueueShares
from ottla.errors import PUSHBACK_KEY, ErrorCode, OttlaError

SERVICE_FRACTION, SERVICE_MAX_S = 0.75, 5.0
"""A call stops waiting when this part of its time is left, or this many seconds if that is less."""
MAX_TIMER_S = 60.0
"""A call that may wait for longer gets no timer, because the timer would outlive it by that long."""
REFUSALS_PER_TICK = 500
MANY_CALLS, BUSY_DELAY_S = 100, 0.001
"""With more calls than these, and a loop that is this late, the node is short of CPU."""
MIN_WINDOW_BYTES, MAX_WINDOW_BYTES = 64 << 10, 4 << 20
USUAL_CALLS = 40_000
"""The window grows only on nodes that have memory for more unread calls than these."""


class Queue(enum.Enum):
    """Where a call waits before its request is read."""

    CONTROL = enum.auto()
    RECORDS = enum.auto()
    """A queue of its own, so that administration and acknowledgements pass these calls."""
    LONG_POLL = enum.auto()
    """The queue for records. The call leaves it once it is read, because it may then wait for records."""
    NONE = enum.auto()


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
    def of(cls, problem: str) -> RefusalStatus:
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
    """The calls that have arrived and are in no queue yet, during a burst or while the event loop is blocked."""
    max_slow_requests: int
    budget_bytes: int
    """For the admitted calls. Their copies take a few times as much."""

    @classmethod
    def of(cls, max_calls: int, shares: QueueShares, min_window_bytes: int = MIN_WINDOW_BYTES) -> QueueLimits:
        """Return the limits for `queued.max.grpc.calls` and `grpc.min.window.bytes` that fit into a queue's memory."""
        window_bytes = min(max(shares.unread_bytes // USUAL_CALLS, min_window_bytes), MAX_WINDOW_BYTES)
        return cls(
            max_calls=min(max_calls, max(1, shares.unread_bytes // window_bytes)),
            window_bytes=window_bytes,
            max_pending_calls=max(1, shares.pending_bytes // window_bytes),
            max_slow_requests=shares.slow_bytes // MAX_RESERVED_BYTES,
            budget_bytes=shares.admitted_bytes,
        )


class QueuedCall(Protocol):
    """A call as its queue sees it."""

    def begin_reading(self) -> None:
        """Read the request, and report it with `TimedQueue.note_request`."""

    def refuse(self, status: RefusalStatus) -> None:
        """End the call, which has left the queue."""

    def on_timeout(self) -> None:
        """Call `TimedQueue.give_up`."""


class TimedQueue:
    """Gives a CallQueue its time, and tells the calls what it decides."""

    def __init__(self, name: str, limits: QueueLimits, counters: GrpcQueueCounters) -> None:
        self.calls = CallQueue[QueuedCall](limits.max_calls, limits.max_slow_requests, limits.budget_bytes)
        self._loop = asyncio.get_running_loop()
        self._deadlines = CoarseTimers(REFUSALS_PER_TICK)
        self._delay = LoopDelay()
        self._timed: dict[QueuedCall, Due] = {}
        self._name = name
        self._counters = counters
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = math.inf
        counters.refused.update({(name, reason): 0 for reason in RefusalReason})

    def refuse_without_room(self, call: QueuedCall, client: str, left_s: float) -> bool:
        """Refuse a call with this much time left if it may not wait, and return whether it was refused."""
        if reason := self.calls.find_refusal(client, _max_wait_s(left_s)):
            self._refuse(call, reason)
        return reason is not None

    def join(self, call: QueuedCall, client: str, connection: str, left_s: float) -> None:
        """Let a call read its request, now or when it is its turn, or refuse it."""
        calls, now_s = self.calls, self._loop.time()
        if calls.may_refuse and self.refuse_without_room(call, client, left_s):
            return
        if calls.add_call(call, client, connection, now_s):
            call.begin_reading()
            return
        if (max_wait_s := _max_wait_s(left_s)) <= MAX_TIMER_S:
            self._timed[call] = self._deadlines.add(call, now_s, max_wait_s)
        self._admit_calls()

    def note_request(self, call: QueuedCall, size: int, left_s: float) -> None:
        """Record that the request of an admitted call has arrived."""
        now_s = self._loop.time()
        if len(self.calls.entries) > MANY_CALLS and self._delay.measure_s() > BUSY_DELAY_S:
            # Reservations expire, because their calls may wait for a disk. If they wait for the CPU, they must end
            # before that: otherwise the node would admit more calls than it answers, until none is answered in time.
            left_s = min(left_s, RUNNING_S)
        self.calls.note_request(call, size, now_s, now_s + left_s)
        if self.calls.turns:
            self._admit_calls()

    def leave(self, call: QueuedCall) -> None:
        """Make room for other calls. Does nothing for a call that is not in the queue."""
        self.calls.remove_call(call)
        if due := self._timed.pop(call, None):
            due.cancel(call)
        if self.calls.turns:
            self._admit_calls()

    def give_up(self, call: QueuedCall) -> None:
        """Refuse a call that has waited for too long."""
        self.leave(call)
        self._refuse(call, RefusalReason.DEADLINE)

    def _admit_calls(self) -> None:
        admitted, too_slow = self.calls.admit_calls(self._loop.time())
        for call in admitted:
            if due := self._timed.pop(call, None):
                due.cancel(call)
            call.begin_reading()
        for call in too_slow:
            self._refuse(call, RefusalReason.SLOW_REQUEST)
        expiry_s = self.calls.next_expiry_s
        if expiry_s is not None and expiry_s < self._timer_s:
            if self._timer is not None:
                self._timer.cancel()
            self._timer, self._timer_s = self._loop.call_at(expiry_s, self._on_expiry), expiry_s

    def _on_expiry(self) -> None:
        self._timer, self._timer_s = None, math.inf
        self._admit_calls()

    def _refuse(self, call: QueuedCall, reason: RefusalReason) -> None:
        self._counters.refused[self._name, reason] += 1
        call.refuse(STATUSES[reason])


def new_queues(limits: QueueLimits, counters: GrpcQueueCounters) -> dict[Queue, TimedQueue]:
    """Return the two queues of one listener, by what the table says about a method."""
    records, control = (TimedQueue(name, limits, counters) for name in ("records", "control"))
    return {Queue.RECORDS: records, Queue.LONG_POLL: records, Queue.CONTROL: control}


def _max_wait_s(left_s: float) -> float:
    return left_s - min(SERVICE_FRACTION * left_s, SERVICE_MAX_S)
