"""Decides when a node reads the request of a unary call, so that overload stays in a queue that the node can see. Pure.

A waiting call costs little: its request is not decoded, and all but its first window is still with its sender. Clients
take turns, and so do the connections of a client. A call that would wait for too long is refused at once, which costs
less than letting it wait first. That is decided for each connection, because many clients may share an address.

An admitted call *reserves* the size of its request in the queue's budget. If the event loop or the disks fall behind,
reservations end more slowly, and further calls wait. No client may reserve more than three times what remains free, so
a flood leaves room for others.

The more calls run, the longer each takes (Little's law). So a call with little time left reserves more than its size:
so much that only as many run as the node answers in good time, at its present rate.

Reservations expire. Otherwise the calls for a partition that cannot commit, or those of a frozen client, would block
all others.
"""

import enum
import math
from collections import OrderedDict
from typing import NamedTuple

MIN_RESERVED_BYTES, MAX_RESERVED_BYTES = 16 << 10, 1 << 20
RESERVATION_S = 1.0
MAX_SHARE_OF_FREE = 3
LATENCY_FRACTION = 0.6
"""The calls that fill the budget take this part of the time that they have left."""
MIN_ANSWERS_PER_S = 250
"""The rate that is assumed after a quiet time, and while calls are slow for other reasons than their number."""
RATE_INTERVAL_S = 0.25
SPARE_FRACTION = 0.25
"""A full queue has this much more room for the owners that have less than an equal share of it."""
MAX_WAIT_GROWTH = 4
"""A call is expected to wait at most this many times as long as the last one did, because short waits say little."""


class RefusalReason(enum.StrEnum):
    """Why a call is not served."""

    FULL = "full"
    DEADLINE = "deadline"
    MEMORY = "memory"
    """The listener has ended it, to stay within its memory."""


class Origin(NamedTuple):
    """Where a call comes from."""

    client: str
    """Its principal, or without a login its address. Clients take turns."""
    connection: str
    owner: str
    """Whose share of a full queue it takes: its principal's, or without a login its connection's."""


class _Client[T]:
    __slots__ = ("connections", "reserved_bytes", "turns")

    def __init__(self) -> None:
        self.connections: dict[str, _Connection[T]] = {}
        self.turns: OrderedDict[_Connection[T], None] = OrderedDict()
        """The connections with waiting calls; the first one is next."""
        self.reserved_bytes = 0


class _Connection[T]:
    __slots__ = ("admitted", "calls", "last_place", "last_wait_s", "waiting")

    def __init__(self) -> None:
        self.waiting: OrderedDict[T, None] = OrderedDict()
        self.calls = self.admitted = 0
        self.last_place, self.last_wait_s = 1, 0.0
        """How many calls were admitted while the last one waited, including itself, and how long that took."""

    @property
    def expected_wait_s(self) -> float:
        return self.last_wait_s * min(len(self.waiting) / self.last_place, MAX_WAIT_GROWTH)


class _Entry[T](NamedTuple):
    origin: Origin
    client: _Client[T]
    connection: _Connection[T]
    size: int
    arrived_s: float
    deadline_s: float
    admitted_before: int


class _Reservation(NamedTuple):
    size: int
    expires_s: float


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

    def __init__(self, max_calls: int, budget_bytes: int) -> None:
        self.horizon_s = math.inf
        """A call reserves as if it had at most this much time left."""
        self.turns: OrderedDict[_Client[T], None] = OrderedDict()
        """The clients with waiting calls; the first one is next. While there is none, `admit_calls` has no work."""
        self._max_calls = max_calls
        self._entries: dict[T, _Entry[T]] = {}
        self._clients: dict[str, _Client[T]] = {}
        self._calls_of_owners: dict[str, int] = {}
        self._reservations: OrderedDict[T, _Reservation] = OrderedDict()
        """The first one expires next."""
        self._budget_bytes = self._free_bytes = budget_bytes
        self._answers = _AnswerRate()

    def __len__(self) -> int:
        return len(self._entries)

    @property
    def next_expiry_s(self) -> float | None:
        """When the next reservation ends; None if there is none, or if no call waits for that."""
        return next(iter(self._reservations.values())).expires_s if self.turns and self._reservations else None

    def find_refusal(self, origin: Origin, max_wait_s: float) -> RefusalReason | None:
        """Return why a call must not be added; None if it may."""
        if self.turns and (client := self._clients.get(origin.client)):
            connection = client.connections.get(origin.connection)
            if connection is not None and connection.expected_wait_s > max_wait_s:
                return RefusalReason.DEADLINE
        if (excess := len(self._entries) - self._max_calls) < 0:
            return None
        if (calls := self._calls_of_owners.get(origin.owner)) is None:
            return RefusalReason.FULL if excess >= self._max_calls else None
        has_equal_share = calls * len(self._calls_of_owners) >= self._max_calls
        return RefusalReason.FULL if has_equal_share or calls >= SPARE_FRACTION * self._max_calls - excess else None

    def add_call(self, call: T, origin: Origin, size: int, now_s: float, deadline_s: float) -> bool:
        """Add a call with a request of `size` bytes, and return whether it is admitted. Otherwise it waits."""
        client = self._clients[origin.client] = self._clients.get(origin.client) or _Client()
        connection = client.connections[origin.connection] = client.connections.get(origin.connection) or _Connection()
        entry = _Entry(origin, client, connection, size, now_s, deadline_s, connection.admitted)
        self._entries[call] = entry
        self._calls_of_owners[origin.owner] = self._calls_of_owners.get(origin.owner, 0) + 1
        connection.calls += 1
        if not self.turns and self._reserve(call, entry, now_s):
            return True
        connection.waiting[call] = client.turns[connection] = self.turns[client] = None
        return False

    def admit_calls(self, now_s: float) -> list[T]:
        """End the expired reservations, and return the waiting calls for which there is room."""
        while (expiry_s := self.next_expiry_s) is not None and expiry_s <= now_s:
            self._release(next(iter(self._reservations)))
        admitted, skipped = list[T](), 0
        while skipped < len(self.turns) and self._free_bytes >= MAX_RESERVED_BYTES:
            client = next(iter(self.turns))
            self.turns.move_to_end(client)
            connection = next(iter(client.turns))
            call = next(iter(connection.waiting))
            if self._reserve(call, self._entries[call], now_s):
                client.turns.move_to_end(connection)
                self._end_wait(call, client, connection)
                admitted.append(call)
                skipped = 0
            else:
                skipped += 1
        return admitted

    def remove_call(self, call: T) -> None:
        """Forget a call in any state, unless it is unknown."""
        if call not in self._entries:
            return
        self._release(call)
        origin, client, connection, *_ = self._entries.pop(call)
        if call in connection.waiting:
            self._end_wait(call, client, connection)
        else:
            self._answers.count += 1
        connection.calls -= 1
        if not connection.calls:
            del client.connections[origin.connection]
        if not client.connections:
            del self._clients[origin.client]
        if calls := self._calls_of_owners.pop(origin.owner) - 1:
            self._calls_of_owners[origin.owner] = calls

    def _reserve(self, call: T, entry: _Entry[T], now_s: float) -> bool:
        """Admit a call if there is room for its client, and return whether there is."""
        client, free_bytes = entry.client, self._free_bytes
        if free_bytes < MAX_RESERVED_BYTES or client.reserved_bytes >= MAX_SHARE_OF_FREE * free_bytes:
            return False
        if now_s >= self._answers.since_s + RATE_INTERVAL_S:
            self._answers.update_rate(now_s)
        calls_in_time = self._answers.per_s * LATENCY_FRACTION * min(entry.deadline_s - now_s, self.horizon_s)
        share_bytes = int(self._budget_bytes / max(1, calls_in_time))
        size = min(max(entry.size, share_bytes, MIN_RESERVED_BYTES), MAX_RESERVED_BYTES)
        self._reservations[call] = _Reservation(size, now_s + RESERVATION_S)
        self._free_bytes -= size
        client.reserved_bytes += size
        connection = entry.connection
        connection.admitted += 1
        connection.last_place, connection.last_wait_s = (
            connection.admitted - entry.admitted_before,
            now_s - entry.arrived_s,
        )
        return True

    def _release(self, call: T) -> None:
        if (reservation := self._reservations.pop(call, None)) is not None:
            self._free_bytes += reservation.size
            self._entries[call].client.reserved_bytes -= reservation.size

    def _end_wait(self, call: T, client: _Client[T], connection: _Connection[T]) -> None:
        del connection.waiting[call]
        if not connection.waiting:
            del client.turns[connection]
        if not client.turns:
            del self.turns[client]
