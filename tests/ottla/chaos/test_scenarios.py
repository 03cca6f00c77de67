"""Scenario files, the plans that they lead to, and their documentation."""

import re
from pathlib import Path

import pytest
from msgspec.structs import replace

from docgen import scenarios
from ottla.chaos.checkers.verdict import judge_history
from ottla.chaos.errors import ChaosError
from ottla.chaos.faults.hardware import links_of
from ottla.chaos.faults.plan import count_in_time, plan_faults
from ottla.chaos.faults.support import check_supported, target_types
from ottla.chaos.history import decode_history
from ottla.chaos.run import ChaosRun
from ottla.chaos.scenario import ChaosScenario, FaultRule
from ottla.chaos.scenario_files import BUILT_IN, load_scenario, parse_scenario, scenario_text
from ottla.chaos.targets.hooks import HookTarget
from ottla.chaos.targets.processes import ProcessTarget
from tests.support.examples import example


@pytest.mark.parametrize("name", BUILT_IN)
def test_a_plan_can_be_written_as_a_scenario_with_the_same_plan(name: str) -> None:
    scenario = load_scenario(name)
    plan = plan_faults(scenario, 1)
    fixed = replace(scenario, faults=tuple(each.as_rule() for each in plan))
    assert parse_scenario(scenario_text(fixed)) == fixed
    assert plan_faults(fixed, 2) == plan != plan_faults(scenario, 2)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("minutes = 3", "unknown field `minutes`"),
        ("seconds = nan", "seconds"),
        ("seconds = 86400", "lower the rate"),
        ("[[faults]]\nkinds = ['kil']", "use one of kill,"),
        ("[[faults]]\nkinds = ['kill']\nroles = ['leader:3']", "partition below 3"),
        ("[[faults]]\nkinds = ['lose-data']\nroles = ['all']", "another role"),
        ("nodes = 5\n[[faults]]\nkinds = ['lose-majority']", "use 3 nodes"),
        ("[[faults]]\nkinds = ['slow']\namount = -1", "only clock faults"),
        ("[[faults]]\nkinds = ['kill']\nroles = ['transaction-leader']", "needs a transactional id"),
        ("[[faults]]\nkinds = ['kill']\nroles = ['share-coordinator']", "needs a share group"),
        ("[[faults]]\nkinds = ['cut']\nlasting = true", "seconds = 14 or more"),
        ("[[faults]]\nkinds = ['kill']\nroles = ['all']\nuntil_failover = true", "a role of one node"),
        ("[[faults]]\nkinds = ['stalls']\nuntil_failover = true", "cannot last until a failover"),
        ("[[faults]]\nkinds = ['rot']\ndamage = 'lose-folder'", "cannot cause the damage"),
        ("[[faults]]\nkinds = ['kill']\nroles = ['host']", "nodes that share hosts"),
        ("[[features]]\nname = 'a'\nchance = 0\nadds = { minutes = 3 }", "unknown field `minutes`"),
        ("[[features]]\nname = 'a'\nchance = 0\nadds = {}\nrequires = 'b'", "define that one before it"),
        ("[[features]]\nname = 'a'\nchance = 0\nadds = {}\nexcludes = 'b'", "define that one before it"),
    ],
)
def test_an_invalid_scenario_is_refused_with_the_reason(text: str, message: str) -> None:
    with pytest.raises(ChaosError, match=message):
        plan_faults(parse_scenario(text), 0)


@pytest.mark.parametrize(("chance", "chosen"), [(1, "a"), (0, "b")])
def test_a_feature_can_exclude_another(chance: int, chosen: str) -> None:
    first = f"[[features]]\nname = 'a'\nchance = {chance}\nadds = {{}}\n"
    second = "[[features]]\nname = 'b'\nchance = 1\nadds = {}\nexcludes = 'a'"
    assert parse_scenario(first + second).with_features_of(0).chosen_features == (chosen,)


@pytest.mark.parametrize("kind", ["new-address", "lose-majority"])
def test_a_fault_of_the_simulator_is_refused_for_real_processes(kind: str, tmp_path: Path) -> None:
    scenario = ChaosScenario(faults=(FaultRule((kind,)),))
    with pytest.raises(ChaosError, match=f"{kind} is not available on 3 Ottla processes: use `ottla simulate`"):
        check_supported(scenario, ProcessTarget(scenario, tmp_path))


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("failover", "compose hooks new simulator"),
        ("network-partitions", "compose new simulator"),
        ("power-loss", "hooks new simulator"),
        ("handlers", "new simulator"),
        ("random", "simulator"),
    ],
)
def test_a_scenario_knows_where_it_can_run(name: str, expected: str) -> None:
    assert " ".join(target_types(load_scenario(name))) == expected


@pytest.mark.parametrize(
    ("name", "advice"),
    [("failover", "--hook 'pause=COMMAND'"), ("network-partitions", "isolate is not available .* a compose cluster")],
)
def test_a_refusal_says_what_would_work(name: str, advice: str) -> None:
    with pytest.raises(ChaosError, match=advice):
        check_supported(load_scenario(name), HookTarget("host:1", {"kill": "true", "start": "true"}))


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_from_windows_is_read(encoding: str, tmp_path: Path) -> None:
    (tmp_path / "orders.toml").write_bytes("seconds = 7\r\n".encode(encoding))
    assert load_scenario(f"{tmp_path}\\orders.toml").seconds == 7


def test_faults_that_last_longer_than_their_interval_do_not_all_count_as_planned() -> None:
    scenario = ChaosScenario(seconds=20, fault_every=1, faults=(FaultRule(("kill",), seconds=5),))
    assert count_in_time(plan_faults(scenario, 0), scenario) == 4


def test_the_seeds_choose_every_feature_and_combine_them() -> None:
    scenario = load_scenario("random")
    chosen = [scenario.with_features_of(seed) for seed in range(100)]
    assert all(plan_faults(concrete, 0) for concrete in chosen)
    assert {name for concrete in chosen for name in concrete.chosen_features} == {
        feature.name for feature in scenario.features
    }
    assert any(concrete.transactions and concrete.storage and concrete.nodes == 5 for concrete in chosen)
    assert all("backup" in concrete.chosen_features for concrete in chosen if "tiering" in concrete.chosen_features)
    assert {load_scenario("random", nodes=4).with_features_of(seed).nodes for seed in range(20)} == {4}


def test_a_scenario_of_the_simulator_is_refused_for_real_processes(tmp_path: Path) -> None:
    scenario = load_scenario("random", seed=0)
    with pytest.raises(ChaosError, match="use `ottla simulate`"):
        ChaosRun(scenario, ProcessTarget(scenario, tmp_path), "topic")


def test_a_bridge_and_a_minority_cut_the_right_links() -> None:
    assert {a * 10 + b for a, b in links_of("bridge", 1, [2, 3, 4, 5]) if a < b} == {24, 25, 34, 35}
    assert {a * 10 + b for a, b in links_of("minority", 1, [2, 3, 4, 5]) if a < b} == {13, 14, 15, 23, 24, 25}


def test_every_key_has_a_docstring_for_the_reference() -> None:
    assert re.findall(r"(?m)^\| (`\w+`) .*\|  \|$", scenarios.page()) == []


def test_the_documented_scenario_and_history_work() -> None:
    scenario = parse_scenario(example("chaos/clusters/scenario"))
    assert "compose" in target_types(scenario)
    assert plan_faults(scenario, 0)
    assert judge_history(decode_history(example("chaos/history").encode().splitlines())).checks["lost-write"] == 1
