"""A figure that the console cannot know is None, never 0."""

import asyncio
from types import SimpleNamespace
from typing import Any
from uuid import uuid4

import pytest

from ottla.cluster.console.history.messages import NodeState, NodeVitals, ReplicaState, TopicState
from ottla.cluster.console.views.cluster_state import SurveyedCluster
from ottla.cluster.console.views.topic_views import topic_summary
from ottla.cluster.console.views.visible_groups import VisibleGroups
from ottla.cluster.metrics.positions import PositionState
from ottla.cluster.metrics.reports import GroupState
from ottla.kraft.metadata.image import MetadataImage, PartitionRegistration, TopicImage
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC

EVERYTHING: Any = SimpleNamespace(key=None, sees_group=lambda _: True, sees_topic=lambda _: True)


def surveyed(ends: list[int], committed: dict[int, int], *, lease_ms: int = 1000, loaded: int = 2) -> SurveyedCluster:
    """Node 1 reports the ends of the first partitions of `t`, and a group with one member."""
    partitions = dict.fromkeys((0, 1), PartitionRegistration(replicas=(1,), isr=(1,), leader=1))
    topics = {name: TopicImage(name, uuid4(), partitions) for name in ("t", OFFSETS_TOPIC)}
    replicas = {number: ReplicaState(100, 0, end, end) for number, end in enumerate(ends)}
    node = NodeState(NodeVitals(lease_left_ms=lease_ms), topics={"t": TopicState(replicas)}, group_partitions=loaded)
    positions = [PositionState("t", number, offset) for number, offset in committed.items()]
    group = GroupState("g", "Stable", 1, positions, subscribed=["t"])
    return SurveyedCluster(0, MetadataImage(topics_by_name=topics), {1: node}, {"g": (1, group)})


@pytest.mark.parametrize(
    ("ends", "committed", "lag", "unknown"),
    [
        pytest.param([9, 9], {}, None, 2, id="no commit"),
        pytest.param([0, 0], {}, None, 0, id="no commit and no records"),
        pytest.param([9, 9], {0: 9}, None, 1, id="hangs on the first record of one partition"),
        pytest.param([9, 9], {0: 4}, 5, 1, id="a lower bound"),
        pytest.param([9], {0: 9, 1: 9}, None, 1, id="a leader has not answered"),
        pytest.param([9, 0], {0: 9}, 0, 0, id="an empty partition needs no commit"),
        pytest.param([9, 9], {0: 9, 1: 9}, 0, 0, id="caught up"),
    ],
)
def test_a_lag_is_0_only_if_it_is_known_everywhere(
    ends: list[int], committed: dict[int, int], lag: int | None, unknown: int
) -> None:
    summary = asyncio.run(VisibleGroups().groups_of(surveyed(ends, committed), EVERYTHING))["g"].summary
    assert (summary.lag, summary.unknown_lags, summary.topics) == (lag, unknown, ["t"])


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        pytest.param(surveyed([9, 9], {}), (18, 0, 0, False), id="all have answered"),
        pytest.param(surveyed([9], {}), (None, 0, 0, False), id="a leader is missing"),
        pytest.param(surveyed([9, 9], {}, loaded=1), (18, None, None, False), id="a coordinator is missing"),
        pytest.param(surveyed([9, 9], {}, lease_ms=0), (18, None, None, True), id="there is no controller"),
    ],
)
def test_a_topic_has_no_figures_that_need_a_missing_answer(state: SurveyedCluster, expected: tuple[Any, ...]) -> None:
    summary = asyncio.run(topic_summary(state, state.image.topics_by_name["t"], []))
    assert (summary.records, summary.groups, summary.lag, summary.is_outdated) == expected
