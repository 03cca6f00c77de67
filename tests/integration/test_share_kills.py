"""The leaders, coordinators and librdkafka's consumers of a share group get SIGKILL again and again."""

import asyncio
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from statistics import median

import pytest

from ottla.chaos.checkers.verdict import Verdict, judge_history
from ottla.chaos.faults.nemesis import Nemesis
from ottla.chaos.history import FaultInjected, History, HistoryEvent, ShareFetchOp, encode_events
from ottla.chaos.run import ChaosRun
from ottla.chaos.scenario import FaultRule, ShareWorkload
from ottla.chaos.scenario_files import load_scenario
from ottla.chaos.shares.worker import KILLED
from ottla.chaos.targets.processes import ProcessTarget

pytestmark = pytest.mark.level("nightly")

ROLES = "leader:0", "share-coordinator", "share-group-coordinator"
KILLS_OF_EACH = 10


@pytest.mark.timeout(1800)
def test_kills_of_nodes_and_consumers_repeat_and_skip_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """With `-s`, it prints the gaps. Those of the group include the producer's, because both begin with a send."""
    scenario = load_scenario(
        "share-groups",
        seed=0,
        seconds=1500,
        shares=ShareWorkload(("kafka",) * 4, actions={"acknowledge": 995, "close": 1, "kill": 4}),
        faults=tuple(FaultRule(("kill",), ROLES, 2, at=number) for number in range(KILLS_OF_EACH)),
    )

    async def run() -> History:
        test = ChaosRun(scenario, ProcessTarget(scenario, tmp_path), "kills")

        async def wait_for_a_client_kill(_nemesis: Nemesis, _time: float) -> None:
            """Pace the faults by the clients instead of the clock, so that any host gets the same number."""
            earlier = len(test.recorder.events)
            while not client_kills(test.recorder.events[earlier:]):  # noqa: ASYNC110
                await asyncio.sleep(0.5)

        monkeypatch.setattr(Nemesis, "_wait_until", wait_for_a_client_kill)
        await test.execute({})
        return History(test.recorder.events)

    history = asyncio.run(run())
    (tmp_path / "history.jsonl").write_bytes(encode_events(history.events))
    verdict = judge_history(history)
    for role in ROLES:
        for client in sorted({downtime.client for downtime in verdict.downtime}):
            gaps = [longest_gap_s(verdict, fault, client) for fault in verdict.faults if fault.role == role] or [0]
            print(f"{role} killed: the gap of {client} has p50 {median(gaps):.2f} s, at most {max(gaps):.2f} s")
    assert verdict.result == "pass", verdict.explanation
    assert Counter(fault.role for fault in verdict.faults) == dict.fromkeys(ROLES, KILLS_OF_EACH)
    assert client_kills(history.events) >= len(verdict.faults)


def client_kills(events: Iterable[HistoryEvent]) -> int:
    """Count the processes that were killed while they had locks."""
    return sum(isinstance(event, ShareFetchOp) and (event.error, event.partition) == (KILLED, 0) for event in events)


def longest_gap_s(verdict: Verdict, fault: FaultInjected, client: str) -> float:
    gaps = (gap for downtime in verdict.downtime if downtime.client == client for gap in downtime.gaps)
    return max((gap.seconds for gap in gaps if gap.fault == fault and gap.start < fault.time), default=0.0)
