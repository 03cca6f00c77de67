"""A host restarts its nodes with growing pauses, and fails with one error."""

import pytest

from ottla.cluster.host.supervision import PAUSES_S, STABLE_S, NodeFailure, Supervision

KILLED, PORT_IN_USE = NodeFailure("killed"), NodeFailure("port in use", needs_operator=True)


@pytest.fixture
def host() -> Supervision:
    supervision = Supervision(stop_timeout_s=100)
    for node_ids in ([1], [1, 102]):
        supervision.add_nodes(node_ids)
        assert supervision.take_due(0) == node_ids[-1:]
    return supervision


def test_a_node_that_keeps_dying_stops_the_host(host: Supervision) -> None:
    now_s = 0.0
    for pause_s in PAUSES_S:
        assert host.node_ended(102, KILLED, now_s) == pause_s
        assert (host.take_due(now_s), host.deadline_s) == ([], now_s + pause_s)
        now_s += pause_s
        assert host.take_due(now_s) == [102]
    assert host.node_ended(102, KILLED, now_s) is None
    assert host.is_stopping
    assert host.error.startswith("node 102 has ended 5 times in a row")


def test_rare_failures_never_stop_the_host(host: Supervision) -> None:
    for number, failure in enumerate([KILLED, PORT_IN_USE, None] * 3):
        assert host.node_ended(102, failure, number * 2 * STABLE_S) == PAUSES_S[0]


def test_only_the_first_node_that_cannot_start_is_reported(host: Supervision) -> None:
    assert [host.node_ended(node_id, PORT_IN_USE, 0) for node_id in (102, 1)] == [None, None]
    assert host.error == "node 102 cannot start: port in use"


@pytest.mark.parametrize(("failure", "error"), [(None, ""), (KILLED, "node 1 did not stop cleanly: killed")])
def test_no_node_starts_during_a_stop(host: Supervision, failure: NodeFailure | None, error: str) -> None:
    host.node_ended(102, KILLED, 0)
    host.stop(0)
    host.stop(5)
    host.add_nodes([103])
    assert host.node_ended(1, failure, 6) is None
    assert (host.take_due(50), host.deadline_s, host.error) == ([], 100, error)
