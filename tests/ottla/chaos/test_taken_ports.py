"""A port that another process has taken is no fault of the cluster under test."""

import asyncio
import random
import socket
from pathlib import Path
from unittest.mock import Mock

import pytest

from ottla.chaos.checkers.verdict import judge_history
from ottla.chaos.history import History
from ottla.chaos.run import ChaosRun
from ottla.chaos.scenario_files import parse_scenario
from ottla.chaos.targets.processes import PORT_ATTEMPTS, ProcessTarget
from ottla.local.layout import HOST, HTTP_OFFSET, PEER_OFFSET
from ottla.local.ports import free_base_port

pytestmark = pytest.mark.level("nightly")

SCENARIO = """
seconds = 1
workload = { rate = 5, producers = ["grpc"], consumers = [], groups = [] }
faults = [{ kinds = ["pause"], at = 0, seconds = 0.5 }]
"""


@pytest.mark.parametrize("is_explicit", [False, True], ids=["chosen by the test", "chosen by the user"])
def test_a_taken_port_is_not_a_crash(is_explicit: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    bases = [free_base_port(3, random.Random()) for _ in range(PORT_ATTEMPTS)]
    monkeypatch.setattr("ottla.chaos.targets.processes.free_base_port", Mock(side_effect=bases))
    taken = bases[0] + HTTP_OFFSET + 2
    listeners = f"HTTP://{HOST}:{taken},GRPC://{HOST}:{bases[0] + 1},PEER://{HOST}:{bases[0] + PEER_OFFSET + 1}"
    scenario = parse_scenario(SCENARIO, seed=1, node_config={"listeners": listeners} if is_explicit else None)

    async def run() -> History:
        test = ChaosRun(scenario, ProcessTarget(scenario, tmp_path), "ports")
        await test.execute({})
        return History(test.recorder.events)

    with socket.create_server((HOST, taken)):
        verdict = judge_history(asyncio.run(run()))
    assert verdict.result == ("inconclusive" if is_explicit else "pass"), verdict.explanation
    assert (f"cannot listen on {HOST}:{taken}" in verdict.explanation) == is_explicit
    assert not list(tmp_path.glob("cluster-*"))
