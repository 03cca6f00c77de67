"""Whole brokers under random faults, also several on one node: no record is lost, duplicated or taken back."""

import pytest
from msgspec.structs import replace

from ottla.simulator.loop import simulate
from tests.simulation.chaos import NODE_FAULTS, random_faults, run_scenario
from tests.support.seeds import seeds

CHUNK = 7


@pytest.mark.parametrize("first", seeds(140, step=CHUNK))
@pytest.mark.level("ci")
def test_nothing_acknowledged_is_lost_under_random_faults(first: int) -> None:
    for seed in range(first, first + CHUNK):
        simulate(run_scenario(replace(random_faults(seed, 5), nodes=5 if seed % 10 == 9 else 3)))


@pytest.mark.level("ci")
@pytest.mark.parametrize("seed", seeds(40, first=1000))
def test_a_single_node_keeps_what_it_acknowledged_through_power_losses(seed: int) -> None:
    """R12, S5: no other replica has the records."""
    simulate(run_scenario(replace(random_faults(seed, 5, NODE_FAULTS), nodes=1)))
