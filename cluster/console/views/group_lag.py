"""Computes the lag of a group, its trend, and whether the group is stuck. Pure."""

from collections.abc import Container, Mapping, Sequence
from typing import NamedTuple

from ottla.cluster.console.views.cluster_state import SurveyedCluster
from ottla.cluster.console.views.group_responses import GroupPartitionLag, GroupPauseView, GroupSummary, LagTrend
from ottla.cluster.metrics.cluster_facts import total_lag
from ottla.cluster.metrics.dead_letter_counts import WaitingCount
from ottla.cluster.metrics.positions import PositionState, group_figures, is_stuck, measure, waiting_record
from ottla.kraft.metadata.group_config import limits_of
from ottla.kraft.metadata.group_controls import pause_of

STEADY_S = 7
"""Consumers commit every five seconds by default, so a lag varies by the records of this time without any trend."""
STEADY_RECORDS = 10


class PositionLag(NamedTuple):
    """A group's lag in one partition."""

    lag: GroupPartitionLag
    produced: int | None = None
    """The records written since the time that trends compare with."""
    consumed: int | None = None
    """The records committed since that time."""


class LagProgress(NamedTuple):
    """The trend of a lag. The fields are those of `GroupSummary`."""

    trend: LagTrend = "unknown"
    lag_change_per_s: float | None = None
    consumed_per_s: float | None = None
    caught_up_in_s: float | None = None


def position_lag(state: SurveyedCluster, position: PositionState, expected: Container[str]) -> PositionLag:
    """Return the lag in one partition. expected: the group's `expected_topics`."""
    position_key = position.topic, position.partition, position.offset
    leader = state.leader_replica(position.topic, position.partition)
    bounds = None if leader is None else (leader.log_start, leader.high_watermark)
    lag, lag_s, queue = backlog = measure(position, bounds, state.next_records, state.at_ms)
    if leader is None or lag is None:
        return PositionLag(
            GroupPartitionLag(*position_key, position.committed_ms, None, None, None, False, queue=queue)
        )
    lag_s = None if lag_s is None else round(lag_s, 1)
    waiting = waiting_record(position, backlog, state.next_records, leader.high_watermark_before)
    waits = waiting is not None and (waiting.is_open or position.is_pending)
    stuck = is_stuck(position, backlog, waiting, expected)
    partition_lag = GroupPartitionLag(
        *position_key, position.committed_ms, leader.high_watermark, lag, lag_s, stuck, waits, queue
    )
    if min(position.offset_before, leader.high_watermark_before) < 0:
        return PositionLag(partition_lag)
    produced = leader.high_watermark - leader.high_watermark_before
    return PositionLag(partition_lag, produced, position.progress - position.offset_before)


def lag_progress(lag: int, produced: int, consumed: int, passed_s: float) -> LagProgress:
    """Return the trend of a lag, from the records that were produced and consumed in the last `passed_s`."""
    change, consumed_per_s = produced - consumed, max(consumed, 0) / passed_s
    rates = round(change / passed_s, 2), round(consumed_per_s, 2)
    if abs(change) <= max(STEADY_RECORDS, min(produced / passed_s, consumed_per_s) * STEADY_S) or not lag:
        return LagProgress("steady", *rates)
    if change > 0:
        return LagProgress("rising", *rates)
    return LagProgress("falling", *rates, round(lag * passed_s / -change, 1))


def group_summary(
    state: SurveyedCluster,
    name: str,
    positions: Sequence[PositionLag],
    dead_letters: WaitingCount,
    uncommitted: Mapping[str, int],
) -> GroupSummary:
    """Return the figures of a group in some of its partitions.

    Args:
        uncommitted: As in `GroupLagDetail`.
    """
    coordinator, group = state.groups[name]
    lags = [position.lag for position in positions]
    unknown = sum(partition.lag is None for partition in lags) + sum(uncommitted.values())
    lag, progress = total_lag([*(partition.lag for partition in lags), *[None] * bool(unknown)]), LagProgress()
    passed_s = state.at_ms / 1000 - state.nodes[coordinator].before_s
    if lag is not None and passed_s > 0 and any(position.produced is not None for position in positions):
        produced, consumed = (
            sum(position.produced or 0 for position in positions),
            sum(position.consumed or 0 for position in positions),
        )
        progress = lag_progress(lag, produced, consumed, passed_s)
    lag_s = max((partition.lag_s for partition in lags if partition.lag_s is not None), default=None)
    queue = group_figures([partition.queue for partition in lags], has_uncommitted=any(uncommitted.values()))
    pause, limits = pause_of(state.image, name, state.at_ms), limits_of(state.image, name)
    return GroupSummary(
        name,
        group.state,
        coordinator,
        group.members,
        sorted({*(partition.topic for partition in lags), *uncommitted}),
        lag,
        None if lag is None or (lag and not lag_s) else lag_s,
        *progress,
        stuck=any(partition.stuck for partition in lags),
        retries=group.retries if queue is None else queue.retries,
        is_outage=group.is_outage,
        dead_letters=dead_letters.total,
        may_have_more_dead_letters=dead_letters.is_lower_bound,
        unknown_lags=unknown,
        waits_for_transaction=any(partition.waits_for_transaction for partition in lags),
        is_share=group.is_share,
        queue=queue,
        pause=None if pause is None else GroupPauseView(*pause),
        max_deliveries_per_second=limits.per_second,
        max_in_progress=limits.in_progress,
    )
