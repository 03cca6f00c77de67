"""The progress that a node reports to the chaos test that started it."""

import asyncio

import msgspec
import pytest

from ottla.chaos.targets.impairments import Impairment
from ottla.chaos.targets.node_process import ImpairedPlatform, NodeProgress
from ottla.common.concurrency import run_until_first_ends
from ottla.simulator.loop import simulate


def test_a_node_that_ends_at_the_first_hit_of_a_fault_reports_it(capsys: pytest.CaptureFixture[str]) -> None:
    """Otherwise the fault seems to have no effect, and the test is inconclusive."""
    platform = ImpairedPlatform(1)
    platform._impairments.set_fault(7, [Impairment("failing-sync", 1)])

    async def run_node() -> None:
        platform._impairments.hit("failing-sync", 1)

    simulate(run_until_first_ends(platform._report_progress(asyncio.Event()), run_node()))
    assert msgspec.json.decode(capsys.readouterr().out, type=NodeProgress).hits == {7: 1}
