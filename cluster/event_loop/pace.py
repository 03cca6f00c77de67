"""Decides how long the stages on a record's path collect their next round: `PublishRounds`, `PublishLeader` and
`LeaderSession`. A node has one pace for all of them.

A stage normally waits until its previous round is answered. That costs nothing extra, because the disks are busy with
that round anyway. There are two exceptions:

- *Between distant nodes*, the answer takes much longer than a sync, and each stage would add half a round trip. So a
  stage waits for about one sync, and several of its rounds are on their way at a time.
- *A node that is short of CPU* pauses between rounds, because a round costs several times as much as a record. The
  shortage shows in timers that are late. So there is no pause in virtual time, or on a host with time to spare.
"""

import asyncio
import math
from collections.abc import Callable

MIN_SYNC_S = 0.005
"""Shorter waits would save a distant client little, and cost many more rounds."""
DISTANT_SYNCS = 1.5
"""Nodes are distant if a round trip takes longer than this many syncs."""
PROBE_S, PROBE_WEIGHT, STALE_S = 0.01, 0.1, 1.0
"""While rounds are shared, a timer measures the loop's delay this often. The mean is forgotten after a quiet time."""
TIMER_SLACK_S = 0.001
"""The timers of an idle loop are this late, too."""
PAUSE_PER_DELAY, MAX_PAUSE_S = 4, 0.02


class Pace:
    """Knows how long this node's syncs and round trips take, and how late its event loop is."""

    def __init__(self, sync_s: Callable[[], float] = lambda: 0.0) -> None:
        """`sync_s` returns the duration of the last sync."""
        self.round_trip_s = 0.0
        """To the most distant peer, without delays that pass. `HealthMonitor` measures it."""
        self._sync_s = sync_s
        self._delay_s = self._pause_s = 0.0
        self._probe_due_s = -math.inf
        self._is_probing = False

    @property
    def answer_wait_s(self) -> float:
        """How long a round may wait for the answer to the previous one; infinity unless the nodes are distant."""
        if self.round_trip_s <= DISTANT_SYNCS * MIN_SYNC_S:
            return math.inf
        wait_s = max(self._sync_s(), MIN_SYNC_S) + self._pause_s
        return wait_s if self.round_trip_s > DISTANT_SYNCS * wait_s else math.inf

    def pause_after(self, batches: int) -> float:
        """Return how long after a round with this many batches the next one may begin. A lone record causes none."""
        if batches <= 1:
            return 0.0
        if not self._is_probing:
            loop = asyncio.get_running_loop()
            if loop.time() > self._probe_due_s + STALE_S:
                self._delay_s = self._pause_s = 0.0
            self._is_probing, self._probe_due_s = True, loop.time() + PROBE_S
            loop.call_at(self._probe_due_s, self._measure_delay)
        return self._pause_s

    def _measure_delay(self) -> None:
        # One stall of the process is no shortage.
        delay_s = min(asyncio.get_running_loop().time() - self._probe_due_s, MAX_PAUSE_S)
        self._delay_s += PROBE_WEIGHT * (delay_s - self._delay_s)
        self._pause_s = min(PAUSE_PER_DELAY * max(self._delay_s - TIMER_SLACK_S, 0.0), MAX_PAUSE_S)
        self._is_probing = False
