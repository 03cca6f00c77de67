"""A verdict explains a missed limit and the longest downtime in whole sentences."""

import pytest
from msgspec.structs import replace

from ottla.chaos.checkers.verdict import judge_history
from ottla.chaos.history import ClientStarted, FaultInjected, History, HostObserved, ViolationObserved
from ottla.chaos.report.files import PAGE
from ottla.chaos.scenario_files import parse_scenario
from ottla.chaos.simulation import simulate_scenario
from ottla.cli.chaos.output import judge_and_report
from tests.ottla.chaos.histories import GOOD, final, send

PAUSE = FaultInjected(7, 1, "pause", "leader", (1,), "the node stopped responding")
OWN_TIMEOUT = (
    "Most of that is the client's own timeout: it waits 5 s for a node that is silent, and the partition served "
    "other again after 1.50 s."
)


def test_the_headline_of_an_overloaded_host_is_a_sentence():
    missed = ViolationObserved(70, "no-recovery", "60 s after the last fault, orders-0 has no leader")
    verdict = judge_history(History([*GOOD, missed, HostObserved(50, 40.0, 1.0)]))
    assert verdict.explanation == (
        "The host was overloaded, which may explain a missed time limit: 60 s after the last fault, orders-0 has no "
        "leader. Repeat the test on an idle host."
    )


def paused(*, took=5.2, other_took=1.5, fault=PAUSE):
    other = replace(send(1, "0a", took=other_took), client="other")
    return History([ClientStarted(0, "p", timeout_s=5), other, send(1, "1b", took=took), fault, *final("0a 1b")])


def test_the_output_and_the_page_name_the_clients_own_timeout(tmp_path, capsys):
    judge_and_report(paused(), tmp_path, json=False)
    assert f"after pause on node 1 (leader) at 1.0 s. {OWN_TIMEOUT}\n" in capsys.readouterr().out
    assert "the client's own timeout: it waits" in (tmp_path / PAGE).read_text("utf-8")


@pytest.mark.parametrize(
    "changes",
    [
        pytest.param({"other_took": 5.1}, id="the failover took as long"),
        pytest.param({"took": 3}, id="the client was served before its timeout"),
        pytest.param({"took": 12}, id="the timeout is the smaller part"),
        pytest.param({"fault": replace(PAUSE, kind="kill")}, id="the connection was closed"),
        pytest.param({"fault": replace(PAUSE, time=3)}, id="the node was back before the timeout"),
    ],
)
def test_a_wait_for_the_cluster_is_not_blamed_on_the_client(changes):
    assert judge_history(paused(**changes)).longest_gap_note == ""


@pytest.mark.level("ci")
def test_the_clients_of_a_run_declare_their_timeouts():
    workload = 'workload = { rate = 2, producers = ["grpc", "publish"], consumers = ["read"], groups = [["pull"]] }'
    history = simulate_scenario(parse_scenario(workload, seconds=1, seed=1)).history
    timeouts = {client.client.rpartition("-")[2]: client.timeout_s for client in history.of_type(ClientStarted)}
    assert timeouts.items() >= {"grpc": 0, "publish": 5, "read": 3, "pull": 5}.items()
