"""Decides when a node reads the request of a unary call, so that overload stays in a queue that the node can see. Pure.

A call is WAITING, then READING, then RUNNING. A waiting call costs little, because its request is still with gRPC.

An admitted call *reserves* a part of `BUDGET_BYTES`: 1 MiB while the size of its request is unknown, and then that
size. So at most 32 requests are read at a time, whatever the load, and the node finishes earlier calls in between. If
the event loop or the disks fall behind, reservations end more slowly, and further calls wait.

The more calls run, the longer each takes (Little's law). So a call with little time left reserves more than its size:
so much that only as many run as the node answers in good time, at its present rate.

A reservation ends after `RESERVATION_S` at the latest. Otherwise the calls for a partition that cannot commit, or those
of a frozen client, would block all others.

Clients take turns, and none may reserve more than three times what remains free. So a flood leaves room for others.

A call that would wait for too long is refused at once, which costs less than letting it wait first.
"""

import enum
from collections import OrderedDict
from typing import Generic, TypeVar

BUDGET_BYTES = 32 << 20
MIN_RESERVED_BYTES, MAX_RESERVED_BYTES = 16 << 10, 1 << 20
RESERVATION_S = 1.0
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

T = TypeVar("T")


class RefusalReason(enum.StrEnum):
    """Why a call does not get its turn."""

    FULL = "full"
    DEADLINE = "deadline"


class _State(enum.Enum):
    WAITING = enum.auto()
    READING = enum.auto()
    RUNNING = enum.auto()


class _Client(Generic[T]):
    __slots__ = ("calls", "last_place", "last_wait_s", "name", "reading", "reserved_bytes", "waiting")

    def __init__(self, name: str) -> None:
        self.name = name
        self.waiting: OrderedDict[T, None] = OrderedDict()
        self.calls = self.reading = self.reserved_bytes = 0
        self.last_place, self.last_wait_s = 1, 0.0
        """At which place the last admitted call began to wait, and how long it waited."""

    @property
    def expected_wait_s(self) -> float:
        return self.last_wait_s * min(len(self.waiting) / self.last_place, MAX_WAIT_GROWTH)


class _Entry(Generic[T]):
    __slots__ = ("arrived_s", "client", "place", "reserved_bytes", "state")

    def __init__(self, client: _Client[T], arrived_s: float) -> None:
        self.client = client
        self.arrived_s = arrived_s
        self.place = len(client.waiting) + 1
        self.state = _State.WAITING
        self.reserved_bytes = 0


class _AnswerRate:
    """Measures how many admitted calls end in a second."""

    def __init__(self) -> None:
        self.per_s = float(MIN_ANSWERS_PER_S)
        self.count = 0
        self._since_s = 0.0

    def update_rate(self, now_s: float) -> None:
        if (elapsed_s := now_s - self._since_s) >= RATE_INTERVAL_S:
            past_weight = RATE_INTERVAL_S / (RATE_INTERVAL_S + elapsed_s)
            self.per_s = max(past_weight * self.per_s + (1 - past_weight) * self.count / elapsed_s, MIN_ANSWERS_PER_S)
            self.count, self._since_s = 0, now_s


class CallQueue(Generic[T]):
    """The unanswered calls of one queue. Call `admit_calls` after each change, and at `next_expiry_s`."""

    def __init__(self, max_calls: int, max_reading: int) -> None:
        """One client may have `max_reading` requests that are still arriving, for example over a slow link."""
        self._max_calls = max_calls
        self._max_reading = max_reading
        self._entries: dict[T, _Entry[T]] = {}
        self._clients: dict[str, _Client[T]] = {}
        self._turns: OrderedDict[_Client[T], None] = OrderedDict()
        """The clients with waiting calls; the first one is next."""
        self._expiries_s: OrderedDict[_Entry[T], float] = OrderedDict()
        """When the reservations end, earliest first."""
        self._free_bytes = BUDGET_BYTES
        self._answers = _AnswerRate()

    def __len__(self) -> int:
        return len(self._entries)

    @property
    def next_expiry_s(self) -> float | None:
        """When the oldest reservation ends; None if there is none, or if no call waits for that."""
        return next(iter(self._expiries_s.values()), None) if self._turns else None

    @property
    def may_refuse(self) -> bool:
        """Whether `find_refusal` can find anything, for any client."""
        return bool(self._turns) or len(self._entries) >= self._max_calls

    def find_refusal(self, client_name: str, max_wait_s: float) -> RefusalReason | None:
        """Return why a client's next call must not be added; None if it may."""
        client, count = self._clients.get(client_name), len(self._entries)
        if client is not None and client.expected_wait_s > max_wait_s:
            return RefusalReason.DEADLINE
        has_its_share = client is not None and client.calls * len(self._clients) >= self._max_calls
        return RefusalReason.FULL if count >= self._max_calls * (1 if has_its_share else 1 + SPARE_FRACTION) else None

    def add_call(self, call: T, client_name: str, now_s: float) -> None:
        """Let a call wait behind those of its client."""
        client = self._clients[client_name] = self._clients.get(client_name) or _Client(client_name)
        self._entries[call] = _Entry(client, now_s)
        client.calls += 1
        client.waiting[call] = self._turns[client] = None

    def admit_calls(self, now_s: float) -> list[T]:
        """Return the waiting calls whose requests may be read now."""
        self._answers.update_rate(now_s)
        while (expiry_s := self.next_expiry_s) is not None and expiry_s <= now_s:
            self._release(next(iter(self._expiries_s)))
        admitted, skipped = [], 0
        while skipped < len(self._turns) and self._free_bytes >= MAX_RESERVED_BYTES:
            client = next(iter(self._turns))
            self._turns.move_to_end(client)
            if client.reserved_bytes >= MAX_SHARE_OF_FREE * self._free_bytes or client.reading >= self._max_reading:
                skipped += 1
                continue
            call, skipped = next(iter(client.waiting)), 0
            self._end_wait(call, client)
            entry = self._entries[call]
            entry.state = _State.READING
            client.reading += 1
            client.last_place, client.last_wait_s = entry.place, now_s - entry.arrived_s
            self._reserve(entry, MAX_RESERVED_BYTES)
            self._expiries_s[entry] = now_s + RESERVATION_S
            admitted.append(call)
        return admitted

    def note_request(self, call: T, size: int, left_s: float) -> None:
        """Note that the request of an admitted call has arrived, with `size` bytes, `left_s` before its deadline."""
        entry = self._entries[call]
        assert entry.state is _State.READING, entry.state
        entry.state = _State.RUNNING
        entry.client.reading -= 1
        if entry.reserved_bytes:
            share_bytes = int(BUDGET_BYTES / max(1, self._answers.per_s * LATENCY_FRACTION * left_s))
            self._reserve(entry, min(max(size, share_bytes, MIN_RESERVED_BYTES), MAX_RESERVED_BYTES))

    def remove_call(self, call: T) -> None:
        """Forget a call in any state, unless it is unknown."""
        entry = self._entries.pop(call, None)
        if entry is None:
            return
        client = entry.client
        if entry.state is _State.WAITING:
            self._end_wait(call, client)
        client.reading -= entry.state is _State.READING
        self._answers.count += entry.state is _State.RUNNING
        self._release(entry)
        client.calls -= 1
        if not client.calls:
            del self._clients[client.name]

    def _end_wait(self, call: T, client: _Client[T]) -> None:
        del client.waiting[call]
        if not client.waiting:
            del self._turns[client]

    def _reserve(self, entry: _Entry[T], size: int) -> None:
        self._free_bytes -= size - entry.reserved_bytes
        entry.client.reserved_bytes += size - entry.reserved_bytes
        entry.reserved_bytes = size

    def _release(self, entry: _Entry[T]) -> None:
        self._reserve(entry, 0)
        self._expiries_s.pop(entry, None)
