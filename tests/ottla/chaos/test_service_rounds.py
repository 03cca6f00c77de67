"""A service gets a full round of faults, and an outage that makes its sends fail."""

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from ottla.chaos.apps.sdk import SdkAppReader
from ottla.chaos.checkers.verdict import judge_history
from ottla.chaos.errors import ChaosError
from ottla.chaos.faults.plan import plan_faults
from ottla.chaos.faults.support import check_supported
from ottla.chaos.history import FaultInjected, History, RunStarted, TopicDescribed
from ottla.chaos.run import ChaosRun
from ottla.chaos.scenario_files import parse_scenario
from ottla.chaos.targets.simulated import SimulatedTarget
from ottla.cli.chaos.real_run import confirm_faults
from ottla.client.errors import ClientError
from ottla.client.producer import Producer
from ottla.client.records import ConsumerRecord
from ottla.simulator.loop import simulate
from ottla.test_cluster.nodes import Action
from tests.ottla.chaos.histories import poll, send
from tests.ottla.chaos.test_services import Billing
from tests.support.bad_services import history, result, sent

APP = """
[app]
command = "billing"
instances = 1
group = "billing"
quiet_seconds = 3
keys = 1
value = "$id"
results = { topic = "invoices", regex = ".+" }
"""
RESTART = 'seconds = 1\nfaults = [{ kinds = ["restart"], roles = ["app", "leader"] }]\n'
OUTAGE = "delivery_timeout_seconds = 3\n"
LIMITS = """longest_pause_seconds = 7.5
[workload]
rate = 2
producers = ["grpc"]
consumers = ["grpc"]
groups = []
[guarantees]
downtime_seconds = 5
read_downtime_seconds = 5
availability = 0.9
"""


class ImpatientBilling(Billing):
    """Its sends fail after three seconds."""

    def __init__(self, *, retries: bool) -> None:
        super().__init__(work_s=0.03)
        self._retries, self._may_run = retries, asyncio.Event()
        self.failed_sends = 0

    async def perform(self, action: Action, instance: str) -> None:
        (self._may_run.clear if action == "pause" else self._may_run.set)()
        if action not in ("pause", "resume"):
            await super().perform(action, instance)

    async def _handle(self, queue: asyncio.Queue[ConsumerRecord], _producer: Producer) -> None:
        async with Producer(self._bootstrap, delivery_timeout_s=3) as producer:
            while True:
                record = await queue.get()
                await asyncio.sleep(self._work_s)
                await self._may_run.wait()
                while not await self._send(producer, record) and self._retries:
                    pass
                queue.task_done()

    async def _send(self, producer: Producer, record: ConsumerRecord) -> bool:
        try:
            await producer.send_and_wait("invoices", record.value, key=record.key)
        except ClientError:
            self.failed_sends += 1
            return False
        return True


@pytest.mark.level("ci")
@pytest.mark.parametrize(
    ("retries", "outage", "anomalies"),
    [(False, OUTAGE, {"unhandled"}), (True, OUTAGE, set()), (False, "", set())],
    ids=["ignores", "retries", "no outage"],
)
def test_only_the_outage_shows_an_ignored_send_error(
    retries: bool, outage: str, anomalies: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ottla.chaos.run.check_supported", lambda *_: None)
    scenario, billing = parse_scenario(RESTART + APP + outage + LIMITS, seed=1), ImpatientBilling(retries=retries)

    async def run() -> History:
        test = ChaosRun(scenario, SimulatedTarget(scenario, 1), "chaos", billing)
        await test.execute({})
        return History(test.recorder.events)

    events = simulate(run())
    verdict = judge_history(events)
    assert verdict.result == ("fail" if anomalies else "pass"), verdict.explanation
    assert {anomaly.name for anomaly in verdict.anomalies} == anomalies
    assert [fault.role for fault in verdict.faults] == ["app", "app", "leader", *["all"] * bool(outage)]
    assert bool(billing.failed_sends) == bool(outage)
    assert any(warning.startswith("Failed sends") for warning in verdict.warnings) == (not outage)
    if outage:
        plain = (
            replace(each, fails_sends=False) if isinstance(each, FaultInjected) else each for each in events.events
        )
        checks = judge_history(History(plain)).checks
        assert [name for name in ("downtime", "availability", "app-pause") if not checks[name]] == []


@pytest.mark.level("ci")
@pytest.mark.parametrize(
    ("after", "is_tested"),
    [({"old", "new"}, True), ({"new"}, False), (ClientError("timed out"), False)],
    ids=["kept", "replaced", "unknown"],
)
def test_the_outage_has_tested_sends_only_if_the_group_has_kept_its_members(
    after: set[str] | ClientError, is_tested: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ottla.chaos.run.check_supported", lambda *_: None)
    monkeypatch.setattr(SdkAppReader, "members", AsyncMock(side_effect=[{"old"}, after]))
    scenario = parse_scenario(RESTART.replace(', "leader"', "") + APP + OUTAGE + LIMITS, seed=1)

    async def run() -> History:
        test = ChaosRun(scenario, SimulatedTarget(scenario, 1), "chaos", ImpatientBilling(retries=True))
        await test.execute({})
        return History(test.recorder.events)

    verdict = judge_history(simulate(run()))
    assert verdict.result == "pass", verdict.explanation
    assert any(warning.startswith("Failed sends") for warning in verdict.warnings) != is_tested


@pytest.mark.parametrize("seconds", [1, 300])
def test_one_round_is_required_whatever_the_time(seconds: int) -> None:
    rules = """faults = [
        { kinds = ["pause", "restart"], roles = ["controller", "any"] },
        { kinds = ["kill"], roles = ["node:1", "node:2"], once = true },
        { kinds = ["kill"], roles = ["coordinator"], at = 50 },
    ]"""
    plan = plan_faults(parse_scenario(f"seconds = {seconds}\n{rules}{APP}"), 0)
    required = [(fault.kind, fault.role) for fault in plan if fault.is_required]
    assert len(required) == len(set(required)) == 6
    assert (len(plan) > 6) == (seconds > 1)
    without_service = plan_faults(parse_scenario(f"seconds = {seconds}\n{rules}"), 0)
    assert all(fault.at < seconds and not fault.is_required for fault in without_service)


@pytest.mark.parametrize(
    ("roles", "is_lost", "expected"),
    [
        (["app"], False, "pass"),
        (["app", "leader"], False, "inconclusive"),
        (["app", "app"], False, "inconclusive"),
        (["app", "leader"], True, "fail"),
    ],
)
def test_an_incomplete_round_cannot_pass(roles: list[str], is_lost: bool, expected: str) -> None:
    events = history(committed=3) if is_lost else history(result(2, 5))
    required = tuple(("kill", role) for role in roles)
    verdict = judge_history(
        History(replace(each, required_faults=required) if isinstance(each, RunStarted) else each for each in events)
    )
    assert verdict.result == expected
    assert (f"did not run kill on {roles[-1]}" in verdict.explanation) == (expected == "inconclusive")


@pytest.mark.parametrize(("unavailable_s", "expected"), [(12, "pass"), (28, "inconclusive")])
def test_an_outage_that_outlasts_the_session_cannot_pass(unavailable_s: float, expected: str) -> None:
    outage = FaultInjected(18, 10, "kill", "all", (1,), "the node stopped responding", fails_sends=True)
    events = history(
        result(2, 5),
        outage,
        send(10, "3d", took=unavailable_s),
        poll(40, "3d", "final"),
        delivery_timeout_seconds=3,
        session_timeout_seconds=30,
    )
    verdict = judge_history(History(events))
    assert verdict.result == expected, verdict.explanation


def hooks(*actions: str) -> Any:
    return SimpleNamespace(target_type="hooks", actions=frozenset(actions), description="Kafka")


@pytest.mark.parametrize("session_s", [6, 45])
def test_the_plan_shows_the_outage_and_the_duration(session_s: int, capsys: pytest.CaptureFixture[str]) -> None:
    scenario = parse_scenario(f"{RESTART}{APP}{OUTAGE}session_timeout_seconds = {session_s}")
    confirm_faults(scenario, hooks("kill", "stop", "start"), None, yes=True)
    plan = capsys.readouterr().err
    assert "ALL NODES at once: for 8 s" in plan
    assert "Expected duration: about 32 s" in plan
    assert ("session timeout at least 23 s" in plan) == (session_s == 6)


def test_the_outage_needs_its_hooks() -> None:
    check_supported(parse_scenario(RESTART + APP), hooks("stop", "start"))
    with pytest.raises(ChaosError, match=r"`delivery_timeout_seconds`.*--hook 'kill=COMMAND'"):
        check_supported(parse_scenario(RESTART + APP + OUTAGE), hooks("stop", "start"))


@pytest.mark.parametrize(
    ("kind", "fails_sends", "is_blamed"), [("kill", True, False), ("kill", False, False), ("lose-data", False, True)]
)
def test_one_replica_is_blamed_for_a_loss_only_if_its_disk_was_damaged(
    kind: str, fails_sends: bool, is_blamed: bool
) -> None:
    fault = FaultInjected(28, 20, kind, "all", (1,), "the node stopped responding", fails_sends=fails_sends)
    events = history(TopicDescribed(0, "orders", 1, {}), result(2, 5), sent(19), fault, committed=20)
    verdict = judge_history(History(events))
    assert (verdict.result, bool(verdict.weak_settings)) == ("fail", is_blamed)
