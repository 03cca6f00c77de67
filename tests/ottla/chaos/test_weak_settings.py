"""The verdict names weak settings, and the scenarios that it recommends do expose them."""

from pathlib import Path

import pytest
from msgspec.structs import replace
from typer.testing import CliRunner

from ottla.chaos.checkers.verdict import judge_history
from ottla.chaos.history import ClientStarted, History, HistoryEvent, TopicDescribed
from ottla.chaos.scenario import Workload
from ottla.chaos.scenario_files import load_scenario, scenario_text
from ottla.chaos.simulation import simulate_scenario
from ottla.cli.main.program import app
from tests.ottla.chaos.histories import GOOD, SENDS, final

CLIENTS = Workload(partitions=1, rate=5, producers=("grpc",), consumers=(), groups=())
UNCLEAN = {"unclean.leader.election.enable": "true"}


@pytest.mark.parametrize(
    ("event", "setting"),
    [
        (TopicDescribed(0, "t", 3, {"min.insync.replicas": "2", "flush.policy": "sync"}), None),
        (TopicDescribed(0, "t", 3, {"min.insync.replicas": "1"}), "min.insync.replicas=1 (topic t)"),
        (TopicDescribed(0, "t", 1, {"min.insync.replicas": "1"} | UNCLEAN), "one replica (topic t)"),
        (ClientStarted(0, "p", settings={"acks": "0"}), "acks=0 (p)"),
        (ClientStarted(0, "p", idempotent=False), "no idempotence (p)"),
    ],
)
def test_a_pass_names_each_weak_setting(event: HistoryEvent, setting: str | None) -> None:
    verdict = judge_history(History([*GOOD, event]))
    assert verdict.result == "pass"
    assert [line.split(": ")[1] for line in verdict.weak_settings] == ([setting] if setting else [])


def test_a_failure_names_only_the_settings_that_can_explain_it() -> None:
    topic = TopicDescribed(0, "t", 2, {"min.insync.replicas": "2", "flush.policy": "os"})
    producer = ClientStarted(0, "producer-1-grpc-acks-1", idempotent=False)
    (line,) = judge_history(History([*SENDS, *final("0a"), topic, producer])).weak_settings
    assert line.startswith("This setting may have caused the failure: acks=1 (producer-1-grpc-acks-1)")


@pytest.mark.level("ci")
@pytest.mark.parametrize(
    ("name", "weak"),
    [
        ("unsafe-acks", replace(CLIENTS, producers=("grpc-acks-1",))),
        ("power-loss", replace(CLIENTS, topic_config={"flush.policy": "os"})),
        ("stale-replica", replace(CLIENTS, topic_config=UNCLEAN)),
        ("failover", replace(CLIENTS, replicas=2)),
    ],
)
def test_the_recommended_scenario_fails_only_with_the_weak_setting(name: str, weak: Workload) -> None:
    scenario = replace(load_scenario(name), seed=1, seconds=12, workload=weak)
    quiet = simulate_scenario(scenario_text(replace(scenario, faults=(), seconds=2))).verdict
    assert f"`{name}`" in quiet.weak_settings[0]
    failed = simulate_scenario(scenario_text(scenario)).verdict
    assert failed.result == "fail"
    assert failed.weak_settings[0].split(": ")[1] == quiet.weak_settings[0].split(": ")[1]
    safe = simulate_scenario(scenario_text(replace(scenario, workload=CLIENTS))).verdict
    assert (safe.result, safe.weak_settings) == ("pass", [])


def test_the_simulator_prints_a_weak_default_of_the_nodes(tmp_path: Path) -> None:
    scenario = replace(load_scenario("power-loss"), faults=(), seconds=1, workload=CLIENTS)
    (tmp_path / "s.toml").write_text(scenario_text(replace(scenario, node_config={"log.flush.policy": "os"})), "utf-8")
    result = CliRunner().invoke(app, f"simulate {tmp_path}/s.toml --seed 1", catch_exceptions=False)
    assert "Risky setting: flush.policy=os" in result.stdout
