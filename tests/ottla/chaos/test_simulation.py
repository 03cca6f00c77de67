"""Chaos tests in the simulator."""

import asyncio
import json
import os
import re
import subprocess
import sys
from fnmatch import fnmatch
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace
from typer.testing import CliRunner

from ottla.chaos.clients.sdk import SdkWorkloadConsumer
from ottla.chaos.faults import replicas
from ottla.chaos.faults.kinds import KINDS
from ottla.chaos.history import PartitionObserved
from ottla.chaos.scenario import (
    AppWorkload,
    ChaosScenario,
    FaultRule,
    Guarantees,
    ShareWorkload,
    SimulatorOptions,
    StorageWorkload,
    TransactionWorkload,
    Workload,
)
from ottla.chaos.scenario_files import load_scenario, parse_scenario, scenario_text
from ottla.chaos.simulation import regression_test, shrink_scenario, simulate_scenario
from ottla.chaos.storage.restores import NO_MORE_BACKUPS
from ottla.chaos.targets.simulated import SimulatedTarget, _SimulatedAdmin
from ottla.cli.main.program import app
from ottla.cluster.replication.partition import Partition
from ottla.test_cluster.nodes import Action
from tests.mutants.seeds import known_seeds
from tests.support.seeds import seeds

pytestmark = pytest.mark.level("ci")

LIGHT = Workload(partitions=1, rate=4, producers=("grpc",), consumers=(), groups=(("grpc",),))


@pytest.mark.parametrize(
    ("kind", "role"),
    [
        pytest.param(kind, role, marks=pytest.mark.level("ci" if role == "leader" else "nightly"))
        for kind in KINDS
        if kind not in ("rolling-upgrade", "memory-pressure")
        # The other nodes have no clients to respond to.
        for role in ("leader", "coordinator", *(() if kind.endswith("-responses") else ("follower", "controller")))
    ],
)
def test_a_fault_takes_effect_on_every_role(kind: str, role: str) -> None:
    workload = replace(LIGHT, padding_bytes=1500) if kind == "wrong-mtu" else LIGHT
    rule = FaultRule((kind,), (role,), at=0.5)
    verdict = simulate_scenario(ChaosScenario(seed=len(role), seconds=3, workload=workload, faults=(rule,))).verdict
    assert verdict.result == "pass", verdict.explanation
    assert [each.kind for each in verdict.faults] == [kind]


def test_consecutive_reassignments_restore_the_original_replicas() -> None:
    """The second fault begins while the first one's replica is still moving back."""
    rules = tuple(FaultRule(("reassign",), (f"node:{node}",), seconds=1, at=0.5) for node in (1, 2))
    verdict, history, *_ = simulate_scenario(ChaosScenario(seconds=4, overlap=True, workload=LIGHT, faults=rules))
    assert (verdict.result, len(verdict.faults)) == ("pass", 2), verdict.explanation
    first, *_, last = history.of_type(PartitionObserved)
    assert last.replicas == first.replicas


@pytest.mark.parametrize("seed", seeds(16))
def test_all_guarantees_hold_under_random_faults(seed: int) -> None:
    verdict = simulate_scenario(load_scenario("random", seed=seed)).verdict
    assert verdict.result == "pass", verdict.explanation


def with_restores(seed: int, restores: int) -> ChaosScenario:
    """Return a scenario with frequent restore points. Busy clients then write between the steps of each."""
    scenario = load_scenario("random", seed=seed, seconds=10, fault_every=5).with_features("backup")
    node_config = scenario.node_config | {"backup.interval.ms": "1000"}
    return replace(scenario, node_config=node_config, workload=LIGHT, simulator=SimulatorOptions(restores=restores))


@pytest.mark.parametrize("seed", seeds(1))
def test_records_survive_faults_and_restores(seed: int) -> None:
    transactions = TransactionWorkload(("grpc", "kafka-890"), ("grpc",), rate=3, timeout_seconds=3)
    scenario = replace(with_restores(seed, 4), storage=StorageWorkload(("tiered",), rate=6), transactions=transactions)
    verdict = simulate_scenario(scenario).verdict
    assert verdict.result == "pass", verdict.explanation
    assert [verdict.checks[name] for name in ("wrong-read", "wrong-restore")] == [0, 0]


@pytest.mark.parametrize("seed", seeds(2))
def test_a_restore_has_the_cause_of_every_effect(seed: int) -> None:
    verdict = simulate_scenario(replace(with_restores(seed, 6), storage=StorageWorkload(("chained",), rate=30))).verdict
    assert verdict.result == "pass", verdict.explanation


@pytest.mark.parametrize(
    "name",
    [
        "damaged-outage",
        "wrong-mtu",
        *(
            pytest.param(name, marks=pytest.mark.level("nightly"))
            for name in ("partial-partition", "repair", "slow-disk")
        ),
    ],
)
def test_one_damaged_or_sick_node_does_not_matter(name: str) -> None:
    scenario = load_scenario(name, seed=0)
    verdict = simulate_scenario(replace(scenario, workload=replace(scenario.workload, rate=2))).verdict
    assert verdict.result == "pass", verdict.explanation
    assert 0 in (verdict.checks["unrepaired"], verdict.checks["no-adaptation"])


def test_two_nodes_resume_after_an_outage() -> None:
    scenario = load_scenario("machine-stays-off", seed=0)
    verdict = simulate_scenario(replace(scenario, workload=replace(scenario.workload, rate=2))).verdict
    assert (verdict.result, len(verdict.faults)) == ("pass", 2), verdict.explanation


@pytest.mark.parametrize("pause_s", [1.45, 1.5])
def test_an_outage_waits_for_a_node_that_is_being_fenced_when_its_pause_ends(pause_s):
    faults = (
        FaultRule(("pause",), ("controller",), pause_s, at=1),
        FaultRule(("off-after-outage",), ("controller",), 1, at=2),
    )
    scenario = ChaosScenario(seed=1, seconds=5, overlap=True, workload=Workload(rate=5, groups=()), faults=faults)
    verdict = simulate_scenario(scenario).verdict
    assert (verdict.result, len(verdict.faults)) == ("pass", 2), verdict.explanation


@pytest.mark.parametrize("name", ["failover", "network-partitions"])
def test_other_nodes_take_over(name: str) -> None:
    scenario = load_scenario(name, seed=0, seconds=25)
    verdict = simulate_scenario(replace(scenario, workload=replace(scenario.workload, rate=3))).verdict
    assert verdict.result == "pass", verdict.explanation
    assert verdict.checks["no-failover"] == 0


@pytest.mark.parametrize(
    ("setting", "role", "missing"),
    [
        ("broker.session.timeout.ms", "leader", "the leader of partition 0"),
        ("controller.quorum.election.timeout.ms", "controller", ""),
    ],
)
def test_a_node_that_is_not_replaced_fails_the_test(setting: str, role: str, missing: str) -> None:
    rule = FaultRule(("pause",), (role,), seconds=1, at=1, until_failover=True)
    config = {"broker.session.timeout.ms": "600000", setting: "20000"}
    verdict = simulate_scenario(ChaosScenario(seconds=2, node_config=config, workload=LIGHT, faults=(rule,))).verdict
    assert verdict.result == "fail"
    assert re.match(f"no-failover: 10 s after node . failed, no other node was {missing}", verdict.explanation)


def test_a_new_leader_that_serves_no_consumer_fails_the_test(monkeypatch: pytest.MonkeyPatch) -> None:
    scenario = ChaosScenario(
        seconds=2, workload=LIGHT, faults=(FaultRule(("kill",), ("leader",), at=1, until_failover=True),)
    )
    perform, poll, is_up = SimulatedTarget.perform, SdkWorkloadConsumer.poll_values, asyncio.Event()
    is_up.set()

    async def tracking(target: SimulatedTarget, action: Action, node: int) -> None:
        (is_up.clear if action == "kill" else is_up.set)()
        await perform(target, action, node)

    async def waiting(consumer: SdkWorkloadConsumer) -> Any:
        await is_up.wait()
        return await poll(consumer)

    monkeypatch.setattr(SimulatedTarget, "perform", tracking)
    monkeypatch.setattr(SdkWorkloadConsumer, "poll_values", waiting)
    assert "no-failover: partition 0 did not serve group-1" in simulate_scenario(scenario).verdict.explanation


def test_transactions_and_groups_go_on_while_a_link_is_broken() -> None:
    scenario = ChaosScenario(
        seconds=2,
        workload=Workload(partitions=3, rate=1, producers=("publish",), consumers=(), groups=(("pull",), ("consume",))),
        transactions=TransactionWorkload(("grpc", "kafka", "publish"), ("grpc",), rate=1, endings={"commit": 1}),
        faults=(FaultRule(("cut",), ("transaction-coordinator",), at=1, seconds=26, lasting=True),),
    )
    verdict = simulate_scenario(scenario).verdict
    assert verdict.result == "pass", verdict.explanation


def test_no_consumer_is_sent_to_a_follower_that_cannot_read() -> None:
    workload = Workload(partitions=3, rate=2, producers=("grpc",), consumers=("kafka-follower",), groups=())
    rule = FaultRule(("read-errors",), ("node:2",), at=1, seconds=15, lasting=True)
    verdict = simulate_scenario(ChaosScenario(seconds=2, workload=workload, faults=(rule,))).verdict
    assert verdict.result == "pass", verdict.explanation


@pytest.mark.level("nightly")
@pytest.mark.parametrize(("detects", "anomaly"), [("false", "no-adaptation"), ("true", "judged-slow")])
def test_the_checks_of_a_slow_node_can_fail(detects: str, anomaly: str) -> None:
    scenario = load_scenario("slow-disk", seed=0, node_config={"slow.broker.detection.enable": detects})
    verdict = simulate_scenario(replace(scenario, workload=LIGHT, guarantees=Guarantees(no_slow_nodes=True))).verdict
    assert {found.name for found in verdict.anomalies} == {anomaly}


def test_an_idle_cluster_that_writes_metadata_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(NO_MORE_BACKUPS, "backup.interval.ms", "4000")
    verdict = simulate_scenario(
        ChaosScenario(
            seconds=1,
            node_config={"remote.storage.url": "s3://bucket"},
            workload=LIGHT,
            simulator=SimulatorOptions(),
            guarantees=Guarantees(recovery_seconds=5),
        )
    ).verdict
    assert "the idle cluster wrote" in verdict.explanation


def test_damage_that_the_scrub_misses_is_found_in_the_files(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replicas, "scrub_problem", AsyncMock(return_value=""))
    rule = FaultRule(("rot",), ("follower",), at=1, files="chaos-0/*")
    scenario = ChaosScenario(seconds=2, workload=LIGHT, faults=(rule,), guarantees=Guarantees(recovery_seconds=5))
    assert "its files lack" in simulate_scenario(scenario).verdict.explanation


def damage_of_two_replicas(role: str, files: str) -> ChaosScenario:
    """Return a scenario in which one of the three nodes has no replica of the test's topic."""
    rule = FaultRule(("damage-at-restart",), (role,), at=0.5, files=files)
    workload = replace(LIGHT, replicas=2, groups=(), topic_config={"min.insync.replicas": "1"})
    return ChaosScenario(seconds=1, workload=workload, faults=(rule,), guarantees=Guarantees(recovery_seconds=10))


def test_damage_goes_to_a_node_that_has_records() -> None:
    """Reduced from seed 7400024 of `random`, in which the controller had no replica with records."""
    verdicts = [simulate_scenario(damage_of_two_replicas(f"node:{node}", "chaos-0/*")).verdict for node in (1, 2, 3)]
    assert [verdict.result for verdict in verdicts] == ["pass"] * 3
    (moved,) = (verdict for verdict in verdicts if verdict.faults[0].role == "any")
    assert "damage-at-restart could not affect node" in moved.warnings[0]


def test_damage_waits_for_records_if_tiering_has_emptied_its_replica() -> None:
    rule = FaultRule(("damage-at-restart",), ("follower",), at=0.5, files="chaos-0/*")
    tiered = {"remote.storage.enable": "true", "local.retention.bytes": "0"}
    config = {"remote.storage.url": "s3://bucket", "log.retention.check.interval.ms": "200"}
    workload = replace(LIGHT, rate=0.3, groups=(), topic_config=tiered)
    # With this seed, the replica is empty at first, and again when its node has stopped.
    scenario = ChaosScenario(seed=3, seconds=1, node_config=config, workload=workload, faults=(rule,))
    verdict = simulate_scenario(scenario).verdict
    assert verdict.result == "pass", verdict.explanation


def test_damage_that_finds_no_records_on_any_node_does_not_pass() -> None:
    verdict = simulate_scenario(damage_of_two_replicas("leader", "missing-0/*")).verdict
    assert verdict.result == "inconclusive"
    assert "had no observable effect" in verdict.explanation


def test_wrong_clocks_of_different_kinds_do_not_overlap() -> None:
    """Reduced from seed 20270119 of `random`, in which most clocks were wrong, and a write was refused for good."""
    rules = FaultRule(("clock-at-boot",), ("node:1",), 3, at=0.5), FaultRule(("clock-jump",), ("node:2",), 1, at=1)
    first, second = simulate_scenario(
        ChaosScenario(seconds=6, overlap=True, workload=LIGHT, faults=rules)
    ).verdict.faults
    assert first.time <= second.start


def test_an_app_and_transactions_run_together() -> None:
    """The invariant of retries reads all topics, and must get past transaction markers."""
    scenario = load_scenario("random", seed=0, seconds=6).with_features("handlers", "transactions")
    verdict = simulate_scenario(replace(scenario, faults=())).verdict
    assert verdict.result == "pass", verdict.explanation


@pytest.mark.parametrize("seed", seeds(3))
def test_transactions_hold_under_random_faults(seed: int) -> None:
    verdict = simulate_scenario(load_scenario("transactions-random", seed=seed)).verdict
    assert verdict.result == "pass", verdict.explanation
    assert [verdict.checks[name] for name in ("G1a", "torn-transaction", "processed-twice")] == [0, 0, 0]


def with_share_group(seed: int) -> ChaosScenario:
    """Return a scenario in which members hold locks on some records while they complete later ones."""
    scenario = load_scenario("random", seed=seed, seconds=12, overlap=False).with_features("share-group")
    return replace(
        scenario,
        workload=Workload(partitions=1, rate=6, producers=("kafka",), consumers=(), groups=()),
        shares=ShareWorkload(lock_seconds=2, delivery_limit=10, actions={"acknowledge": 6, "expire": 1}),
        faults=(FaultRule(("kill",), ("leader",), 0.3),),
        # Without delays, the ten deliveries of a record fall between the kills.
        node_config={**scenario.node_config, "cluster.defaults": "kafka"},
        simulator=None,
    )


def test_a_share_group_survives_frequent_kills_of_its_leader() -> None:
    """Only some kills come at the moment that shows a mutant, so one test has all seeds."""
    for seed in seeds(2):
        verdict = simulate_scenario(with_share_group(seed)).verdict
        assert verdict.result == "pass", verdict.explanation


def test_a_share_group_gets_only_committed_records() -> None:
    transactions = TransactionWorkload(("kafka",), ("kafka",), 3, 1, {"commit": 2, "abort": 1})
    verdict = simulate_scenario(replace(with_share_group(0), seconds=3, transactions=transactions, faults=())).verdict
    assert verdict.result == "pass", verdict.explanation


SESSION_STARTS_AGAIN = 202701040004
"""With this seed, a member cannot leave, and its group gets a new coordinator 15 s after the last fault."""


@pytest.mark.parametrize("seed", [*seeds(5), pytest.param(SESSION_STARTS_AGAIN, marks=pytest.mark.level("nightly"))])
def test_all_guarantees_hold_under_frequent_faults_of_leaders(seed: int) -> None:
    verdict = simulate_scenario(load_scenario("replication", seed=seed)).verdict
    assert verdict.result == "pass", verdict.explanation


@pytest.mark.parametrize("seed", seeds(3))
@pytest.mark.parametrize("name", sorted({each.scenario for each in known_seeds().values()} - {"replication"}))
def test_all_guarantees_hold_in_the_scenarios_that_catch_mutants(name: str, seed: int) -> None:
    verdict = simulate_scenario(load_scenario(name, seed=seed)).verdict
    assert verdict.result == "pass", verdict.explanation


@pytest.mark.parametrize("seed", seeds(6))
def test_a_damaged_file_is_repaired_or_named_in_an_error(seed: int) -> None:
    verdict, _, _, log = simulate_scenario(load_scenario("corruption", seed=seed))
    assert verdict.result == "pass", verdict.explanation
    for fault in verdict.faults:
        if fault.evidence.endswith("needed an empty directory"):
            path = fault.evidence.split()[0]
            # A node cannot know the name of a deleted segment.
            name = path.split("/")[0] if ".log was deleted" in fault.evidence else path
            errors = [each for each in log if " error: " in each and fault.start <= float(each[:9]) <= fault.time]
            assert any(name in each for each in errors), (fault.evidence, errors[:2])


def test_a_consumer_with_a_rack_reads_from_a_follower(monkeypatch: pytest.MonkeyPatch) -> None:
    read, roles = Partition.read, set[str]()

    def recording(partition: Partition, *args: Any, **kwargs: Any) -> Any:
        roles.add(type(partition.role).__name__)
        return read(partition, *args, **kwargs)

    monkeypatch.setattr(Partition, "read", recording)
    for kind in ("kafka", "kafka-follower"):
        simulate_scenario(f"seconds = 1\nworkload = {{rate = 5, groups = [], consumers = ['{kind}']}}")
        assert ("FollowerState" in roles) == (kind == "kafka-follower")


def test_a_seed_has_the_same_trace_in_every_process() -> None:
    def traces(hash_seed: str, jobs: int) -> list[str]:
        options = f"-m ottla simulate --seed 0 --seeds 2 --minutes 0.2 --jobs {jobs} --json".split()
        output = subprocess.check_output([sys.executable, *options], env=os.environ | {"PYTHONHASHSEED": hash_seed})
        return [each["trace"] for each in json.loads(output)["seeds"]]

    first = traces("1", 1)
    assert traces("2", 2) == first
    assert len(set(first)) == 2


def test_a_failing_seed_is_reduced_to_a_test_with_the_fault_that_matters() -> None:
    kinds = ("clock-jump", "topic-churn", "isolate", "clock-drift")
    rules = tuple(FaultRule((kind,), ("leader",), 3, at=3 * number) for number, kind in enumerate(kinds))
    workload = Workload(partitions=1, rate=5, producers=("grpc-acks-1",), consumers=(), groups=())
    scenario = ChaosScenario(seed=1, seconds=14, workload=workload, faults=rules)
    pasted: dict[str, Any] = {}
    exec(regression_test(shrink_scenario(scenario, "lost-write")), pasted)
    assert [each.kinds for each in parse_scenario(pasted["SCENARIO"]).faults] == [("isolate",)]
    with pytest.raises(AssertionError, match="lost-write"):
        pasted["test_seed_1"]()


def test_a_run_continues_with_the_seeds_that_are_not_finished(tmp_path: Path) -> None:
    file, state = tmp_path / "short.toml", tmp_path / "state"
    file.write_text(scenario_text(ChaosScenario(seed=5, seconds=1, workload=LIGHT)))
    for options in ("--seeds 1", "--seeds 2", f"--minutes 0.02 --out {tmp_path}"):
        result = CliRunner().invoke(app, f"simulate {file} --jobs 1 --state {state} {options}")
        assert result.exit_code == 0, result.output
    assert [json.loads(each)["seed"] for each in state.read_text().splitlines()] == [5, 6, 5]
    assert CliRunner().invoke(app, f"chaos check {tmp_path}/history.jsonl").exit_code == 0


def test_a_run_does_not_trust_the_seeds_of_another_app_and_survives_half_a_line(tmp_path: Path) -> None:
    file, state, code = tmp_path / "app.toml", tmp_path / "state", tmp_path / "billing.py"
    code.write_text("import ottla\napp = ottla.App('a')\n@app.listen('orders')\ndef charge(order: int) -> None: ...\n")
    file.write_text(scenario_text(ChaosScenario(seconds=1, workload=LIGHT, app=AppWorkload(str(code)))))
    command = f"simulate {file} --jobs 1 --state {state} --no-shrink"
    assert CliRunner().invoke(app, command).exit_code == 0
    state.write_text(state.read_text() + '{"seed": 4')
    assert "1 finished seed was read" in CliRunner().invoke(app, command).output
    code.write_text(code.read_text() + "def check() -> None: assert False\n")
    assert CliRunner().invoke(app, command).exit_code == 1


def test_a_bug_of_the_tool_is_not_a_failure_of_the_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(KINDS["kill"], "apply_fault", lambda _: 1 / 0)
    result = CliRunner().invoke(app, "simulate failover --seed 1 --jobs 1")
    assert result.exit_code == 3
    assert "ZeroDivisionError" in result.output


def test_a_node_that_does_not_exist_ends_the_test_at_once() -> None:
    verdict, history, _, _ = simulate_scenario(
        ChaosScenario(workload=LIGHT, faults=(FaultRule(("kill",), ("node:7",)),))
    )
    assert "node:7 does not exist" in verdict.explanation
    assert history.end < history.ready_at + 5


def test_faults_of_a_dedicated_controller_are_left_out_with_a_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_SimulatedAdmin, "controller", AsyncMock(return_value=(3000, 1)))
    rules = (FaultRule(("kill",), ("controller", "leader"), 1),)
    verdict = simulate_scenario(ChaosScenario(seconds=8, fault_every=2, workload=LIGHT, faults=rules)).verdict
    assert verdict.result == "pass", verdict.explanation
    assert verdict.warnings == ["The controller is not a broker, so its faults were left out."]


@pytest.mark.parametrize("files", ["*.index", "*checkpoint*"])
def test_a_node_rebuilds_a_missing_index_or_checkpoint(files: str) -> None:
    workload = replace(LIGHT, topic_config={"segment.ms": "1000"})
    rule = FaultRule(("delete-file",), ("leader",), at=8, files=files, seed=0)
    verdict = simulate_scenario(ChaosScenario(seconds=9, workload=workload, faults=(rule,))).verdict
    assert verdict.result == "pass", verdict.explanation
    path, _, outcome = verdict.faults[0].evidence.partition(" ")
    assert fnmatch(path, files)
    assert outcome == "was deleted; the node rejoined"
