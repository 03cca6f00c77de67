"""Waits for a condition in the test of a page."""

import time
from collections.abc import Callable

from tests.support.timeouts import LIMIT_S


def until(condition: Callable[[], object]) -> None:
    deadline_s = time.monotonic() + LIMIT_S
    while not condition():
        assert time.monotonic() < deadline_s
        time.sleep(0.1)
