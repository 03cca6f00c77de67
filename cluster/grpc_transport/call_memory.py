"""Counts what the calls of one listener hold that no handler counts. Pure.

A sender needs no permission to open a call, or to fill a stream's window. These bytes are *held*, and above the limit
the server ends calls. That is the last resort, because two rules push back first:

- A window grows only by what is reserved for it. All reservations take at most half of the limit, so streams that fill
  their wide windows while a disk stalls do not reach it.
- A message may be larger than its window. While its handler waits for it, its bytes move to a second budget, and their
  sender gets credit only while that has room.
"""

from ottla.cluster.limits.receive_budget import ReceiveBudget

CALL_BYTES = 4 << 10
"""What a call counts as, besides its metadata and its messages."""
MAX_WINDOW_BYTES = 4 << 20
"""Half of it is in flight at least: 40 MB/s at 50 ms."""


class CallMemory:
    """The memory of all connections of a listener."""

    def __init__(self, limit_bytes: int, incomplete_bytes: int, window_divisor: int = 16) -> None:
        """A window gets at most what is unreserved, divided by `window_divisor`: it never shrinks, and more follow."""
        self._window_divisor = window_divisor
        self.limit_bytes = limit_bytes
        self.held_bytes = 0
        self.incomplete = ReceiveBudget(incomplete_bytes)
        self._unreserved_bytes = limit_bytes // 2

    def reserve_window(self, window_bytes: int, wanted_bytes: int) -> int:
        """Return the size to which a window may grow."""
        largest_bytes = (self._unreserved_bytes + window_bytes) // self._window_divisor
        growth = max(0, min(wanted_bytes, largest_bytes, MAX_WINDOW_BYTES) - window_bytes)
        self._unreserved_bytes -= growth
        return window_bytes + growth

    def release_window(self, growth: int) -> None:
        """Return what was reserved for a stream that has closed."""
        self._unreserved_bytes += growth
