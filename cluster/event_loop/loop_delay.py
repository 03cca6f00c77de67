"""Tells whether a node is short of CPU, by how late its timers are.

The process's own CPU time would miss a host that is busy with others. In virtual time, no timer is late.
"""

import asyncio
import math

PROBE_S, PROBE_WEIGHT = 0.01, 0.1
"""While somebody asks, a timer measures the delay this often, and each result has this weight in the mean."""
STALE_S = 1.0
"""The mean is forgotten after a quiet time."""
TIMER_SLACK_S, MAX_DELAY_S = 0.001, 0.02
"""The timers of an idle loop are a little late, too. And one long stall of the process is no shortage."""


class LoopDelay:
    """Measures the delay of the event loop, and costs nothing while nobody asks."""

    def __init__(self) -> None:
        self._mean_s = 0.0
        self._probe_due_s = -math.inf
        self._is_probing = False

    def measure_s(self) -> float:
        """Return the mean delay beyond that of an idle loop, and keep it up to date."""
        if not self._is_probing:
            loop = asyncio.get_running_loop()
            if loop.time() > self._probe_due_s + STALE_S:
                self._mean_s = 0.0
            self._is_probing, self._probe_due_s = True, loop.time() + PROBE_S
            loop.call_at(self._probe_due_s, self._end_probe)
        return max(self._mean_s - TIMER_SLACK_S, 0.0)

    def _end_probe(self) -> None:
        delay_s = min(asyncio.get_running_loop().time() - self._probe_due_s, MAX_DELAY_S)
        self._mean_s += PROBE_WEIGHT * (delay_s - self._mean_s)
        self._is_probing = False
