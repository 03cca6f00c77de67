"""Collects the samples of all nodes for charts. All tabs share a result until its next point is due."""

from collections.abc import Sequence
from functools import partial
from itertools import pairwise, takewhile
from typing import Annotated, NamedTuple

from msgspec import Meta

from ottla.cluster.console.history.messages import KEYS_MAX, POINTS_MAX, GetSamples, SampleGrid
from ottla.cluster.console.history.sampler import NODE, TopicColumn
from ottla.cluster.console.history.series import HOUR_S, SeriesKey
from ottla.cluster.console.views.cluster_state import SurveyedCluster
from ottla.cluster.console.views.group_responses import GroupHistory, GroupSummary
from ottla.cluster.console.views.sample_joins import (
    LagJoin,
    LagPoint,
    NodePoint,
    NodeSamples,
    choose_grid,
    grid_times_ms,
    node_point,
    topic_point,
)
from ottla.cluster.console.views.shared_results import SharedResults
from ottla.cluster.console.views.state_survey import StateSurvey
from ottla.cluster.console.views.topic_responses import TopicHistory
from ottla.cluster.event_loop.slices import in_slices
from ottla.kraft.metadata.image import TopicImage

RangeSeconds = Annotated[int, Meta(ge=0, le=HOUR_S, description="How far to look back; 0 for all that is known.")]

VALUES_MAX = 30_000
"""A history of many partitions has fewer points, so that a node sends about this many values."""
POINTS_MIN = 6
NOW_S = 5
"""The present totals cover this time."""


class NodeTotals(NamedTuple):
    """The totals of all nodes at each time."""

    times_ms: list[int]
    points: list[NodePoint]
    missing_nodes: list[int]


class ClusterHistories:
    """Provides the histories of the cluster, of topics and of groups."""

    def __init__(self, survey: StateSurvey) -> None:
        self._survey = survey
        self._now: SharedResults[NodePoint] = SharedResults()
        self._totals: SharedResults[NodeTotals] = SharedResults()
        self._final_points: dict[int, dict[int, NodePoint]] = {}
        """By step and time: the totals to which all nodes have contributed. They need not be computed again."""
        self._topics: SharedResults[TopicHistory] = SharedResults()
        self._lags: SharedResults[GroupHistory] = SharedResults()

    async def present_totals(self, state: SurveyedCluster) -> NodePoint:
        """Return the totals of the last few seconds."""
        grid = SampleGrid(choose_grid(state.at_ms, 0, 1).last_s, 1, NOW_S + 1)
        return await self._now.get_result(None, grid, partial(self._present_totals, grid))

    async def node_totals(self, state: SurveyedCluster, range_s: int) -> NodeTotals:
        """Return the totals of all nodes."""
        grid = choose_grid(state.at_ms, _range_s(state, range_s), 1)
        return await self._totals.get_result(range_s, (grid.last_s, grid.step_s), partial(self._node_totals, grid))

    async def topic_history(self, state: SurveyedCluster, topic: TopicImage, range_s: int) -> TopicHistory:
        """Return the rates and the size of a topic."""
        grid = _grid_for(state, range_s, len(topic.partitions))
        compute = partial(self._topic_history, topic.name, grid)
        return await self._topics.get_result((topic.name, range_s), grid.last_s, compute)

    async def lag_history(self, state: SurveyedCluster, groups: Sequence[GroupSummary], range_s: int) -> GroupHistory:
        """Return the total lag of groups in their `topics`. If these are too many, the first ones are used."""
        keys: list[SeriesKey] = []
        values = 0
        for group, name in ((summary.group, name) for summary in groups for name in summary.topics):
            topic = state.image.topic(name)
            if len(keys) == KEYS_MAX // 2 or values * POINTS_MIN > VALUES_MAX:
                break
            if topic is not None:
                keys.append(SeriesKey("offsets", name, group))
                values += 2 * len(topic.partitions) + TopicColumn.HIGH_WATERMARKS
        grid = _grid_for(state, range_s, values)
        compute = partial(self._lag_history, keys, grid)
        return await self._lags.get_result((tuple(keys), range_s), grid.last_s, compute)

    async def _samples(self, keys: list[SeriesKey], grid: SampleGrid) -> tuple[dict[SeriesKey, NodeSamples], list[int]]:
        replies, missing = await self._survey.ask_nodes(GetSamples(keys, grid))
        return {key: [reply.samples[index] for reply in replies.values()] for index, key in enumerate(keys)}, missing

    async def _present_totals(self, grid: SampleGrid) -> NodePoint:
        samples, _ = await self._samples([NODE], grid)
        points = (node_point(samples[NODE], NOW_S, since) for since in range(NOW_S))
        return next((point for point in points if point.connections is not None), NodePoint())

    async def _node_totals(self, grid: SampleGrid) -> NodeTotals:
        times_s, final = grid.times_s[1:], self._final_points.get(grid.step_s, {})
        points = [final[at_s] for at_s in takewhile(final.__contains__, times_s)]
        rest = SampleGrid(grid.last_s, grid.step_s, grid.points - len(points))
        samples, missing = await self._samples([NODE], rest)
        points += [node_point(samples[NODE], index, index - 1) async for index in in_slices(range(1, rest.points))]
        if not missing:
            # Tabs with different ranges may share a step.
            recent = {
                at_s: point for at_s, point in final.items() if 0 <= grid.last_s - at_s < POINTS_MAX * grid.step_s
            }
            self._final_points[grid.step_s] = recent | dict(zip(times_s, points, strict=True))
        return NodeTotals(grid_times_ms(grid), points, missing)

    async def _topic_history(self, topic: str, grid: SampleGrid) -> TopicHistory:
        key = SeriesKey("topic", topic)
        samples, missing = await self._samples([key], grid)
        points = [topic_point(samples[key], index, grid.step_s) async for index in in_slices(range(1, grid.points))]
        records_in, records_out, bytes_in, bytes_out, size = map(list, zip(*points, strict=True))
        return TopicHistory(grid_times_ms(grid), records_in, records_out, bytes_in, bytes_out, size, missing)

    async def _lag_history(self, keys: list[SeriesKey], grid: SampleGrid) -> GroupHistory:
        topics = {key.name: SeriesKey("topic", key.name) for key in keys}
        samples, missing = await self._samples([*keys, *topics.values()], grid)
        joins = [LagJoin(samples[topics[key.name]], samples[key]) for key in keys]
        totals: list[LagPoint | None] = []
        async for index in in_slices(range(grid.points)):
            points = [point async for join in in_slices(joins) if (point := join.next_point(index))]
            totals.append(LagPoint(*map(sum, zip(*points, strict=True))) if points else None)
        pairs = list(pairwise(totals))
        return GroupHistory(
            grid_times_ms(grid),
            [now.lag if now else None for _, now in pairs],
            [round(now.consumed / grid.step_s, 1) if then and now else None for then, now in pairs],
            [round(now.produced / grid.step_s, 1) if then and now else None for then, now in pairs],
            missing,
        )


def _range_s(state: SurveyedCluster, range_s: int) -> int:
    started_ms = min((node.status.started_ms for node in state.nodes.values()), default=state.at_ms)
    return range_s or (state.at_ms - started_ms) // 1000


def _grid_for(state: SurveyedCluster, range_s: int, values: int) -> SampleGrid:
    points_max = min(max(VALUES_MAX // max(values, 1), POINTS_MIN), POINTS_MAX - 1)
    return choose_grid(state.at_ms, _range_s(state, range_s), state.step_s, points_max)
