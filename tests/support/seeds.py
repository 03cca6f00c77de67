"""Chooses the random inputs of all simulations and models. Without the variables below, they are always the same."""

import os
from typing import Final

SCALE: Final = float(os.environ.get("OTTLA_TEST_SCALE", "1"))
"""Multiplies the number of seeds and examples. `make test` sets it to 0.1."""
FIRST_SEED: Final = int(os.environ.get("OTTLA_TEST_SEED", "0"))
"""Is added to every seed. `.ci/nightly` derives it from the date."""


def scaled(count: int) -> int:
    """Return how many of `count` random inputs to try. Never use it for a list of regression cases."""
    return max(1, round(count * SCALE))


def seeds(count: int, *, first: int = 0, step: int = 1) -> range:
    """Return the seeds to try. step: for a test that tries so many seeds from each of the returned ones."""
    return range(FIRST_SEED + first, FIRST_SEED + first + scaled(count), step)
