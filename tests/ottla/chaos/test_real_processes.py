"""`ottla chaos run` on a cluster that it starts, and on one that it must leave as it has found it."""

import asyncio
import json
import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from ottla.chaos.observer import ClusterObserver
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.targets.hooks import HookTarget
from ottla.chaos.targets.kafka_admin import KafkaTargetAdmin
from ottla.local import processes
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.sync import Admin
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")


def command(out: Path, kind: str, seconds: float, *options: str, workload: str = "") -> list[str]:
    """Return the command for a test with one fault on a leader."""
    (out / "test.toml").write_text(
        f"seconds = 8\n[workload]\nrate = 15\n{workload}\n"
        f"[[faults]]\nkinds = ['{kind}']\nroles = ['leader']\nseconds = {seconds}\nat = 0\n"
    )
    return [sys.executable, "-m", "ottla", "chaos", "run", f"{out}/test.toml", "--out", str(out), "--json", *options]


def verdict_of(arguments: list[str], code: int) -> Any:
    done = subprocess.run(arguments, capture_output=True, text=True, check=False, stdin=subprocess.DEVNULL)
    assert done.returncode == code, done.stderr + done.stdout[:2000]
    return json.loads(done.stdout or "null")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    made = LocalCluster.init(tmp_path_factory.mktemp("cluster"), base_port=free_base_port(3, random.Random()))
    try:
        asyncio.run(made.up())
        yield made
    finally:
        made.down()


def test_every_kind_of_client_survives_a_killed_leader(tmp_path: Path) -> None:
    workload = (
        "producers = ['grpc', 'kafka-plain', 'publish']\noffset_clients = 1\nkafka_offset_clients = 1\n"
        "groups = [['grpc', 'kafka', 'kafka-848'], ['consume'], ['pull']]"
    )
    verdict = verdict_of(command(tmp_path, "kill", 1, workload=workload), 0)
    assert len(verdict["downtime"]) == 8 * 3
    assert not list(tmp_path.glob("cluster-*"))


def test_records_that_an_isolated_leader_acknowledges_alone_are_found_lost(tmp_path: Path) -> None:
    verdict = verdict_of(command(tmp_path, "isolate", 8, workload="partitions = 1\nproducers = ['grpc-acks-1']"), 1)
    assert verdict["checks"]["lost-write"] > 0


def test_librdkafka_leaves_an_isolated_node(tmp_path: Path) -> None:
    """With one partition, a client has a connection only to its leader."""
    arguments = command(tmp_path, "isolate", 1, workload="partitions = 1\nproducers = ['kafka']\ngroups = [['kafka']]")
    scenario = tmp_path / "test.toml"
    scenario.write_text(f"{scenario.read_text()}until_failover = true\n[guarantees]\ndowntime_seconds = {LIMIT_S}\n")
    assert verdict_of(arguments, 0)["checks"]["no-failover"] == 0


@pytest.mark.needs("loop-devices")
def test_a_power_cut_loses_nothing_and_leaves_no_mount(tmp_path: Path) -> None:
    verdict_of(command(tmp_path, "power-cut", 0.1), 0)
    assert not list(tmp_path.glob("cluster-*"))


def test_a_running_cluster_gets_no_fault_without_consent(cluster: LocalCluster, tmp_path: Path) -> None:
    before = list(map(processes.pid, cluster.nodes))
    assert verdict_of(command(tmp_path, "kill", 1, "--dir", str(cluster.folder)), 2) is None
    assert list(map(processes.pid, cluster.nodes)) == before


@pytest.mark.parametrize(("hook", "reason"), [("true", "no observable effect"), ("exit 7", "ended with code 7")])
def test_a_hook_that_does_not_work_makes_the_test_inconclusive(
    hook: str, reason: str, cluster: LocalCluster, tmp_path: Path
) -> None:
    hooks = f"--hook=kill={hook}", f"--hook=start=touch {tmp_path}/started-{{node}}"
    verdict = verdict_of(command(tmp_path, "kill", 1, "--bootstrap", cluster.nodes[0].kafka, *hooks, "--yes"), 3)
    assert reason in verdict["explanation"]
    assert (tmp_path / f"started-{verdict['faults'][0]['nodes'][0]}").exists()


def test_an_interrupted_test_ends_its_fault_and_removes_its_topic(cluster: LocalCluster, tmp_path: Path) -> None:
    def states() -> set[processes.ProcessState]:
        return set(map(processes.state, cluster.nodes))

    with subprocess.Popen(command(tmp_path, "pause", 3600, "--dir", str(cluster.folder), "--yes")) as test:
        try:
            deadline_s = time.monotonic() + LIMIT_S
            while processes.ProcessState.PAUSED not in states():
                assert time.monotonic() < deadline_s
                time.sleep(0.05)
        finally:
            test.send_signal(signal.SIGINT)
        assert test.wait(2 * LIMIT_S) == 130
    assert states() == {processes.ProcessState.RUNNING}
    assert json.loads((tmp_path / "verdict.json").read_bytes())["result"] == "inconclusive"
    with Admin(cluster.bootstrap) as admin:
        # The node that answers may not have applied the deletion yet.
        deadline_s = time.monotonic() + LIMIT_S
        while left := [each.name for each in admin.topics() if not each.internal]:
            assert time.monotonic() < deadline_s, left
            time.sleep(0.05)


def test_the_next_fault_waits_for_the_topics_of_other_users(monkeypatch: pytest.MonkeyPatch) -> None:
    answers = [{"old-0"}, {"old-0", "orders-3"}, {"old-0"}]
    monkeypatch.setattr(KafkaTargetAdmin, "under_replicated_partitions", AsyncMock(side_effect=answers))

    async def problems() -> list[str]:
        observer = ClusterObserver(HookTarget("", {}), "t", "g", HistoryRecorder())
        return [await observer.wait_until_healthy(0) for _ in answers]

    assert asyncio.run(problems()) == ["", "orders-3 is under-replicated", ""]


def test_a_rolling_upgrade_starts_each_node_with_its_hook(cluster: LocalCluster, tmp_path: Path) -> None:
    local = f"{sys.executable} -m ottla local %s {{node}} --dir {cluster.folder}"
    hooks = f"--hook=stop={local % 'stop'}", f"--hook=upgrade={local % 'start'} && touch {tmp_path}/new-{{node}}"
    addresses = ",".join(each.kafka for each in cluster.nodes)
    workload = "producers = ['kafka', 'publish']"
    upgrade = command(tmp_path, "rolling-upgrade", 0.1, "--bootstrap", addresses, *hooks, "--yes", workload=workload)
    assert any(each.endswith("were not tested: publish.") for each in verdict_of(upgrade, 0)["warnings"])
    assert len(list(tmp_path.glob("new-*"))) == 3


def test_a_service_with_transactions_passes_with_the_kafka_protocol_alone(
    cluster: LocalCluster, tmp_path: Path
) -> None:
    shipping = Path(__file__).parents[3] / "examples/chaos/shipping/shipping.py"
    (tmp_path / "test.toml").write_text(f"""
        seconds = 4
        faults = [{{ kinds = ["kill"], roles = ["app"] }}]
        [app]
        command = "cd {tmp_path} && touch $$.pid && SESSION_SECONDS=6 exec {sys.executable} {shipping} --transactions"
        topics = ["parcels"]
        session_timeout_seconds = 6
        value = "$id"
        results = {{ topic = "shipments", regex = ".+" }}
        dead_letters = "parcels.DLT"
        promise = "exactly-once"
        ordered = true
    """)
    arguments = [sys.executable, "-m", "ottla", "chaos", "run", f"{tmp_path}/test.toml", "--out", str(tmp_path)]
    verdict = verdict_of([*arguments, "--json", "--yes", "--bootstrap", cluster.nodes[0].kafka], 0)
    assert (verdict["checks"]["duplicate-effect"], verdict["checks"]["effect-order"]) == (0, 0)
    assert not any("acks" in warning for warning in verdict["warnings"])
    pids = [file.stem for file in tmp_path.glob("*.pid")]
    assert len(pids) >= 3
    states = subprocess.run(["ps", "-o", "state=", "-p", ",".join(pids)], capture_output=True, text=True, check=False)
    assert set(states.stdout.split()) <= {"Z"}
    with Admin(cluster.bootstrap) as admin:
        for topic in ("parcels", "shipments", "parcels.DLT"):
            admin.delete_topic(topic)
