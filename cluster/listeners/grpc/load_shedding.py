"""Refuses the calls that have waited so long for an overloaded node that they would miss their deadline.

Calls wait in gRPC's queue, first in, first out. Under lasting overload each one reaches the node at its deadline: the
node would store its records for a caller that has left. The queue cannot be inspected, so such a call is the signal.
"""

import asyncio
import math

from ottla.errors import ErrorCode, OttlaError

EXPIRED_S = 0.001
"""No commit is faster, so a call with less time left has spent its time in the queue."""
MIN_TIME_LEFT_S, SHEDDING_S = 0.25, 1.0
"""After such a call, those of its connection need `MIN_TIME_LEFT_S` for at most `SHEDDING_S`."""


class OverloadedError(OttlaError):
    """The node has not processed a call, because it receives more than it can serve."""

    code = ErrorCode.BROKER_NOT_AVAILABLE
    retriable = True
    retry_after_ms = 1000


class LoadShedding:
    """Decides which calls a listener refuses. One connection's short deadlines never affect another."""

    def __init__(self) -> None:
        self._connections: set[str] = set()
        self._until_s = -math.inf

    def admit(self, peer: str, time_left_s: float | None) -> None:
        """Raise OverloadedError for a call that is too late. time_left_s: None for a call without a deadline."""
        if time_left_s is None or time_left_s >= MIN_TIME_LEFT_S:
            return
        now_s = asyncio.get_running_loop().time()
        if now_s >= self._until_s:
            self._connections.clear()
        if time_left_s < EXPIRED_S:
            if not self._connections:
                self._until_s = now_s + SHEDDING_S
            self._connections.add(peer)
        if peer in self._connections:
            raise OverloadedError(
                f"this node is overloaded and reached the call {1000 * time_left_s:.0f} ms before its deadline; "
                "nothing was stored: wait, and send fewer requests with more records each"
            )
