"""A short run of the gRPC listener's fuzzer."""

import subprocess
import sys

import pytest

from tests.fuzz.grpc_listener.calls import METHODS, call_of
from tests.support.timeouts import LIMIT_S

INPUTS = 6_000
HELD_MS = 500
"""The fuzzer's default of 50 ms needs an idle machine."""


@pytest.mark.level("nightly")
def test_no_call_harms_a_node_or_its_honest_client() -> None:
    options = ["--count", str(INPUTS), "--held-ms", str(HELD_MS)]
    done = subprocess.run(
        [sys.executable, "-m", "tests.fuzz.grpc_listener.run", *options],
        capture_output=True,
        text=True,
        check=False,
        timeout=3 * LIMIT_S,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"{INPUTS} calls" in done.stdout


def test_an_input_is_the_same_for_its_seed_and_number() -> None:
    assert [str(call_of(3, number)) for number in range(50)] == [str(call_of(3, number)) for number in range(50)]
    assert str(call_of(3, 7)) != str(call_of(4, 7))


def test_every_call_is_made() -> None:
    made = {call_of(1, number).method.name for number in range(2000)}
    assert made == {method.name for method in METHODS}
