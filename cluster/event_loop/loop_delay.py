"""Tells whether a node is short of CPU, by how long a callback waits for its turn on the event loop.

The process's own CPU time would miss a host that is busy with others. The lateness of a timer says too little: a system
wakes an idle loop up to a millisecond late, which is about the delay of a saturated one. In virtual time, it is 0.
"""

import asyncio
import math

PROBE_S, PROBE_WEIGHT = 0.01, 0.1
"""While somebody asks, a probe measures the delay this often, and each result has this weight in the mean."""
STALE_S = 1.0
"""The mean is forgotten after a quiet time."""
IDLE_DELAY_S, MAX_DELAY_S = 0.00025, 0.02
"""An idle loop takes a little time, too. And one long stall of the process is no shortage."""


class LoopDelay:
    """Measures the delay of the event loop, and costs nothing while nobody asks."""

    def __init__(self) -> None:
        self._mean_s = 0.0
        self._began_s = -math.inf
        self._is_probing = False

    def measure_s(self) -> float:
        """Return the mean delay beyond that of an idle loop, and keep it up to date."""
        if not self._is_probing:
            loop, self._is_probing = asyncio.get_running_loop(), True
            if loop.time() > self._began_s + STALE_S:
                self._mean_s = 0.0
            loop.call_later(PROBE_S, self._begin_probe, loop)
        return max(self._mean_s - IDLE_DELAY_S, 0.0)

    def _begin_probe(self, loop: asyncio.AbstractEventLoop) -> None:
        self._began_s = loop.time()
        # Only the second callback is sure to run after the loop has handled its I/O and read its clock again.
        loop.call_soon(loop.call_soon, self._end_probe, loop)

    def _end_probe(self, loop: asyncio.AbstractEventLoop) -> None:
        self._mean_s += PROBE_WEIGHT * (min(loop.time() - self._began_s, MAX_DELAY_S) - self._mean_s)
        self._is_probing = False
