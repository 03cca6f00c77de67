"""Decides when a node reads the request of a unary call, so that overload stays in a queue that the node can see. Pure.

    WAITING ──► READING ──► RUNNING
                   └► SLOW ───┘

A waiting call costs little, because its request is still with gRPC. Clients take turns, and so do the connections of a
client. A call that would wait for too long is refused at once, which costs less than letting it wait first.

An admitted call *reserves* a part of the queue's budget: 1 MiB while the size of its request is unknown, and then that
size. So only a few reads begin at a time, whatever the load, and the node finishes earlier calls in between. If the
event loop or the disks fall behind, reservations end more slowly, and further calls wait. No client may reserve more
than three times what remains free, so a flood leaves room for others.

The more calls run, the longer each takes (Little's law). So a call with little time left reserves more than its size:
so much that only as many run as the node answers in good time, at its present rate.

Reservations expire. Otherwise the calls for a partition that cannot commit, or those of a frozen client, would block
all others. A request that has not arrived by then is SLOW. It may still take memory, so their number is limited:
beyond it, stalled requests are refused first, and then the newest ones of the connection that has the most.

Slow requests never stop the admission of other calls. A proxy sends the calls of many clients over one connection, and
may be unable to send the rest of a slow request until the node has read a waiting one.
"""

import enum
from collections import OrderedDict
from typing import NamedTuple

MIN_RESERVED_BYTES, MAX_RESERVED_BYTES = 16 << 10, 1 << 20
READING_S, RUNNING_S = 0.1, 1.0
"""How long a reservation lasts in these states."""
STALLED_S = 10.0
"""A request that has been slow for this long is the first to be refused."""
MAX_SHARE_OF_FREE = 3
LATENCY_FRACTION = 0.6
"""The calls that fill the budget take this part of the time that they have left."""
MIN_ANSWERS_PER_S = 250
"""The rate that is assumed after a quiet time, and while calls are slow for other reasons than their number."""
RATE_INTERVAL_S = 0.25
SPARE_FRACTION = 0.25
"""A full queue has this much more room for the clients that have less than an equal share of it."""
MAX_WAIT_GROWTH = 4
"""A call is expected to wait at most this many times as long as the last one did, because short waits say little."""


class RefusalReason(enum.StrEnum):
    """Why a call is not served."""

    FULL = "full"
    DEADLINE = "deadline"
    SLOW_REQUEST = "slow_request"


class Decisions[T](NamedTuple):
    """The calls whose requests may be read now, and the slow ones that were removed from the queue."""

    admitted: list[T]
    too_slow: list[T]


_WAITING, _READING, _SLOW, _RUNNING = range(4)
"""The states of a call. Each member of an enum would cost as much as a function call."""


class _Client[T]:
    __slots__ = ("calls", "connections", "last_place", "last_wait_s", "name", "reserved_bytes", "turns", "waiting")

    def __init__(self, name: str) -> None:
        self.name = name
        self.connections: dict[str, _Connection[T]] = {}
        self.turns: OrderedDict[_Connection[T], None] = OrderedDict()
        """The connections with waiting calls; the first one is next."""
        self.calls = self.waiting = self.reserved_bytes = 0
        self.last_place, self.last_wait_s = 1, 0.0
        """At which place the last admitted call began to wait, and how long it waited."""

    @property
    def expected_wait_s(self) -> float:
        return self.last_wait_s * min(self.waiting / self.last_place, MAX_WAIT_GROWTH)


class _Connection[T]:
    __slots__ = ("calls", "name", "slow_requests", "waiting")

    def __init__(self, name: str) -> None:
        self.name = name
        self.waiting: OrderedDict[T, None] = OrderedDict()
        self.calls = self.slow_requests = 0


class _Entry[T]:
    __slots__ = ("arrived_s", "client", "connection", "place", "reserved_bytes", "state")

    def __init__(self, client: _Client[T], connection: _Connection[T], arrived_s: float) -> None:
        self.client = client
        self.connection = connection
        self.arrived_s = arrived_s
        self.place = client.waiting + 1
        self.state = _WAITING
        self.reserved_bytes = 0


class _AnswerRate:
    """Measures how many admitted calls end in a second."""

    def __init__(self) -> None:
        self.per_s = float(MIN_ANSWERS_PER_S)
        self.count = 0
        self.since_s = 0.0

    def update_rate(self, now_s: float) -> None:
        elapsed_s = now_s - self.since_s
        past_weight = RATE_INTERVAL_S / (RATE_INTERVAL_S + elapsed_s)
        self.per_s = max(past_weight * self.per_s + (1 - past_weight) * self.count / elapsed_s, MIN_ANSWERS_PER_S)
        self.count, self.since_s = 0, now_s


class CallQueue[T]:
    """The unanswered calls of one queue. Call `admit_calls` after each change, and at `next_expiry_s`."""

    def __init__(self, max_calls: int, max_slow_requests: int, budget_bytes: int) -> None:
        self._max_calls = max_calls
        self._max_slow_requests = max_slow_requests
        self.entries: dict[T, _Entry[T]] = {}
        self._clients: dict[str, _Client[T]] = {}
        self.turns: OrderedDict[_Client[T], None] = OrderedDict()
        """The clients with waiting calls; the first one is next. While there is none, `admit_calls` has no work."""
        # When each call has had its time in its state, earliest first. An expired running call is in none of them.
        self._reading: OrderedDict[T, float] = OrderedDict()
        self._slow: OrderedDict[T, float] = OrderedDict()
        self._running: OrderedDict[T, float] = OrderedDict()
        self._budget_bytes = self._free_bytes = budget_bytes
        self._answers = _AnswerRate()

    def __len__(self) -> int:
        return len(self.entries)

    @property
    def next_expiry_s(self) -> float | None:
        """When the next reservation ends; None if there is none, or if no call waits for that."""
        if not self.turns:
            return None
        return min([next(iter(calls.values())) for calls in (self._reading, self._running) if calls], default=None)

    @property
    def may_refuse(self) -> bool:
        """Whether `find_refusal` can find anything, for any client."""
        return bool(self.turns) or len(self.entries) >= self._max_calls

    def find_refusal(self, client_name: str, max_wait_s: float) -> RefusalReason | None:
        """Return why a client's next call must not be added; None if it may."""
        client, excess = self._clients.get(client_name), len(self.entries) - self._max_calls
        if client is None:
            return RefusalReason.FULL if excess >= self._max_calls else None
        if client.expected_wait_s > max_wait_s:
            return RefusalReason.DEADLINE
        has_equal_share = client.calls * len(self._clients) >= self._max_calls
        if excess >= 0 and (has_equal_share or client.calls >= SPARE_FRACTION * self._max_calls - excess):
            return RefusalReason.FULL
        return None

    def add_call(self, call: T, client_name: str, connection_name: str, now_s: float) -> bool:
        """Add a call, and return whether it is admitted. Otherwise it waits behind those of its connection."""
        client = self._clients[client_name] = self._clients.get(client_name) or _Client(client_name)
        connections = client.connections
        connection = connections[connection_name] = connections.get(connection_name) or _Connection(connection_name)
        entry = self.entries[call] = _Entry(client, connection, now_s)
        connection.calls += 1
        client.calls += 1
        if not self.turns and self._begin_reading(call, entry, now_s):
            return True
        connection.waiting[call] = client.turns[connection] = self.turns[client] = None
        client.waiting += 1
        return False

    def admit_calls(self, now_s: float) -> Decisions[T]:
        """End the expired reservations, and admit the waiting calls for which there is room."""
        admitted: list[T] = []
        too_slow, skipped = self._expire_reservations(now_s) if self.turns else [], 0
        while skipped < len(self.turns) and self._free_bytes >= MAX_RESERVED_BYTES:
            client = next(iter(self.turns))
            self.turns.move_to_end(client)
            connection = next(iter(client.turns))
            call = next(iter(connection.waiting))
            if self._begin_reading(call, self.entries[call], now_s):
                client.turns.move_to_end(connection)
                self._end_wait(call, client, connection)
                admitted.append(call)
                skipped = 0
            else:
                skipped += 1
        return Decisions(admitted, too_slow)

    def _begin_reading(self, call: T, entry: _Entry[T], now_s: float) -> bool:
        """Admit a call if there is room for its client, and return whether there is."""
        client = entry.client
        if self._free_bytes < MAX_RESERVED_BYTES or client.reserved_bytes >= MAX_SHARE_OF_FREE * self._free_bytes:
            return False
        entry.state, self._reading[call] = _READING, now_s + READING_S
        self._reserve(entry, MAX_RESERVED_BYTES)
        client.last_place, client.last_wait_s = entry.place, now_s - entry.arrived_s
        return True

    def _expire_reservations(self, now_s: float) -> list[T]:
        """Returns the slow calls that were removed."""
        while _has_expired(self._running, now_s):
            self._leave_state(next(iter(self._running)))
        while _has_expired(self._reading, now_s):
            entry = self._leave_state(call := next(iter(self._reading)))
            entry.state, self._slow[call] = _SLOW, now_s + STALLED_S
            entry.connection.slow_requests += 1
        removed = []
        while len(self._slow) > self._max_slow_requests:
            if _has_expired(self._slow, now_s):
                call = next(iter(self._slow))
            else:
                # The newest one has received the least, and the older ones must be able to end.
                call = max(reversed(self._slow), key=lambda slow: self.entries[slow].connection.slow_requests)
            self.remove_call(call)
            removed.append(call)
        return removed

    def note_request(self, call: T, size: int, now_s: float, deadline_s: float) -> None:
        """Record that the request of an admitted call has arrived, with `size` bytes."""
        entry = self._leave_state(call)
        assert entry.state in (_READING, _SLOW), entry.state
        entry.state, self._running[call] = _RUNNING, now_s + RUNNING_S
        if now_s >= self._answers.since_s + RATE_INTERVAL_S:
            self._answers.update_rate(now_s)
        share_bytes = int(self._budget_bytes / max(1, self._answers.per_s * LATENCY_FRACTION * (deadline_s - now_s)))
        self._reserve(entry, min(max(size, share_bytes, MIN_RESERVED_BYTES), MAX_RESERVED_BYTES))

    def remove_call(self, call: T) -> None:
        """Forget a call in any state, unless it is unknown."""
        if call not in self.entries:
            return
        entry = self._leave_state(call)
        del self.entries[call]
        self._answers.count += entry.state == _RUNNING
        client, connection = entry.client, entry.connection
        connection.calls -= 1
        client.calls -= 1
        if not connection.calls:
            del client.connections[connection.name]
        if not client.calls:
            del self._clients[client.name]

    def _leave_state(self, call: T) -> _Entry[T]:
        """End a call's wait or its reservation."""
        entry = self.entries[call]
        self._reserve(entry, 0)
        if entry.state == _RUNNING:
            self._running.pop(call, None)
        elif entry.state == _READING:
            del self._reading[call]
        elif entry.state == _SLOW:
            del self._slow[call]
            entry.connection.slow_requests -= 1
        else:
            self._end_wait(call, entry.client, entry.connection)
        return entry

    def _end_wait(self, call: T, client: _Client[T], connection: _Connection[T]) -> None:
        del connection.waiting[call]
        client.waiting -= 1
        if not connection.waiting:
            del client.turns[connection]
        if not client.waiting:
            del self.turns[client]

    def _reserve(self, entry: _Entry[T], size: int) -> None:
        self._free_bytes -= size - entry.reserved_bytes
        entry.client.reserved_bytes += size - entry.reserved_bytes
        entry.reserved_bytes = size


def _has_expired[T](expiries_s: OrderedDict[T, float], now_s: float) -> bool:
    return bool(expiries_s) and next(iter(expiries_s.values())) <= now_s
