"""Notices a Consume client that hangs although its gRPC library or a proxy still answers pings."""

import asyncio
import math
from collections.abc import Callable

from ottla.cluster.event_loop.coarse_timers import CoarseTimers
from ottla.errors import ErrorCode, OttlaError

MAX_PROCESSING_MS_MIN, MAX_PROCESSING_MS_MAX = 1000, 24 * 60 * 60 * 1000
STEPS_MIN = 10
STEP_MAX_S = 2.0
"""Each of thousands of streams with records has a timer."""
EXTRA_STEPS = 2
"""The first step may have begun before the client's last message. In the last one, a node that was paused reads what
has arrived meanwhile.
"""


class ProcessingTimeoutError(OttlaError):
    """A client has exceeded its `max_processing_ms`, and is no longer a member of its group."""

    code = ErrorCode.UNKNOWN_MEMBER_ID
    retriable = True

    def __init__(self, limit_ms: int) -> None:
        super().__init__(
            f"this stream had records in flight and sent no request for {limit_ms} ms (max_processing_ms), so its "
            "group gets them again: open a new stream. For slow work, send empty requests or raise max_processing_ms"
        )
        self.limit_ms = limit_ms


class ProcessingLimit:
    """Measures for how long a node has waited for a client, and calls `exceeded` after its limit.

    It counts the steps of a timer instead of reading a clock. A pause of the node is then at most one step, so the
    client is not blamed for requests that the node has not read. There is no timer while the node waits for nothing.
    """

    def __init__(
        self,
        limit_ms: int,
        longer_limit_ms: Callable[[], int],
        timers: CoarseTimers,
        is_throttled: Callable[[], bool],
        exceeded: Callable[[ProcessingTimeoutError], None],
    ) -> None:
        """`longer_limit_ms` is asked when a wait reaches its limit, and may grant more time.

        `is_throttled` says whether a write waits for the client's quota, and not for the client.
        """
        self._longer_limit_ms = longer_limit_ms
        self._timers = timers
        self._is_throttled = is_throttled
        self._exceeded: Callable[[ProcessingTimeoutError], None] | None = exceeded
        self._first_limit_ms = self._limit_ms = limit_ms
        self._first_steps = max(STEPS_MIN, math.ceil(limit_ms / 1000 / STEP_MAX_S))
        self._steps = 0
        self._has_records = False
        self._is_writing = False
        self._is_timing = False

    def note_write(self, *, has_records: bool) -> None:
        """Record that a write begins. It blocks while the client does not read."""
        if not self._has_records:
            self._steps = 0
        self._has_records |= has_records
        self._is_writing = True
        self._set_timer()

    def note_written(self) -> None:
        """Record that the write has ended."""
        self._is_writing = False

    def note_request(self, *, has_records: bool) -> None:
        """Restart the time. `has_records` says whether records are still in flight after the request."""
        self._steps, self._has_records = 0, has_records
        self._set_timer()

    def stop(self) -> None:
        """Call nothing from now on. That also breaks the reference cycles with the stream."""
        self._exceeded, self._longer_limit_ms = None, lambda: 0

    def on_timeout(self) -> None:
        """Count a step if the node waits for the client."""
        self._is_timing = False
        if self._exceeded is None or not (self._has_records or (self._is_writing and not self._is_throttled())):
            return
        if not self._steps:
            self._limit_ms = self._first_limit_ms
        self._steps += 1
        if self._has_reached_limit:
            self._limit_ms = max(self._limit_ms, self._longer_limit_ms())
        if not self._has_reached_limit:
            self._set_timer()
        else:
            exceeded, self._exceeded = self._exceeded, None
            exceeded(ProcessingTimeoutError(self._limit_ms))

    @property
    def _has_reached_limit(self) -> bool:
        return (self._steps - EXTRA_STEPS) * self._first_limit_ms >= self._limit_ms * self._first_steps

    def _set_timer(self) -> None:
        if self._exceeded is not None and not self._is_timing:
            self._is_timing = True
            self._timers.add(self, asyncio.get_running_loop().time(), self._first_limit_ms / 1000 / self._first_steps)
