"""The overview's history asks only for new samples."""

import asyncio
from typing import cast

from ottla.cluster.console.history.messages import GetSamples, StateReply
from ottla.cluster.console.views.cluster_state import SurveyedCluster
from ottla.cluster.console.views.histories import ClusterHistories
from ottla.cluster.console.views.state_survey import StateSurvey
from ottla.kraft.metadata.image import MetadataImage


class _TwoNodes:
    """Each node receives 10 records a second."""

    def __init__(self) -> None:
        self.silent: list[int] = []
        self.asked_points: list[int] = []

    async def ask_nodes(self, query: GetSamples) -> tuple[dict[int, StateReply], list[int]]:
        self.asked_points.append(query.grid.points)
        reply = StateReply(samples=[[[10.0 * at_s, 0, 0, 0, at_s, 0, 1, 0] for at_s in query.grid.times_s]])
        return {node_id: reply for node_id in (1, 2) if node_id not in self.silent}, self.silent


def test_points_are_kept_once_all_nodes_have_contributed() -> None:
    nodes = _TwoNodes()
    histories = ClusterHistories(cast("StateSurvey", nodes))

    async def rates_at(now_s: int) -> list[float | None]:
        totals = await histories.node_totals(SurveyedCluster(now_s * 1000, cast("MetadataImage", None), {}), 60)
        assert len(totals.times_ms) == len(totals.points)
        return [each.records_in_per_s for each in totals.points]

    async def scenario() -> None:
        assert await rates_at(1000) == await rates_at(1001) == [20] * 60
        nodes.silent = [2]
        assert await rates_at(1003) == [20] * 58 + [10] * 2
        nodes.silent = []
        assert await rates_at(1004) == [20] * 60

    asyncio.run(scenario())
    assert nodes.asked_points == [61, 2, 3, 4]
