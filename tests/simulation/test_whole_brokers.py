"""Whole brokers under random faults: every acknowledged record is kept, once, in order; nothing read is taken back.

A failure names its seed: `simulate(run_scenario(seed))` repeats it exactly.
"""

import os
import subprocess
import sys
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ottla.lab.loop import simulate
from ottla.lab.schedules import DRAWN, ScheduledFault
from tests.seeds import scaled, seeds
from tests.simulation.scenario import Outcome, run_scenario

# Chunks, so that pytest-xdist can spread them.
CHUNK = 10


def run(seed: int, nodes: int = 3) -> Outcome:
    try:
        return simulate(run_scenario(seed, nodes=nodes))
    except BaseException as error:
        error.add_note(f"seed {seed}, {nodes} nodes")
        raise


@pytest.mark.parametrize("first", seeds(200, step=CHUNK))
def test_nothing_acknowledged_is_lost_under_random_faults(first: int) -> None:
    assert sum(run(seed).acked for seed in range(first, first + CHUNK)) > 0


@pytest.mark.level("ci")
@pytest.mark.parametrize("first", seeds(3 * CHUNK, first=1000, step=CHUNK))
def test_a_single_node_keeps_what_it_acknowledged_through_power_losses(first: int) -> None:
    """R12, S5: no other replica has the records."""
    assert sum(run(seed, nodes=1).acked for seed in range(first, first + CHUNK)) > 0


@pytest.mark.parametrize("seed", seeds(10, first=2000))
def test_five_nodes_keep_acknowledged_records(seed: int) -> None:
    run(seed, nodes=5)


@pytest.mark.level("ci")
@pytest.mark.parametrize("seed", [3, 17])
def test_equal_seeds_make_equal_runs(seed: int) -> None:
    assert run(seed) == run(seed)


@pytest.mark.level("ci")
def test_a_run_does_not_depend_on_hash_seeds() -> None:
    """Otherwise a seed that fails in one process could not be reproduced in another."""
    script = (
        "import structlog; structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(50))\n"
        "from ottla.lab.loop import simulate\n"
        "from tests.simulation.scenario import run_scenario\n"
        "print([simulate(run_scenario(seed)) for seed in (5, 6)])\n"
    )
    outputs = {
        subprocess.run(
            [sys.executable, "-c", script],
            env={**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": os.pathsep.join(sys.path)},
            capture_output=True,
            text=True,
            check=True,
            timeout=120,
        ).stdout
        for hash_seed in ("1", "2")
    }
    assert len(outputs) == 1
    assert "trace" in outputs.pop()


def scheduled(at_s: float, drawn: tuple[type[Any], int], *nodes: int) -> ScheduledFault:
    kind, count = drawn
    return ScheduledFault(at_s, kind, *nodes[:count])


FAULTS = st.lists(
    st.builds(
        scheduled,
        st.floats(0.0, 3.0),
        st.sampled_from(list(dict.fromkeys(DRAWN))),
        st.integers(-1, 3),
        st.integers(-1, 3),
    ),
    max_size=10,
)


@settings(max_examples=scaled(12), deadline=None)
@given(faults=FAULTS, seed=st.integers(0, 3))
def test_no_schedule_of_faults_breaks_a_promise(faults: list[ScheduledFault], seed: int) -> None:
    """Schedules are data, so hypothesis can shrink a failing one."""
    simulate(run_scenario(seed, faults, seconds=3.0))
