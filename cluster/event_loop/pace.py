"""Decides how long the stages on a record's path collect their next round: `PublishRounds`, `PublishLeader` and
`LeaderSession`. A node has one pace for all of them.

A stage normally waits until its previous round is answered. That costs nothing extra, because the disks are busy with
that round anyway. There are two exceptions:

- *Between distant nodes*, the answer takes much longer than a sync, and each stage would add half a round trip. So a
  stage waits for about one sync, and several of its rounds are on their way at a time.
- *A node that is short of CPU* pauses between rounds, because a round costs several times as much as a record.
"""

import math
from collections.abc import Callable

from ottla.cluster.event_loop.loop_delay import LoopDelay

MIN_SYNC_S = 0.005
"""Shorter waits would save a distant client little, and cost many more rounds."""
DISTANT_SYNCS = 1.5
"""Nodes are distant if a round trip takes longer than this many syncs."""
PAUSE_PER_DELAY, MAX_PAUSE_S = 10, 0.02
"""A record waits about this many times for a loop on its way. With longer pauses, a few callers leave the node idle."""
LARGE_ROUND_BYTES = 64 << 10
"""A round of this size would gain little by growing."""


class Pace:
    """Knows how long this node's syncs and round trips take, and how late its event loop is."""

    def __init__(self, sync_s: Callable[[], float] = lambda: 0.0) -> None:
        """`sync_s` returns the duration of the last sync."""
        self.round_trip_s = 0.0
        """To the most distant peer, without delays that pass. `HealthMonitor` measures it."""
        self._sync_s = sync_s
        self._delay = LoopDelay()
        self._pause_s = 0.0

    @property
    def answer_wait_s(self) -> float:
        """How long a round may wait for the answer to the previous one; infinity unless the nodes are distant."""
        if self.round_trip_s <= DISTANT_SYNCS * MIN_SYNC_S:
            return math.inf
        wait_s = max(self._sync_s(), MIN_SYNC_S) + self._pause_s
        return wait_s if self.round_trip_s > DISTANT_SYNCS * wait_s else math.inf

    def pause_after(self, batches: int, size: int) -> float:
        """Return how long after a round the next one may begin. A lone record causes no pause."""
        if batches <= 1 or size >= LARGE_ROUND_BYTES:
            return 0.0
        self._pause_s = min(PAUSE_PER_DELAY * self._delay.measure_s(), MAX_PAUSE_S)
        return self._pause_s
