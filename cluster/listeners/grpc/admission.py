"""Lets unary calls wait in a queue before their requests are read, and refuses those that the node cannot serve."""

import asyncio
import enum
import math
from collections.abc import Mapping
from functools import partial

from ottla.cluster.counters import GrpcQueueCounters
from ottla.cluster.event_loop.coarse_timers import CoarseTimers, Due
from ottla.cluster.event_loop.loop_delay import LoopDelay
from ottla.cluster.grpc_transport.call_memory import CALL_BYTES
from ottla.cluster.grpc_transport.headers import Status, StatusError
from ottla.cluster.grpc_transport.server_call import MAX_TIMER_S, IncomingCall
from ottla.cluster.limits.call_queue import RESERVATION_S, CallQueue, Origin, RefusalReason
from ottla.cluster.listeners.grpc.errors import call_status
from ottla.cluster.settings.memory_shares import GrpcShares
from ottla.errors import PUSHBACK_KEY, ErrorCode, OttlaError

SERVICE_FRACTION, SERVICE_MAX_S = 0.75, 5.0
"""A call stops waiting when this part of its time is left, or this many seconds if that is less."""
EXPECTED_FRACTION = 0.7
"""It is refused at once if it is expected to wait for this part of that time: giving up later costs much more."""
REFUSALS_PER_TICK = 200
MANY_CALLS, BUSY_DELAY_S = 100, 0.001
"""With more calls than these, and a loop that is this late, the node is short of CPU."""
BUSY_HORIZON_S = RESERVATION_S
"""It then admits only what it answers well within this time, which is what a modest client beside a flood waits.
With less, fewer records share a write. Each then costs more, so the rate falls, and with it the number admitted."""


class Queue(enum.Enum):
    """Where a call waits before its request is read."""

    CONTROL = enum.auto()
    RECORDS = enum.auto()
    """A queue of its own, so that administration and acknowledgements pass these calls."""
    LONG_POLL = enum.auto()
    """The queue for records. The call leaves it once it is read, because it may then wait for records."""
    NONE = enum.auto()


class OverloadedError(OttlaError):
    """The node has no time or no memory for a call."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True
    retry_after_ms = 500


def _overloaded(problem: str) -> Status:
    error = OverloadedError(f"this node is overloaded, and {problem}: send it later")
    status = call_status(error)
    return Status(status.code, status.message, (*status.metadata, (PUSHBACK_KEY, str(error.retry_after_ms))))


# A refusal must cost much less than a call.
STATUSES = {
    RefusalReason.FULL: _overloaded("its queue is full (queued.max.grpc.calls); it has not read the request"),
    RefusalReason.DEADLINE: _overloaded("cannot serve this call before its deadline; it has not read the request"),
    RefusalReason.MEMORY: _overloaded("has no memory for the unread requests of this connection"),
}


def max_queued_calls(setting: int, shares: GrpcShares) -> int:
    """Return the length of a queue. With small requests, a full one takes about a third of the memory for calls."""
    return max(1, min(setting, shares.held_bytes // (4 * CALL_BYTES)))


class Ticket:
    """The place of one call in a queue."""

    __slots__ = ("_queue", "due", "turn")

    def __init__(self, queue: TimedQueue) -> None:
        self._queue = queue
        self.turn: asyncio.Future[RefusalReason | None] | None = None
        """Set if the call must wait."""
        self.due: Due | None = None

    async def wait_for_turn(self) -> None:
        """Wait until the request may be read. Raises StatusError if that would take too long."""
        if self.turn is not None and (reason := await self.turn):
            raise StatusError(self._queue.count_refusal(reason))

    def end_wait(self, reason: RefusalReason | None) -> None:
        """Admit the call, or refuse it for a reason."""
        if self.due is not None:
            self.due.cancel(self)
        if self.turn is not None and not self.turn.done():
            self.turn.set_result(reason)

    def on_timeout(self) -> None:
        """Refuse the call, which has waited for too long."""
        self.end_wait(RefusalReason.DEADLINE)
        self.leave()

    def leave(self) -> None:
        """Make room for other calls, unless that is done."""
        self.end_wait(None)
        self._queue.remove(self)


class TimedQueue:
    """Gives a CallQueue its time, and tells the calls what it decides."""

    def __init__(self, name: str, max_calls: int, budget_bytes: int, counters: GrpcQueueCounters) -> None:
        self.calls = CallQueue[Ticket](max_calls, budget_bytes)
        self._loop = asyncio.get_running_loop()
        self._deadlines = CoarseTimers(REFUSALS_PER_TICK)
        self._delay = LoopDelay()
        self._name = name
        self._counters = counters
        self._timer: asyncio.TimerHandle | None = None
        self._timer_s = math.inf
        counters.refused.update({(name, reason): 0 for reason in (RefusalReason.FULL, RefusalReason.DEADLINE)})

    def find_refusal(self, origin: Origin, left_s: float | None) -> Status | None:
        """Return the status of a call with this much time left if it may not join, and count that."""
        reason = self.calls.find_refusal(origin, EXPECTED_FRACTION * _max_wait_s(left_s))
        return None if reason is None else self.count_refusal(reason)

    def join(self, call: IncomingCall, origin: Origin, size: int) -> Ticket:
        """Return the place of a call, which must be left. Raises StatusError if there is none."""
        calls, now_s, left_s = self.calls, self._loop.time(), call.time_remaining()
        if status := self.find_refusal(origin, left_s):
            call.screen_similar_calls(partial(self.find_refusal, origin))
            raise StatusError(status)
        # Reservations expire, because their calls may wait for a disk. If they wait for the CPU, they must end before
        # that: otherwise the node would admit more calls than it answers, until none is answered in time.
        is_short_of_cpu = len(calls) > MANY_CALLS and self._delay.measure_s() > BUSY_DELAY_S
        calls.horizon_s = BUSY_HORIZON_S if is_short_of_cpu else math.inf
        if not calls.add_call(
            ticket := Ticket(self), origin, size, now_s, math.inf if left_s is None else now_s + left_s
        ):
            ticket.turn = self._loop.create_future()
            # A longer timer would outlive its call by that long.
            if (max_wait_s := _max_wait_s(left_s)) <= MAX_TIMER_S:
                ticket.due = self._deadlines.add(ticket, now_s, max_wait_s)
            self._admit_calls()
        return ticket

    def remove(self, ticket: Ticket) -> None:
        """Forget a call, and admit others."""
        self.calls.remove_call(ticket)
        if self.calls.turns:
            self._admit_calls()

    def count_refusal(self, reason: RefusalReason) -> Status:
        """Count a refusal, and return its status."""
        self._counters.refused[self._name, reason] += 1
        return STATUSES[reason]

    def _admit_calls(self) -> None:
        for ticket in self.calls.admit_calls(self._loop.time()):
            ticket.end_wait(None)
        expiry_s = self.calls.next_expiry_s
        if expiry_s is not None and expiry_s < self._timer_s:
            if self._timer is not None:
                self._timer.cancel()
            self._timer, self._timer_s = self._loop.call_at(expiry_s, self._on_expiry), expiry_s

    def _on_expiry(self) -> None:
        self._timer, self._timer_s = None, math.inf
        self._admit_calls()


Queues = Mapping[Queue, TimedQueue]


def new_queues(max_calls: int, shares: GrpcShares, counters: GrpcQueueCounters) -> Queues:
    """Return the two queues of one listener, by what the table says about a method."""
    limits = max_queued_calls(max_calls, shares), shares.admitted_bytes
    records, control = (TimedQueue(name, *limits, counters) for name in ("records", "control"))
    return {Queue.RECORDS: records, Queue.LONG_POLL: records, Queue.CONTROL: control}


def _max_wait_s(left_s: float | None) -> float:
    return math.inf if left_s is None else left_s - min(SERVICE_FRACTION * left_s, SERVICE_MAX_S)
