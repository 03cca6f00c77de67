"""Kills wait for the moments around a commit, which the test sees in the offsets of the service's group."""

from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from ottla.chaos.apps.backlog import RATE_MAX, SIZE_MAX, SIZE_MIN, Backlog
from ottla.chaos.apps.groups import GroupSearch
from ottla.chaos.apps.service import ServiceUnderTest
from ottla.chaos.checkers.coverage import warnings_about_kills
from ottla.chaos.checkers.ledger import Ledger
from ottla.chaos.checkers.verdict import judge_history
from ottla.chaos.errors import ChaosError
from ottla.chaos.faults.plan import MOMENTS, plan_faults
from ottla.chaos.history import (
    AppRecordSent,
    AppResultSeen,
    FaultInjected,
    History,
    KillAimed,
    RunStarted,
    WarningRaised,
)
from ottla.chaos.recorder import HistoryRecorder
from ottla.chaos.scenario_files import parse_scenario
from ottla.client.errors import ClientError
from ottla.simulator.loop import simulate
from tests.support.bad_services import history, result


@pytest.mark.parametrize(
    ("rule", "keys", "moments"),
    [
        ("", 'value = "$id"', MOMENTS["kill"]),
        (", once = true", 'value = "$id"', MOMENTS["kill"][:1]),
        (', at = 0 }, { kinds = ["kill"], roles = ["app"], at = 1', 'value = "$id"', MOMENTS["kill"][:2]),
        ("", 'input = { command = "order" }', (None,)),
    ],
)
def test_a_round_has_both_aimed_kills(rule: str, keys: str, moments: tuple[str | None, ...]) -> None:
    text = f'faults = [{{ kinds = ["kill"], roles = ["app"]{rule} }}]\n'
    scenario = parse_scenario(f'{text}[app]\ncommand = "a"\nresults = {{ command = "b" }}\n{keys}', seed=1)
    assert tuple(fault.moment for fault in plan_faults(scenario, 1) if fault.is_required) == moments
    history = History(FaultInjected(2, 1, "kill", "app", (), "") for _ in moments)
    assert scenario.service is not None
    assert bool(list(warnings_about_kills(history, scenario.service))) == (len(moments) == 1)


def test_a_round_restarts_all_instances_during_work_and_then_one() -> None:
    text = 'faults = [{ kinds = ["restart"], roles = ["app"] }]\n'
    scenario = parse_scenario(f'{text}[app]\ncommand = "a"\nresults = {{ command = "b" }}\nvalue = "$id"', seed=1)
    assert [fault.moment for fault in plan_faults(scenario, 1) if fault.is_required] == ["during work", None]
    assert [backlog_of(counts).is_at_work() for counts in ((5, 30), (0, 30), (30, 1))] == [True, False, False]


def backlog_of(*partitions: tuple[int, int], age_s: float = 10) -> Backlog:
    """Each partition has so many finished and waiting inputs, from offset 100 on."""
    ledger = Ledger(1)
    for partition, (finished, waiting) in enumerate(partitions):
        for number in range(finished + waiting):
            ledger.add(AppRecordSent(0, number, "", f"{partition}-{number}", 0, partition, 100 + number))
        for number in range(finished):
            ledger.add(AppResultSeen(age_s, f"{partition}-{number}", 1, age_s))
    return Backlog(ledger, 0, age_s)


def test_only_a_new_commit_within_the_backlog_of_a_busy_partition_counts() -> None:
    backlog = backlog_of((5, 30), (30, 2))
    assert backlog.is_after_commit({0: 90}, {0: 105})
    assert not backlog.is_after_commit({0: 105}, {0: 105})
    assert not backlog.is_after_commit({0: 90}, {0: 100})
    assert not backlog.is_after_commit({1: 90}, {1: 130})
    assert not backlog_of((5, 30), age_s=0.1).is_after_commit({0: 90}, {0: 105})


def test_a_commit_is_far_ahead_if_its_inputs_outlast_the_start_of_a_kill() -> None:
    backlog = backlog_of((40, 60))
    assert [backlog.is_commit_far_ahead({0: offset}) for offset in (140, 150, 151)] == [False, False, True]


def test_a_service_has_kept_up_only_if_it_has_finished_the_highest_rate_over_the_whole_time() -> None:
    counts = (40, 0), (RATE_MAX, 0), (3 * RATE_MAX - 300, 300)
    assert [backlog_of(partition, age_s=3).has_kept_up() for partition in counts] == [False, False, True]
    assert not backlog_of((SIZE_MIN, 0), age_s=0.01).has_kept_up()


def test_a_result_is_ahead_of_its_commit_until_the_next_offset_is_committed() -> None:
    assert backlog_of((5, 30)).is_before_commit({0: 104})
    assert not backlog_of((5, 30)).is_before_commit({0: 105})


def test_the_backlog_follows_the_speed_of_the_service_within_limits() -> None:
    assert backlog_of((0, SIZE_MIN)).missing_inputs(3) == 0
    assert backlog_of((50, SIZE_MIN)).missing_inputs(3) == 47
    assert backlog_of((50, SIZE_MIN)).missing_inputs(3, is_deep=True) == 97
    assert backlog_of((2 * SIZE_MAX, 0)).missing_inputs(0) == SIZE_MAX
    assert backlog_of((RATE_MAX, 0), age_s=1).missing_inputs(0) == SIZE_MIN


@pytest.mark.parametrize(("round_trip_s", "missing"), [(0, SIZE_MIN), (0.3, SIZE_MIN + 1)])
def test_the_backlog_is_larger_if_the_cluster_responds_slowly(round_trip_s: float, missing: int) -> None:
    ledger = Ledger(1)
    ledger.add(AppRecordSent(round_trip_s, 0, "", "1", 0, 0, 0))
    ledger.add(AppResultSeen(1, "1", 1, 1))
    assert Backlog(ledger, 0, 3).missing_inputs(0) == missing


def search(named: str, **commits_at: float) -> tuple[str, str, float]:
    """Return the group, the warnings and the duration. Each group has an old offset until it commits."""

    async def run() -> tuple[str, str, float]:
        recorder, reader = HistoryRecorder(), AsyncMock()
        reader.groups.return_value = [*commits_at]
        reader.committed.side_effect = lambda group, _: {0: 7 + (recorder.now() >= commits_at.get(group, 99))}
        groups = GroupSearch(reader, "orders", [AppRecordSent(0, 0, "", "1", 0, 0, 7)], recorder)
        if named:
            await groups.check_group(named)
        group = named or await groups.find_group()
        warnings = History(recorder.events).of_type(WarningRaised)
        return group, " ".join(warning.text for warning in warnings), recorder.now()

    return simulate(run())


def test_a_group_is_found_only_if_no_other_reads_the_topic() -> None:
    assert search("", billing=5, abandoned=99)[0] == "billing"
    group, warnings, _ = search("", audit=0, billing=5)
    assert not group
    assert "the groups audit, billing read orders" in warnings


def test_only_a_wrong_group_is_reported() -> None:
    assert search("billing", billing=0, abandoned=99) == ("billing", "", 0)
    assert "and only the group billing reads orders" in search("abandoned", billing=0, abandoned=99)[1]
    with pytest.raises(ChaosError, match="the group invoicing does not exist, and only the group billing reads"):
        search("invoicing", billing=0)


@pytest.mark.parametrize(
    ("rule", "outcomes", "expected"),
    [
        ("", ["missed", "landed"], "pass"),
        ("", ["missed", "too fast"], "inconclusive"),
        ("", ["too fast"], "pass"),
        (", once = true", ["missed"], "pass"),
    ],
)
def test_a_pass_needs_a_kill_after_a_commit_if_the_service_had_a_backlog(
    rule: str, outcomes: list[Any], expected: str
) -> None:
    text = f'faults = [{{ kinds = ["kill"], roles = ["app"]{rule} }}]\n'
    scenario = parse_scenario(f'{text}[app]\ncommand = "a"\nresults = {{ command = "b" }}\nvalue = "$id"')
    events = history(result(2, 5), *(KillAimed(3, outcome, "Slow it down.") for outcome in outcomes))
    verdict = judge_history(
        History(replace(event, scenario=scenario) if isinstance(event, RunStarted) else event for event in events)
    )
    assert verdict.result == expected
    assert verdict.explanation.endswith("Slow it down.") == (expected == "inconclusive")
    assert ("after a commit was not tested" in verdict.explanation) == (outcomes == ["too fast"])
    assert max(fault.repeats for fault in plan_faults(scenario, 1)) == (0 if rule else 3)


@pytest.mark.parametrize("error", [ClientError("timed out"), None], ids=["no offsets", "no acknowledged inputs"])
def test_a_service_on_a_slow_cluster_is_not_called_too_fast(error: ClientError | None) -> None:
    text = 'faults = [{ kinds = ["kill"], roles = ["app"] }]\n[app]\ncommand = "a"\ngroup = "billing"\n'
    scenario = parse_scenario(f'{text}results = {{ topic = "invoices", key = true }}\nvalue = "$id"')

    async def aim() -> None:
        recorder = HistoryRecorder()
        service = ServiceUnderTest(scenario, Mock(), Mock(), "run", recorder)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(service, "_committed", AsyncMock(side_effect=error, return_value={}))
            patch.setattr(service, "_input", AsyncMock(unanswered=SIZE_MIN), raising=False)
            assert not await service.wait_for_moment("after a commit")
        assert [attempt.outcome for attempt in History(recorder.events).of_type(KillAimed)] == ["missed"]
        assert service.should_aim_again()

    simulate(aim())
