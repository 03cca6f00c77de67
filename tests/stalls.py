"""A pytest plugin that finds tests which fail on a busy host: `pytest -p tests.stalls -m "not integration"`.

It moves the clock of real event loops forward at random moments, as if the process had not run for that time.
"""

import asyncio
import random
from collections.abc import Iterator
from typing import Any

import pytest

STALL_S = 0.3
STALLS_MAX = 3


class StallingLoop(asyncio.SelectorEventLoop):
    """Stalls more often in its first iterations, so that short and long tests both get some stalls."""

    def __init__(self) -> None:
        self._stalls = self._iterations = 0
        self._rng = random.Random()
        super().__init__()

    def time(self) -> float:
        return super().time() + self._stalls * STALL_S

    def _process_events(self, events: Any) -> None:
        self._iterations += 1
        if self._stalls < STALLS_MAX and self._rng.random() < 1 / (self._iterations + 3):
            self._stalls += 1
        super()._process_events(events)  # type: ignore[misc]


@pytest.fixture(autouse=True)
def _stalling_loops() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(asyncio.events, "new_event_loop", StallingLoop)
        yield
