"""Classic groups under seeded faults. A failure prints its seed; `simulate(seed)` replays it."""

from collections import Counter

import pytest

from tests.support.classic_group_simulation import simulate
from tests.support.seeds import seeds

SEEDS = 200
CHUNK = 50
LEAST = {"commits": 1000, "moves": 200, "REBALANCE_IN_PROGRESS": 100, "fenced": 10, "ILLEGAL_GENERATION": 2}


@pytest.mark.parametrize("first", seeds(SEEDS, step=CHUNK))
def test_commits_and_ownership_survive_random_faults(first: int) -> None:
    seen: Counter[str] = Counter()
    for seed in range(first, first + CHUNK):
        seen += simulate(seed)
    # A simulation in which nothing happens proves nothing.
    assert all(seen[each] >= least for each, least in LEAST.items()), seen


@pytest.mark.parametrize("first", seeds(SEEDS // 2, step=CHUNK))
def test_commits_and_ownership_survive_broken_connections(first: int) -> None:
    seen: Counter[str] = Counter()
    for seed in range(first, first + CHUNK):
        seen += simulate(seed, breaks=True)
    assert seen["breaks"] > 100 * CHUNK
    assert all(seen[each] >= least for each, least in LEAST.items()), seen


def test_equal_seeds_make_equal_histories() -> None:
    assert simulate(7) == simulate(7)
