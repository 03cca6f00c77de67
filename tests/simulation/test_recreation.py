"""Deletion and recreation of a topic's name under faults (bugs.md I8, KAFKA-12257)."""

import pytest

from ottla.chaos.scenario import FaultRule
from ottla.simulator.loop import simulate
from tests.simulation.chaos import random_faults, scheduled
from tests.simulation.recreation import run_recreation
from tests.support.seeds import seeds

CHUNK = 10


@pytest.mark.parametrize("first", seeds(30, step=CHUNK))
@pytest.mark.level("ci")
def test_a_recreated_topic_shares_nothing_with_the_one_before(first: int) -> None:
    lives = [simulate(run_recreation(random_faults(seed, 4))) for seed in range(first, first + CHUNK)]
    assert max(lives) > 1, "no topic was ever deleted and made again: this proved nothing"


def test_a_node_that_slept_through_the_deletion_takes_part_in_the_new_topic() -> None:
    """The old log is in the folder that the new one needs. It is removed because no topic has its id any more."""
    faults = [FaultRule(("kill",), ("node:3",), 2.7, at=0.3)]
    assert simulate(run_recreation(scheduled(7, 5, faults))) > 2
