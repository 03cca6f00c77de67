"""The trend of a group's lag, and the problems and the health that the overview names."""

import re
import shlex
from collections.abc import Iterable
from contextlib import nullcontext
from uuid import uuid4

import pytest
from msgspec.structs import replace

from ottla.client.maintenance.move_off import moves_off
from ottla.client.maintenance.replica_placement import PlacedPartition, TooFewBrokersError
from ottla.cluster.console.history.messages import NodeState, NodeVitals, ReplicaState, TopicState
from ottla.cluster.console.views.cluster_state import SurveyedCluster
from ottla.cluster.console.views.group_lag import group_summary, lag_progress, position_lag
from ottla.cluster.console.views.group_responses import GroupSummary
from ottla.cluster.console.views.problems import (
    DAY_MS,
    MetadataFacts,
    PartitionFaults,
    Problem,
    group_problems,
    health_of,
    metadata_problems,
    most_serious_first,
    node_problems,
    replaceable_nodes,
)
from ottla.cluster.metrics.dead_letter_counts import WaitingCount
from ottla.cluster.metrics.positions import CommittedPosition, PositionState
from ottla.cluster.metrics.reports import GroupState
from ottla.cluster.replication.next_record import NextRecord
from ottla.common.hosts import Hosts
from ottla.kraft.metadata.degradation import Degradation, Reason
from ottla.kraft.metadata.image import MetadataImage, PartitionRegistration, TopicImage

NOW_MS = 100_000


def summary(
    ends: tuple[int, int],
    offsets: tuple[int, int],
    leader: int = 1,
    *,
    record: NextRecord | None = None,
    is_pending: bool = False,
) -> GroupSummary:
    """`ends` and `offsets` each hold the value of 30 seconds ago and the current value."""
    topic = TopicImage("t", uuid4(), {0: PartitionRegistration(replicas=(1, 2), isr=(1, 2), leader=leader)})
    position = PositionState("t", 0, offsets[1], is_pending=is_pending).with_earlier_offset(offsets[0], NOW_MS)
    node = NodeState(NodeVitals(), 5, 70, {"t": TopicState({0: ReplicaState(0, 0, ends[1], ends[1], ends[0])})})
    groups = {"g": (1, GroupState("g", "Stable", 1, [position]))}
    records = {CommittedPosition("t", 0, offsets[1]): record or NextRecord(offsets[1], NOW_MS - 45_000)}
    state = SurveyedCluster(NOW_MS, MetadataImage(topics_by_name={"t": topic}), {1: node}, groups, records)
    return group_summary(state, "g", [position_lag(state, position, ["t"])], WaitingCount(0), {})


@pytest.mark.parametrize(
    ("ends", "offsets", "stuck"),
    [
        pytest.param((50, 50), (10, 10), True, id="has not moved"),
        pytest.param((50, 90), (10, 11), False, id="moves slowly"),
        pytest.param((10, 90), (10, 10), False, id="the records are new"),
        pytest.param((50, 50), (-1, 10), False, id="the group is new"),
        pytest.param((-1, 50), (-1, -1), False, id="nothing is known"),
    ],
)
def test_a_group_is_stuck_if_it_had_lag_and_has_not_moved(
    ends: tuple[int, int], offsets: tuple[int, int], stuck: bool
) -> None:
    assert summary(ends, offsets).stuck is stuck


def test_a_falling_lag_has_a_time_until_the_group_has_caught_up() -> None:
    found = summary((10_000, 10_300), (1000, 4300))
    assert (found.lag, found.lag_s, found.trend) == (6000, 45, "falling")
    assert (found.lag_change_per_s, found.consumed_per_s, found.caught_up_in_s) == (-100, 110, 60)


def test_a_leader_that_does_not_answer_gives_no_trend() -> None:
    found = summary((50, 50), (10, 10), leader=2)
    assert (found.lag, found.trend, found.lag_s, found.stuck) == (None, "unknown", None, False)


@pytest.mark.parametrize(("consumed", "trend"), [(2500, "steady"), (3500, "steady"), (1500, "rising"), (0, "rising")])
def test_the_interval_between_commits_is_not_a_trend(consumed: int, trend: str) -> None:
    assert lag_progress(5000, 3000, consumed, 30).trend == trend


def texts(problems: Iterable[Problem]) -> list[tuple[str, str]]:
    return [(each.level, each.text) for each in problems]


def test_the_health_names_the_most_serious_problem() -> None:
    facts = MetadataFacts(3, [2], partitions=PartitionFaults({"orders": 1}, {}, {"a": 2, "b": 3}))
    problems = most_serious_first(list(metadata_problems(facts)))
    assert [each.page for each in problems] == ["/topics/orders", "/brokers", "/topics"]
    assert problems[2].text == "5 partitions of 2 topics are under-replicated."
    health = health_of(3, problems)
    assert health.level == "critical"
    assert health.sentence == "1 partition of orders has no leader, and node 2 is unavailable."


def test_without_a_controller_all_dead_nodes_are_named_with_their_start_commands():
    facts = MetadataFacts(3, [1, 2], no_lease=True, partitions=PartitionFaults({"orders": 1}))
    problems = most_serious_first(list(metadata_problems(facts)))
    assert health_of(3, problems).sentence.endswith(", and nodes 1 and 2 are unavailable.")
    assert problems[1].advice.startswith("Start them with `ottla local start 1` and `ottla local start 2`")
    assert "empty data directory" not in problems[1].advice


def test_a_group_without_members_does_not_change_the_health() -> None:
    stuck = summary((50, 50), (10, 10))
    assert texts(group_problems(stuck)) == [("warning", "Group g is stuck 40 records behind.")]
    stopped = list(group_problems(replace(stuck, members=0, stuck=False)))
    assert (len(stopped), health_of(3, stopped).level) == (1, "ok")


@pytest.mark.parametrize(("name", "word"), [("a; ls ~ $(id)/?", "a; ls ~ $(id)/?"), ("a `ottla x`", "NAME")])
def test_the_name_of_a_group_cannot_extend_a_recommended_command(name, word) -> None:
    (problem,) = group_problems(replace(summary((50, 50), (10, 10)), group=name))
    (command,) = re.findall("`([^`]+)`", problem.advice)
    assert shlex.split(command) == ["ottla", "groups", "describe", word]
    assert re.fullmatch(r"/groups/[\w%~-]+", problem.page)


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        (NodeVitals(), []),
        (NodeVitals(disk_free_bytes=11, disk_total_bytes=100, certificate_expiry_ms=NOW_MS + 31 * DAY_MS), []),
        (NodeVitals(disk_free_bytes=9, disk_total_bytes=100), [("warning", "Node 1 has 9% of its disk space left.")]),
        (NodeVitals(certificate_expiry_ms=NOW_MS + DAY_MS), [("warning", "A certificate of node 1 expires in 1 day.")]),
        (NodeVitals(certificate_expiry_ms=NOW_MS - 1), [("critical", "A certificate of node 1 has expired.")]),
        (NodeVitals(open_files=900, open_files_max=-1), []),
        (NodeVitals(lost_logs=2), [("critical", "Node 1 has lost 2 logs.")]),
        (NodeVitals(damaged_replicas=1), [("critical", "Node 1 has 1 damaged replica.")]),
    ],
)
def test_problems_of_a_node(status: NodeVitals, expected: list[tuple[str, str]]) -> None:
    assert texts(node_problems(1, status, NOW_MS)) == expected


def test_a_disk_that_the_logs_fill_is_reported_early_with_the_largest_topics_without_a_retention() -> None:
    status = NodeVitals(disk_free_bytes=24 << 20, disk_total_bytes=100 << 20, logs_bytes=75 << 20)
    sizes = {"a": 1 << 20, "clicks": 50 << 20, "orders": 20 << 20, "b": 2 << 20}
    (problem,) = node_problems(1, status, NOW_MS, without_retention=sizes)
    assert problem.text == "Node 1 has 24% of its disk space left."
    assert "clicks (50.0 MiB), orders (20.0 MiB) and b (2.0 MiB) only grow" in problem.advice
    assert "`ottla topics alter clicks --config retention.ms=604800000`" in problem.advice


def test_a_group_before_a_last_marker_has_no_lag_and_is_not_stuck_when_a_record_arrives() -> None:
    idle, woken = (summary((11, end), (10, 10), record=NextRecord(11)) for end in (11, 12))
    assert (idle.lag, idle.lag_s, idle.stuck, woken.lag, woken.stuck) == (0, 0, False, 2, False)


@pytest.mark.parametrize("is_pending", [False, True], ids=["next record", "next offset"])
def test_a_group_that_waits_for_a_transaction_is_not_stuck(is_pending: bool) -> None:
    group = summary((50, 50), (10, 10), record=NextRecord(11, 0, not is_pending), is_pending=is_pending)
    assert (group.stuck, group.waits_for_transaction) == (False, True)
    assert [problem.text for problem in group_problems(group)] == ["Group g is waiting for an open transaction."]


def test_a_degraded_node_is_named_with_the_reason() -> None:
    (problem,) = metadata_problems(MetadataFacts(3, degradations=[Degradation(2, Reason.BROKEN_LINK, 3)]))
    assert (problem.level, problem.text) == ("warning", "Node 2 is degraded: its link to node 3 is broken.")


@pytest.mark.parametrize(
    ("hosts", "fenced", "is_possible"),
    [
        ("abc", [2], False),
        ("abc", [], False),
        ("abcd", [2], True),
        ("abcd", [], True),
        ("abcd", [2, 4], False),
        ("abca", [2], False),
        ("abcb", [2], True),
    ],
)
def test_a_move_is_recommended_only_if_it_is_possible(hosts: str, fenced: list[int], is_possible: bool) -> None:
    names = dict(enumerate(hosts, 1))
    replaceable = replaceable_nodes(names, fenced, Hosts(names), 3)
    down = metadata_problems(MetadataFacts(len(names), [2], replaceable=replaceable))
    for (problem,) in (down, node_problems(2, NodeVitals(lost_logs=1), NOW_MS, replaceable)):
        assert ("`ottla topics reassign --move-off 2`" in problem.advice) == is_possible
    partitions = [PlacedPartition("orders", 0, [1, 2, 3])]
    racks = {node_id: "" for node_id in names if node_id not in fenced}
    with nullcontext() if is_possible else pytest.raises(TooFewBrokersError):
        moves_off([2], partitions, racks, names, partitions, Hosts(names))
