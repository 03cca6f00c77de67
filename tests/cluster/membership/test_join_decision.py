"""A node without a quorum founds one, joins one, or reports whom it waits for."""

from collections.abc import Mapping

import pytest

from ottla.cluster.membership.join_decision import FormCluster, JoinCluster, NodeIntroduction, RetryJoin, next_step


def new(node_id: int, *voters: int, cluster_id: str = "") -> NodeIntroduction:
    return NodeIntroduction(node_id, b"%d" % node_id, cluster_id, is_new=True, voters=voters or (1, 2, 3))


def member(node_id: int, cluster_id: str = "A") -> NodeIntroduction:
    return NodeIntroduction(node_id, b"%d" % node_id, cluster_id, is_new=False, voters=(1, 2, 3))


def heard(*answers: NodeIntroduction) -> Mapping[int, NodeIntroduction]:
    return {each.node_id: each for each in answers}


def test_the_lowest_node_bootstraps_when_all_are_new_and_have_the_same_list() -> None:
    assert next_step(new(1), heard(new(2), new(3, 3, 2, 1))) == FormCluster()
    assert isinstance(next_step(new(2), heard(new(1), new(3))), RetryJoin)
    assert next_step(new(7, 7), heard()) == FormCluster()


def test_no_node_bootstraps_until_all_have_answered() -> None:
    step = next_step(new(1), heard(new(2)))
    assert isinstance(step, RetryJoin)
    assert "is waiting for node 3" in step.reason
    assert "Start node 3" in step.reason


def test_a_node_joins_a_cluster_that_it_discovers() -> None:
    """Also when the other voters are new, or do not answer."""
    assert next_step(new(1), heard(new(2), member(3))) == JoinCluster((3,))
    assert next_step(new(1), heard(member(3, ""))) == JoinCluster((3,)), "it is being founded"


def test_an_answer_of_another_node_at_that_address_counts_for_nothing() -> None:
    assert isinstance(next_step(new(1), {2: new(2), 3: new(2)}), RetryJoin)
    assert isinstance(next_step(new(1), {2: new(2), 3: member(4)}), RetryJoin)


@pytest.mark.parametrize(
    ("own", "answers", "told"),
    [
        (new(1), (new(2, 1, 2), new(3)), "node 2 has 1, 2"),
        (new(4), (new(1), new(2), new(3)), "nodes 1, 2 and 3 will create"),
        (new(1), (member(2, "A"), member(3, "B")), "node 2 to A, node 3 to B"),
        (new(1), (new(2), new(3, cluster_id="A")), "node 3 belongs to cluster A"),
        (new(1, cluster_id="A"), (member(2, ""), new(3)), "belongs to cluster A, and no node of it"),
        (new(1, cluster_id="A"), (new(2), new(3)), "belongs to cluster A, and no node of it"),
        (new(1, cluster_id="A"), (member(2, "B"), new(3)), "those that answer belong to B"),
    ],
)
def test_a_waiting_node_reports_why(own: NodeIntroduction, answers: tuple[NodeIntroduction, ...], told: str) -> None:
    step = next_step(own, heard(*answers))
    assert isinstance(step, RetryJoin)
    assert told in step.reason


def test_a_folder_of_a_cluster_joins_that_one_only() -> None:
    own = new(1, cluster_id="A")
    assert next_step(own, heard(member(2, "B"), member(3, "A"))) == JoinCluster((3,))
