"""Counters rise by exactly one through faults. tests/mutants/conditional.toml has bugs for these tests."""

import pytest

from ottla.chaos.counters.increments import Increment, Increments, Place
from ottla.chaos.scenario import ChaosScenario, CounterWorkload, FaultRule, Guarantees, Workload
from ottla.chaos.simulation import simulate_scenario

ONE, TWO = ((0, 0), Increment("a", 1, "first")), ((0, 1), Increment("a", 2, "second"))
Records = set[tuple[Place, Increment]]


@pytest.mark.level("ci")
def test_counters_lose_no_update_through_a_failover() -> None:
    scenario = ChaosScenario(
        seconds=8,
        workload=Workload(partitions=1, rate=1, producers=("grpc",), consumers=(), groups=()),
        counters=CounterWorkload(),
        faults=(FaultRule(("isolate",), ("leader",), 3, at=2),),
        guarantees=Guarantees(15),
    )
    verdict = simulate_scenario(scenario).verdict
    assert (verdict.result, verdict.checks["lost-update"]) == ("pass", 0), verdict.explanation


@pytest.mark.parametrize(
    ("increments", "log", "is_compacted", "problem"),
    [
        (Increments(acknowledged={ONE}), {ONE, TWO}, False, ""),
        (Increments(), {ONE, ((0, 1), Increment("a", 1, "second"))}, False, "from 1 to 1"),
        (Increments(), {ONE, ((0, 1), ONE[1])}, False, "from 1 to 1"),
        (Increments(aborted={TWO[1]}), {ONE, TWO}, False, "although it was ABORTED"),
        (Increments(acknowledged={ONE}), {TWO}, False, "the log lacks it"),
        (Increments(read={ONE}), {TWO}, True, ""),
        (Increments(acknowledged={TWO}), {ONE}, True, "the log lacks it"),
        (Increments(shown={ONE[1]}), {TWO}, True, ""),
        (Increments(shown={ONE[1]}), {TWO}, False, "the log lacks it"),
        (Increments(shown={TWO[1]}), {ONE}, True, "the log lacks it"),
        (Increments(shown={ONE[1], Increment("a", 1, "other")}), {TWO}, True, "from 1 to 1"),
        (Increments(shown={ONE[1]}, aborted={ONE[1]}), {TWO}, True, "although it was ABORTED"),
    ],
)
def test_the_check(increments: Increments, log: Records, is_compacted: bool, problem: str) -> None:
    problems = list(increments.problems(log, is_compacted=is_compacted))
    assert [problem in text for text in problems] == ([True] if problem else [])
