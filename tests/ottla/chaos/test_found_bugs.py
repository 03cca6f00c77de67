"""Seeds with which the simulator has found bugs. Other changes alter a history, so each bug has a mutant."""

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


def test_a_replaced_coordinator_does_not_return_old_offsets() -> None:
    """Reduced from seed 14 of `random`. With a full disk, a node does not learn that its leaderships have moved."""
    verdict = simulate_scenario(
        """
        seconds = 40
        fault_every = 3
        faults = [{ kinds = ["full-disk"], roles = ["any"] }]
        workload = { partitions = 1, rate = 2, producers = ["grpc"], consumers = [], groups = [], offset_clients = 5 }
        """
    ).verdict
    assert verdict.result == "pass", verdict.explanation
