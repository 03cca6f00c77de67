"""A short run of `make fuzz`, and every crash that it has found."""

import random
from pathlib import Path

import pytest

from tests.fuzz.targets import TARGETS, mutated, seeds

CRASHES = sorted(Path(__file__).with_name("crashes").glob("*-*"))
INPUTS = 3_000


@pytest.mark.level("ci")
@pytest.mark.parametrize("name", TARGETS)
def test_no_input_crashes_a_target(name: str) -> None:
    rng = random.Random(name)
    known = list(seeds(name, rng))
    for data in known:
        TARGETS[name](data)
    for _ in range(INPUTS):
        data = mutated(rng.choice(known), rng)
        try:
            TARGETS[name](data)
        except Exception as error:
            error.add_note(f"{name}: {data!r}")
            raise


@pytest.mark.parametrize("crash", CRASHES, ids=lambda path: path.name)
def test_earlier_crash_inputs_no_longer_crash(crash: Path) -> None:
    TARGETS[crash.name.split("-")[0]](crash.read_bytes())
