"""The handlers of users under simulated faults."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from ottla.chaos.errors import ChaosError
from ottla.chaos.history import AppFinished, HandlerOp
from ottla.chaos.run import ChaosRun
from ottla.chaos.scenario_files import load_scenario, parse_scenario
from ottla.chaos.simulation import SimulationResult, simulate_scenario
from ottla.chaos.targets.hooks import HookTarget
from ottla.simulator.loop import simulate
from tests.support.examples import examples

pytestmark = pytest.mark.level("ci")

SOURCE, SCENARIO = examples("chaos/handlers/")


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)


def simulate_app(source: str) -> SimulationResult:
    Path("billing.py").write_text(source, encoding="utf-8")
    return simulate_scenario(parse_scenario(SCENARIO, seconds=15))


def test_the_documented_app_passes_and_charges_twice_without_its_guard() -> None:
    verdict = simulate_app(SOURCE).verdict
    assert (verdict.result, verdict.checks["app-check"]) == ("pass", 0), verdict.explanation
    verdict = simulate_app(SOURCE.replace("if order.id not in charged", "if True")).verdict
    assert "an order was charged twice" in verdict.explanation


def test_a_batch_handler_passes() -> None:
    source = "import ottla\napp = ottla.App('g')\n@app.listen('orders', batch=9)\ndef take(all: list[bytes]): pass"
    assert simulate_app(source).verdict.result == "pass"


def test_an_app_that_gives_up_every_record_does_not_pass() -> None:
    verdict = simulate_app(SOURCE.replace("charged.append(order.id)", "raise ottla.DeadLetter('no')")).verdict
    assert "No call of a handler succeeded" in verdict.explanation


@pytest.mark.parametrize(("source", "message"), [("", "has no app"), ("1 / 0", "ZeroDivisionError")])
def test_an_invalid_file_is_refused(source: str, message: str) -> None:
    with pytest.raises(ChaosError, match=message):
        simulate_app(source)


def test_an_app_does_not_run_on_a_cluster_of_others() -> None:
    async def prepare() -> None:
        ChaosRun(replace(load_scenario("handlers", seed=0), faults=()), HookTarget("host:1", {}), "topic")

    with pytest.raises(ChaosError, match=r"\[app\] with a Python file is not available on the cluster at host:1"):
        simulate(prepare())


def test_the_default_app_has_retries_and_dead_letters_and_replays() -> None:
    first, second = (simulate_scenario(load_scenario("handlers", seconds=25)) for _ in range(2))
    assert first.verdict.result == "pass", first.verdict.explanation
    assert first.history.of_type(AppFinished)[0].dead_letters[:3] == (22, 45, 68)
    assert {each.status for each in first.history.of_type(HandlerOp) if each.number == 27} == {"fail", "ok"}
    assert first.trace == second.trace
