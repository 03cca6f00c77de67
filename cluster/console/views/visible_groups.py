"""Provides the lag of the groups that a caller may describe, for all views that show it."""

from collections.abc import Container
from functools import partial

from ottla.cluster.console.views.caller_rights import CallerRights
from ottla.cluster.console.views.cluster_state import SurveyedCluster
from ottla.cluster.console.views.group_lag import group_summary, position_lag
from ottla.cluster.console.views.group_responses import GroupLagDetail
from ottla.cluster.console.views.shared_results import SharedResults
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.metrics.dead_letter_counts import WaitingCount, dead_letters_of
from ottla.cluster.metrics.positions import expected_topics
from ottla.kraft.metadata.group_controls import pause_of
from ottla.retries import topic_names


class VisibleGroups:
    """Computes the lags once for each state and for callers with the same rights."""

    def __init__(self) -> None:
        self._results: SharedResults[dict[str, GroupLagDetail]] = SharedResults()

    async def groups_of(self, state: SurveyedCluster, rights: CallerRights) -> dict[str, GroupLagDetail]:
        """Return the groups by name, each with only the topics that the caller may describe."""
        return await self._results.get_result(rights.key, state.at_ms, partial(_groups, state, rights))


async def _groups(state: SurveyedCluster, rights: CallerRights) -> dict[str, GroupLagDetail]:
    groups, missing = {}, state.missing_nodes
    async for name, (_, group) in in_slices(state.groups.items()):
        if not rights.sees_group(name):
            continue
        topics = set(filter(rights.sees_topic, {position.topic for position in group.positions}))
        is_paused = pause_of(state.image, name, state.at_ms) is not None
        expected = expected_topics(group.members, group.subscribed, group.positions, is_paused=is_paused)
        lags = [
            position_lag(state, position, expected)
            async for position in in_slices(group.positions)
            if position.topic in topics
        ]
        lags.sort(key=lambda position: (position.lag.topic, position.lag.partition))
        committed = {(position.topic, position.partition) for position in group.positions}
        uncommitted = {
            topic: await _count_uncommitted(state, topic, committed)
            async for topic in in_slices(group.subscribed)
            if rights.sees_topic(topic)
        }
        summary = group_summary(state, name, lags, _dead_letters(state, rights, name), uncommitted)
        groups[name] = GroupLagDetail(summary, [position.lag for position in lags], missing, uncommitted)
    return groups


async def _count_uncommitted(state: SurveyedCluster, name: str, committed: Container[tuple[str, int]]) -> int:
    """Count a topic's partitions without a committed offset. An empty one has no lag, so it does not count."""
    topic, count = state.image.topic(name), 0
    async for number in in_slices(() if topic is None else topic.partitions):
        if (name, number) not in committed:
            leader = state.leader_replica(name, number)
            count += leader is None or leader.high_watermark > leader.log_start
    return count


def _dead_letters(state: SurveyedCluster, rights: CallerRights, group: str) -> WaitingCount:
    def reported(node_id: int, topic: str) -> WaitingCount:
        leader = state.topic_on(node_id, topic)
        return (
            WaitingCount() if leader is None else WaitingCount(leader.dead_letters, leader.may_have_more_dead_letters)
        )

    is_visible = rights.sees_topic(topic_names.dead_letters(group))
    return dead_letters_of(group, state.image, reported) if is_visible else WaitingCount()
