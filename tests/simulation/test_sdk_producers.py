"""SDK producers keep their guarantees under random faults.

A failure names its seed: `simulate(run_producers(seed))` repeats it exactly.
"""

import pytest

from ottla.lab.loop import simulate
from tests.seeds import seeds
from tests.simulation.sdk_producers import run_producers

CHUNK = 2
LATE_ATTEMPTS = (14,)
"""Seeds in which timed-out records arrived after later ones, whose new producer id did not fence the old one."""


def run(seed: int) -> tuple[int, int]:
    try:
        return simulate(run_producers(seed))
    except BaseException as error:
        error.add_note(f"seed {seed}")
        raise


@pytest.mark.parametrize("first", seeds(12, step=CHUNK))
def test_a_producer_keeps_its_promises_under_random_faults(first: int) -> None:
    outcomes = [run(seed) for seed in range(first, first + CHUNK)]
    assert all(acked > 0 for acked, _ in outcomes)


@pytest.mark.parametrize("seed", LATE_ATTEMPTS)
def test_a_given_up_record_never_arrives_after_a_later_one(seed: int) -> None:
    run(seed)


@pytest.mark.level("ci")
def test_equal_seeds_make_equal_runs_of_producers() -> None:
    assert run(1) == run(1)
