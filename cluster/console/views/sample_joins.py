"""Joins the samples of all nodes into the columns of charts. Pure.

The functions take the samples of one series: for each node, one sample for each time of a grid. A sample is empty if
the node has none for that time. Results begin at the grid's second time, because a rate needs the sample before it.
"""

from collections.abc import Sequence
from itertools import zip_longest
from typing import NamedTuple

from ottla.cluster.console.history.messages import POINTS_MAX, SampleGrid
from ottla.cluster.console.history.sampler import (
    COARSE_STEP_S,
    FIRST_BUCKET,
    RECENT_S,
    TRAFFIC,
    NodeColumn,
    TopicColumn,
)
from ottla.cluster.console.history.series import HOUR_S, STEPS_S, UNKNOWN
from ottla.common.histogram import Durations

NodeSamples = Sequence[Sequence[list[float]]]

SETTLED_MS = 1300
"""After this time, all nodes have taken a sample."""
SHORTEST_RANGE_S = 60


def choose_grid(now_ms: int, range_s: int, step_min_s: int, points_max: int = POINTS_MAX - 1) -> SampleGrid:
    """Return the finest grid for the last `range_s` that has at most `points_max` points after its first."""
    range_s = min(max(range_s, SHORTEST_RANGE_S), HOUR_S)
    steps_s = (1, 2, *STEPS_S) if range_s < RECENT_S - COARSE_STEP_S else STEPS_S
    step_s = next((step for step in steps_s if step >= step_min_s and range_s / step <= points_max), steps_s[-1])
    return SampleGrid((now_ms - SETTLED_MS) // 1000 // step_s * step_s, step_s, max(range_s // step_s, 1) + 1)


def grid_times_ms(grid: SampleGrid) -> list[int]:
    """Return the times of the results."""
    return [at_s * 1000 for at_s in grid.times_s[1:]]


class NodePoint(NamedTuple):
    """The totals of all nodes at one time. Latencies are None without acknowledgements."""

    records_in_per_s: float | None = None
    records_out_per_s: float | None = None
    bytes_in_per_s: float | None = None
    bytes_out_per_s: float | None = None
    ack_p50_ms: float | None = None
    ack_p99_ms: float | None = None
    connections: float | None = None
    disk_used: float | None = None


def node_point(nodes: NodeSamples, index: int, since: int) -> NodePoint:
    """Return the totals between two times. Quantiles come from the sum of all histograms. disk_used: the largest."""
    time_s = NodeColumn.TIME_S
    pairs = [
        (node[since], node[index])
        for node in nodes
        if node[since] and node[index] and node[index][time_s] > node[since][time_s]
    ]
    if not pairs:
        return NodePoint()
    records_in, records_out, bytes_in, bytes_out = (
        round(sum((later[column] - earlier[column]) / (later[time_s] - earlier[time_s]) for earlier, later in pairs), 1)
        for column in range(len(TRAFFIC))
    )
    acks = Durations()
    for earlier, later in pairs:
        for bucket, column in enumerate(range(NodeColumn.ACKS, len(later)), FIRST_BUCKET):
            acks.buckets[bucket] += int(later[column] - earlier[column])
    p50_ms, p99_ms = (round(acks.quantile_s(quantile) * 1000, 2) or None for quantile in (0.5, 0.99))
    disk_used = max(later[NodeColumn.DISK_USED] for _, later in pairs)
    return NodePoint(
        records_in_per_s=records_in,
        records_out_per_s=records_out,
        bytes_in_per_s=bytes_in,
        bytes_out_per_s=bytes_out,
        ack_p50_ms=p50_ms,
        ack_p99_ms=p99_ms,
        connections=sum(later[NodeColumn.CONNECTIONS] for _, later in pairs),
        disk_used=None if disk_used == UNKNOWN else round(disk_used, 4),
    )


def topic_point(nodes: NodeSamples, index: int, step_s: int) -> list[float | None]:
    """Return a topic's rates in the order of TRAFFIC, and its size."""
    pairs = [(node[index - 1], node[index]) for node in nodes if node[index - 1] and node[index]]
    if not pairs:
        return [None] * (len(TRAFFIC) + 1)
    amounts = (
        sum(max(later[column] - earlier[column], 0) for earlier, later in pairs) for column in range(len(TRAFFIC))
    )
    return [*(round(amount / step_s, 1) for amount in amounts), sum(later[TopicColumn.SIZE] for _, later in pairs)]


def newest_offsets(nodes: NodeSamples, index: int, first_column: int = 0) -> list[float]:
    """Return the largest offset that any node has sampled for each partition."""
    samples = [node[index][first_column:] for node in nodes if node[index]]
    return samples[0] if len(samples) == 1 else list(map(max, zip_longest(*samples, fillvalue=UNKNOWN)))


class LagPoint(NamedTuple):
    """A group's lag in one topic at one time, and the records since the time before."""

    lag: float
    consumed: float
    produced: float


class LagJoin:
    """Joins a group's offsets in one topic with the topic's high watermarks, one time after the other."""

    def __init__(self, topic: NodeSamples, offsets: NodeSamples) -> None:
        self._topic = topic
        self._offsets = offsets
        self._before: dict[int, tuple[float, float]] = {}

    def next_point(self, index: int) -> LagPoint | None:
        """Return the point at the next time, from the partitions for which both offsets are known."""
        ends, offsets = (
            newest_offsets(self._topic, index, TopicColumn.HIGH_WATERMARKS),
            newest_offsets(self._offsets, index),
        )
        known = {number: pair for number, pair in enumerate(zip(ends, offsets, strict=False)) if UNKNOWN not in pair}
        lag = consumed = produced = 0.0
        for number, (end, offset) in known.items():
            end_before, offset_before = self._before.get(number, (end, offset))
            lag += max(end - offset, 0)
            consumed += max(offset - offset_before, 0)
            produced += max(end - end_before, 0)
        self._before = known
        return LagPoint(lag, consumed, produced) if known else None
