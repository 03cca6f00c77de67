"""Counts the requests, bytes and errors of each client of a node. Pure.

Clients choose their names, so the table is bounded: when it is full, its quieter half is added to one row for the rest.
Nothing is lost from the sums, provided that nobody keeps a row across an `await`.
"""

from typing import NamedTuple

from ottla.errors import ErrorCode

ClientKey = tuple[str, str, str, str]
"""The principal, the host, the client id or user agent, and the listener. A Kafka client's `Caller` is its key."""

ROWS_MAX = 400
NAME_MAX = 100
TOPIC_MAX = 249
MARK_EVERY_S = 5
"""Rates cover one to two of these intervals."""
BYTES_PER_REQUEST = 1000
"""When clients are ranked, a request or an error weighs as much as this many bytes."""


class Amounts(NamedTuple):
    """What a client has caused: in total, or in a second. bytes_in: from the client."""

    requests: float = 0
    bytes_in: float = 0
    bytes_out: float = 0
    errors: float = 0

    @property
    def weight(self) -> float:
        """How busy the client is."""
        return self.bytes_in + self.bytes_out + BYTES_PER_REQUEST * (self.requests + self.errors)

    def plus(self, other: Amounts, factor: float = 1) -> Amounts:
        """Return the sum with a multiple of other amounts."""
        return Amounts(*(own + factor * added for own, added in zip(self, other, strict=True)))


class LastError(NamedTuple):
    """topic: "" if the request has named none, or several. at_s: the table's time, which advances each second."""

    at_s: float
    code: ErrorCode
    topic: str


class ClientCounts:
    """The counts of one client. `marks` has the totals at the table's last two marks."""

    __slots__ = ("bytes_in", "bytes_out", "errors", "last_error", "marks", "requests")

    def __init__(self) -> None:
        self.requests = self.bytes_in = self.bytes_out = self.errors = 0
        self.last_error: LastError | None = None
        self.marks = Amounts(), Amounts()

    @property
    def total(self) -> Amounts:
        """The amounts since the row was created."""
        return Amounts(self.requests, self.bytes_in, self.bytes_out, self.errors)

    @property
    def recent(self) -> Amounts:
        """The amounts since the older mark."""
        return self.total.plus(self.marks[0], -1)

    def add(self, other: ClientCounts) -> None:
        """Add the counts of another client."""
        self.requests += other.requests
        self.bytes_in += other.bytes_in
        self.bytes_out += other.bytes_out
        self.errors += other.errors
        self.last_error = max(filter(None, (self.last_error, other.last_error)), default=None)
        self.marks = self.marks[0].plus(other.marks[0]), self.marks[1].plus(other.marks[1])


class ClientTraffic(dict[ClientKey, ClientCounts]):
    """The counts by client. It is a dict that creates its rows, so that a request finds its row without a call."""

    def __init__(self) -> None:
        super().__init__()
        self.rest = ClientCounts()
        self._now_s = 0.0
        self._marks_s: tuple[float, float] | None = None

    def __missing__(self, client: ClientKey) -> ClientCounts:
        principal, host, name, listener = client
        client = principal[:NAME_MAX], host, name[:NAME_MAX], listener
        if client not in self and len(self) >= ROWS_MAX:
            ranked = sorted(self, key=lambda key: (self[key].recent.weight, self[key].total.weight))
            for quiet in ranked[: ROWS_MAX // 2]:
                self.rest.add(self.pop(quiet))
        return self.setdefault(client, ClientCounts())

    def count_error(self, client: ClientKey, code: ErrorCode, topic: str) -> None:
        """Count a failed request, or a failed item of one."""
        counts = self[client]
        counts.errors += 1
        counts.last_error = LastError(self._now_s, code, topic[:TOPIC_MAX])

    def advance_time(self, now_s: float) -> None:
        """Note the time of a monotonic clock, about once a second."""
        self._now_s = now_s
        if self._marks_s is None:
            self._marks_s = now_s, now_s
        elif now_s - self._marks_s[1] >= MARK_EVERY_S:
            self._marks_s = self._marks_s[1], now_s
            for counts in (self.rest, *self.values()):
                counts.marks = counts.marks[1], counts.total

    def rates_of(self, counts: ClientCounts, now_s: float) -> Amounts:
        """Return a row's recent amounts per second."""
        elapsed_s = 0.0 if self._marks_s is None else now_s - self._marks_s[0]
        return Amounts().plus(counts.recent, 1 / max(elapsed_s, 1))
