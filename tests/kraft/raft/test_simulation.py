"""Thousands of random schedules: the invariants hold after every event, and the nodes converge when all faults end.

To repeat one, call `simulate(seed)`. Hypothesis shrinks a failure to a short schedule, which can be copied into a test.
"""

import random

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.kraft.raft.schedules import Act, random_acts
from tests.kraft.raft.simulation import Simulation
from tests.support.seeds import seeds

ACTS = 80
SEEDS = 600
SEEDS_PER_TEST = 50


def simulate(seed: int) -> Simulation:
    """Run a random schedule of work and faults, then end all faults and check that the nodes converge."""
    rng = random.Random(seed)
    voters, spares = rng.choice((1, 2, 3, 3, 3, 5)), rng.choice((0, 1, 2))
    simulation = Simulation(seed, voters=voters, spares=spares)
    simulation.play(random_acts(rng, ACTS, voters + spares))
    simulation.converge()
    return simulation


def test_a_node_that_late_votes_elect_in_an_outdated_term_does_no_harm() -> None:
    terms = [term for _, term, _ in simulate(202701080514).leader_changes]
    assert terms[:3] == [1, 3, 2]


@pytest.mark.parametrize("first", seeds(SEEDS, step=SEEDS_PER_TEST))
def test_random_schedules_keep_all_invariants_and_converge(first: int) -> None:
    committed = reads = events = lost = 0
    for seed in range(first, first + SEEDS_PER_TEST):
        try:
            simulation = simulate(seed)
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from error
        committed += simulation.ghost.last_committed
        reads += simulation.ghost.completed_reads
        events += simulation.events
        lost += simulation.seen["lost folders"]
    # Schedules in which little happens prove nothing.
    assert committed > 20 * SEEDS_PER_TEST
    assert reads > SEEDS_PER_TEST
    assert events > 200 * SEEDS_PER_TEST
    assert lost > SEEDS_PER_TEST // 10


def test_equal_seeds_have_equal_results() -> None:
    traces = []
    for _ in range(2):
        simulation = Simulation(7, voters=3, spares=1, trace=True)
        simulation.play(random_acts(random.Random(7), 60, 4))
        traces.append((simulation.sent, simulation.leader_changes))
    assert traces[0] == traces[1]


NODES = 4
_node = st.integers(0, NODES - 1)


def _acts(name: str, *arguments: st.SearchStrategy[int]) -> st.SearchStrategy[Act]:
    after = st.sampled_from((0, 1, 3, 10, 30, 100, 300, 1000))
    return st.builds(Act, after, st.just(name), st.tuples(*arguments))


schedules = st.lists(
    st.one_of(
        _acts("propose", st.integers(1, 6)),
        _acts("propose", st.integers(1, 6)),
        _acts("read"),
        _acts("crash", _node),
        _acts("restart", _node),
        _acts("bounce", _node),
        _acts("block", _node, _node),
        _acts("isolate", _node),
        _acts("split", st.integers(0, (1 << NODES) - 1)),
        _acts("heal"),
        _acts("network", st.sampled_from((0, 30)), st.sampled_from((0, 20)), st.sampled_from((5, 400))),
        _acts("disk", _node, st.sampled_from((0, 20, 300))),
        _acts("hint", _node, _node),
        _acts("transfer", _node),
        _acts("snapshot", _node),
        _acts("change", st.integers(0, 3), _node),
        _acts("lose", _node),
        _acts("readmit", _node),
    ),
    max_size=60,
)


@settings(max_examples=150, deadline=None, suppress_health_check=list(HealthCheck))
@given(schedule=schedules, seed=st.integers(0, 1000))
def test_schedules_of_hypothesis_keep_all_invariants_and_converge(schedule: list[Act], seed: int) -> None:
    simulation = Simulation(seed, voters=3, spares=NODES - 3)
    simulation.run(2000)
    simulation.play(schedule)
    simulation.converge()
