"""G3 during a protocol change: at most one reader of a partition can commit, and all records are read."""

from collections import Counter

import pytest

from tests.cluster.groups.consumer.simulation import SESSION_MS
from tests.cluster.groups.mixed.harness import REBALANCE_MS
from tests.cluster.groups.mixed.simulation import BridgeSimulation
from tests.support.seeds import seeds

SEEDS_MIN, SEEDS_MAX = 10, 50
ENOUGH = Counter({"classic to new": 10, "new to classic": 5, "classic among new": 500})
"""A chunk continues with further seeds until it has seen so much."""
# Time to wait for a member whose join response was lost, to notice dead members, and to move partitions twice.
QUIET_MS = 3 * REBALANCE_MS + 5 * SESSION_MS


def simulate(seed: int) -> BridgeSimulation:
    """Migrate from the classic protocol to the new one and back, then let a mixed group settle without faults."""
    simulation = BridgeSimulation(seed)
    for share in (0.0, 0.5, 1.0, 0.5, 0.0, 0.5):
        simulation.new_share = share
        simulation.run(25_000)
    simulation.faults = simulation.harness.hold = False
    simulation.run(QUIET_MS)
    assert simulation.settled(), f"seed {seed}"
    return simulation


@pytest.mark.level("ci")
@pytest.mark.parametrize("chunk", seeds(4))
def test_no_partition_has_two_readers_and_all_are_read_in_the_end(chunk: int) -> None:
    seen: Counter[str] = Counter()
    for count, seed in enumerate(range(chunk * SEEDS_MAX, (chunk + 1) * SEEDS_MAX), 1):
        seen += simulate(seed).seen
        if count >= SEEDS_MIN and seen >= ENOUGH:
            return
    pytest.fail(f"{ENOUGH - seen} came about too rarely to say anything: {seen}")


def test_equal_seeds_make_equal_histories() -> None:
    assert simulate(3).harness.log == simulate(3).harness.log
