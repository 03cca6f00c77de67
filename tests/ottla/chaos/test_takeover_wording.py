"""The line of a fault says in plain words when other nodes took over."""

import pytest

from ottla.chaos.faults.failover import describe_takeover


@pytest.mark.parametrize(
    ("command_s", "wait_s", "expected"),
    [
        (0.02, 0.06, "within 0.08 s"),
        (0.49, 0.001, "during the fault's command, which ran for 0.49 s"),
        (0.49, 1.2, "within 1.20 s after the fault's command, which ran for 0.49 s"),
    ],
)
def test_a_slow_command_is_named_apart_from_the_failover(command_s: float, wait_s: float, expected: str) -> None:
    assert describe_takeover(command_s=command_s, wait_s=wait_s) == f"other nodes took over {expected}"
