"""The simulation of classic groups."""

from collections import Counter

from tests.cluster.groups.classic.simulation import Simulation


def simulate(seed: int, *, breaks: bool = False) -> Counter[str]:
    """Run one simulation. Returns how often each kind of event occurred."""
    simulation = Simulation(seed, breaks=breaks)
    try:
        simulation.play(200_000)
        simulation.settle()
    except AssertionError as error:
        raise AssertionError(f"seed {seed}: {error}") from error
    return simulation.seen
