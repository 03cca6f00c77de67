"""Seeds with which the simulator has found bugs. Each has a unit test, too, because other changes alter a history."""

import pytest

from ottla.chaos.scenario_files import load_scenario
from ottla.chaos.simulation import simulate_scenario

pytestmark = pytest.mark.extended


def test_files_that_are_deleted_on_one_node_do_not_delete_records_on_the_others() -> None:
    verdict = simulate_scenario(load_scenario("corruption", seed=35)).verdict
    assert verdict.result == "pass", verdict.explanation


@pytest.mark.parametrize("seed", [2, 32])
def test_a_leader_with_damaged_records_is_replaced(seed: int) -> None:
    verdict = simulate_scenario(load_scenario("corruption", seed=seed)).verdict
    assert verdict.result == "pass", verdict.explanation
