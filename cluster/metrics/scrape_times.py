"""Selects which of the nodes that a Prometheus server scrapes reports the cluster's metrics."""

import math
from collections import deque
from collections.abc import Iterable


class ScrapeTimes:
    """Remembers when this node was scraped for metrics that only one node should report.

    A server scrapes all its nodes once per interval. The node with the lowest id answers; the others return nothing
    while that one is scraped, too. No node needs to know the interval or the list of targets.
    """

    def __init__(self) -> None:
        self._times: deque[float] = deque(maxlen=2)

    def add(self, now_s: float) -> float:
        """Record a scrape.

        Returns how long ago another node may have been scraped and still count: two intervals, because servers are
        not punctual.
        """
        window_s = now_s - self._times[0] if self._times else math.inf
        self._times.append(now_s)
        return window_s

    def ago_s(self, now_s: float) -> float:
        """Return the seconds since the last scrape, or infinity if there was none."""
        return now_s - self._times[-1] if self._times else math.inf


def is_first(window_s: float, lower: Iterable[float | None]) -> bool:
    """Return whether this node reports the cluster's metrics.

    Args:
        lower: For each node with a lower id, the seconds since its last scrape, None if it does not answer. On its
            first scrape, a node cannot rule out that a live node with a lower id is about to be scraped, so it reports
            them from the second scrape on.
    """
    return not any(ago_s is not None and ago_s <= window_s for ago_s in lower)
