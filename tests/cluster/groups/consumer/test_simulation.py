"""G3 for KIP-848 groups: under any fault, no two members read the same partition, and all records are read."""

import pytest

from ottla.cluster.groups.consumer import hosted
from ottla.cluster.groups.consumer.host import HostNode
from tests.cluster.groups.consumer.simulation import (
    INTERVAL_MS,
    REBALANCE_MS,
    REQUEST_TIMEOUT_MS,
    SESSION_MS,
    Simulation,
)
from tests.support.seeds import seeds

SEEDS_A_CHUNK = 10
# Time to notice dead members, for others to rejoin, and for two rounds of revocation and assignment.
QUIET_MS = SESSION_MS * 3 + REBALANCE_MS + 20 * REQUEST_TIMEOUT_MS


def simulate(seed: int, *, breaks: bool = False, prefix: str = "") -> Simulation:
    """Simulate two minutes of faults, then let the group settle."""
    simulation = Simulation(seed, same_topics=seed % 2 == 0, breaks=breaks, prefix=prefix)
    simulation.run(120_000)
    simulation.faults = simulation.harness.hold = False
    simulation.run(QUIET_MS)
    assert simulation.settled(), f"seed {seed}"
    return simulation


@pytest.mark.parametrize("chunk", seeds(4))
def test_no_partition_has_two_readers_and_all_are_read_in_the_end(chunk: int) -> None:
    moved = 0
    for seed in range(chunk * SEEDS_A_CHUNK, (chunk + 1) * SEEDS_A_CHUNK):
        moved += simulate(seed).moved
    assert moved > SEEDS_A_CHUNK, "the coordinator moved too rarely to say anything"


@pytest.mark.parametrize("chunk", seeds(2))
def test_ownership_stays_exclusive_when_connections_break(chunk: int) -> None:
    for seed in range(chunk * SEEDS_A_CHUNK, (chunk + 1) * SEEDS_A_CHUNK):
        simulate(seed, breaks=True)


@pytest.mark.parametrize("chunk", seeds(2))
def test_hosted_members_read_all_partitions(chunk: int, monkeypatch: pytest.MonkeyPatch) -> None:
    # This simulation neither wakes hosted members nor reports that their node is gone.
    for each in ("INTERVAL_MS", "STATIC_INTERVAL_MS"):
        monkeypatch.setattr(hosted, each, INTERVAL_MS)
    for seed in range(chunk * SEEDS_A_CHUNK, (chunk + 1) * SEEDS_A_CHUNK):
        simulate(seed, prefix=HostNode(1, 7).member_id(""))


def test_equal_seeds_make_equal_histories() -> None:
    assert simulate(3).harness.log == simulate(3).harness.log
