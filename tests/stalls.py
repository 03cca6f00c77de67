"""A pytest plugin that finds tests which fail on a busy host: `pytest -p tests.stalls FILE`.

It moves the clock of real event loops forward at random moments, as if the process had not run for that time.
"""

import asyncio
import random
from collections.abc import Iterator

import pytest

STALL_S = 0.3
STALLS_MAX = 3


class StallingLoop(asyncio.SelectorEventLoop):
    """May stall whenever its clock is read: more often at first, so that short and long tests both get some stalls."""

    def __init__(self) -> None:
        self._stalls = self._reads = 0
        self._rng = random.Random()
        super().__init__()

    def time(self) -> float:
        self._reads += 1
        if self._stalls < STALLS_MAX and self._rng.random() < 1 / (self._reads + 10):
            self._stalls += 1
        return super().time() + self._stalls * STALL_S


@pytest.fixture(autouse=True)
def _stalling_loops() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(asyncio.events, "new_event_loop", StallingLoop)
        yield
