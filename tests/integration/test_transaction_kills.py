"""Transaction coordinators, leaders and librdkafka's producers get SIGKILL again and again."""

import asyncio
from collections import Counter
from pathlib import Path

import pytest
from msgspec.structs import replace

from ottla.chaos.checkers.verdict import judge_history
from ottla.chaos.faults.nemesis import Nemesis
from ottla.chaos.history import History, TransactionOp, encode_events
from ottla.chaos.run import ChaosRun
from ottla.chaos.scenario import FaultRule
from ottla.chaos.scenario_files import load_scenario
from ottla.chaos.targets.processes import ProcessTarget

pytestmark = pytest.mark.level("nightly")

ROLES = "transaction-coordinator", "transaction-leader"
KILLS_OF_EACH = 34


@pytest.mark.timeout(1800)
def test_a_hundred_kills_lose_duplicate_and_tear_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    scenario = load_scenario("transactions", seed=0, seconds=1500)
    assert scenario.transactions is not None
    workload = replace(
        scenario.transactions, endings={"commit": 75, "abort": 12, "zombie": 2, "kill": 10, "abandon": 1}
    )
    kills = tuple(FaultRule(("kill",), ROLES, 0.5, at=number) for number in range(KILLS_OF_EACH))
    scenario = replace(scenario, transactions=workload, faults=kills)

    async def run() -> History:
        test = ChaosRun(scenario, ProcessTarget(scenario, tmp_path), "kills")

        async def wait_for_a_client_kill(_nemesis: Nemesis, _time: float) -> None:
            """Pace the faults by the clients instead of the clock, so that any host gets the same number."""
            while 2 * client_kills(history := History(test.recorder.events)) < len(history.faults) + 1:  # noqa: ASYNC110
                await asyncio.sleep(0.5)

        monkeypatch.setattr(Nemesis, "_wait_until", wait_for_a_client_kill)
        await test.execute({})
        return History(test.recorder.events)

    history = asyncio.run(run())
    (tmp_path / "history.jsonl").write_bytes(encode_events(history.events))
    verdict = judge_history(history)
    assert verdict.result == "pass", verdict.explanation
    assert Counter(fault.role for fault in verdict.faults) == dict.fromkeys(ROLES, KILLS_OF_EACH)
    assert client_kills(history) >= KILLS_OF_EACH


def client_kills(history: History) -> int:
    """Count the processes that were killed in the middle of a transaction."""
    return sum(
        transaction.client.endswith("kafka") and transaction.error == "the client was killed"
        for transaction in history.of_type(TransactionOp)
    )
