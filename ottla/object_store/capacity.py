"""Estimates what a store delivers, and decides from that which requests may begin and how long they may take. Pure.

The number of requests in flight halves when the store throttles, and grows by one per round otherwise. The bytes in
flight are what the link has delivered in WINDOW_S. Uploads and downloads have separate estimates.
"""

from typing import NamedTuple

REQUESTS_MIN, REQUESTS_MAX = 4, 256
"""The minimum leaves room for small requests beside one long upload and one long download."""
SMALL_BYTES = 4096
"""A request of at most this size does not wait for the link."""
WINDOW_S = 5.0
BYTES_PER_S_MIN, BYTES_PER_S_FIRST = 1 << 10, 32 << 10
TIMEOUT_MIN_S = 30.0
TIMEOUT_FACTOR = 4
"""A transfer may take this many times as long as expected, because other nodes may begin to use the link."""
PAUSE_MIN_S, PAUSE_MAX_S = 0.05, 2.0
DOWNLOADS_PER_UPLOAD = 3
"""While both wait. Clients wait for downloads, and each upload needs one, too."""


class Link:
    """One direction of the connection to a store."""

    def __init__(self) -> None:
        self.bytes_per_s: float = BYTES_PER_S_FIRST
        self.in_flight_bytes = 0
        self.large_requests = 0
        self.delivered_bytes = 0

    def admits(self, size: int) -> bool:
        """Return whether a transfer may begin. One that exceeds the window goes alone."""
        fits = self.in_flight_bytes + size <= self.bytes_per_s * WINDOW_S
        return fits or size <= SMALL_BYTES or not self.large_requests


class Attempt(NamedTuple):
    """A request in flight."""

    link: Link
    size: int
    began_s: float
    timeout_s: float
    delivered_bytes: int
    """What the link had delivered when it began."""


class Capacity:
    """What one client knows about one store."""

    def __init__(self) -> None:
        self.uploads, self.downloads = Link(), Link()
        self.requests = 0
        self.requests_max: float = REQUESTS_MAX
        self.answered_s = float("-inf")
        """When the store has last accepted or throttled a request."""
        self._downloads_in_a_row = 0
        self._pause_s = PAUSE_MIN_S
        self._halved_s = float("-inf")

    @property
    def next_link(self) -> Link:
        """The direction whose request begins first."""
        return self.downloads if self._downloads_in_a_row < DOWNLOADS_PER_UPLOAD else self.uploads

    def admits(self, link: Link, size: int) -> bool:
        """Return whether a request that transfers at most `size` bytes may begin."""
        return self.requests + 1 <= self.requests_max and link.admits(size)

    def reserve(self, link: Link, size: int) -> None:
        """Count a request until `release`. That includes its pauses, so that throttling lowers the rate."""
        self.requests += 1
        self._downloads_in_a_row = self._downloads_in_a_row + 1 if link is self.downloads else 0
        link.in_flight_bytes += size
        link.large_requests += size > SMALL_BYTES

    def release(self, link: Link, size: int) -> None:
        """Stop counting a request."""
        self.requests -= 1
        link.in_flight_bytes -= size
        link.large_requests -= size > SMALL_BYTES

    def begin(self, link: Link, size: int, now_s: float) -> Attempt:
        """Return an attempt of a reserved request. A small one does not wait for the large ones to end."""
        shared_bytes = link.in_flight_bytes if size > SMALL_BYTES else min(link.in_flight_bytes, size * self.requests)
        timeout_s = TIMEOUT_MIN_S + TIMEOUT_FACTOR * shared_bytes // link.bytes_per_s
        return Attempt(link, size, now_s, timeout_s, link.delivered_bytes)

    def delivered(self, attempt: Attempt, size: int, now_s: float) -> None:
        """Record that the store has carried out a request, which has transferred `size` bytes."""
        link, took_s = attempt.link, now_s - attempt.began_s
        self.answered_s = now_s
        self.requests_max = min(self.requests_max + 1 / self.requests_max, REQUESTS_MAX)
        self._pause_s = max(self._pause_s / 2, PAUSE_MIN_S)
        link.delivered_bytes += size
        if took_s > WINDOW_S and size > SMALL_BYTES:
            link.bytes_per_s /= 2
        # Buffers let a short transfer seem faster than the link is.
        measured = (link.delivered_bytes - attempt.delivered_bytes) / max(took_s, 1.0)
        link.bytes_per_s = max(link.bytes_per_s, measured, BYTES_PER_S_MIN)

    def throttled(self, attempt: Attempt, now_s: float) -> float:
        """Record that the store has refused a request because of its load. Returns the pause before a retry."""
        self.answered_s = now_s
        # The attempts that were in flight together count as one signal.
        if attempt.began_s > self._halved_s:
            self._halved_s = now_s
            self.requests_max = max(min(self.requests_max, self.requests) / 2, REQUESTS_MIN)
        pause_s, self._pause_s = self._pause_s, min(2 * self._pause_s, PAUSE_MAX_S)
        return pause_s

    def timed_out(self, attempt: Attempt) -> bool:
        """Record that an attempt took too long. Returns whether the store has answered others, and so is not down."""
        link, is_answering = attempt.link, self.answered_s > attempt.began_s
        if is_answering and attempt.size > SMALL_BYTES:
            link.bytes_per_s = max(min(link.bytes_per_s, link.in_flight_bytes / attempt.timeout_s) / 2, BYTES_PER_S_MIN)
        return is_answering
