"""The watchdog of an app's event loop, in virtual time."""

from collections.abc import Callable
from unittest.mock import Mock

import pytest

from ottla.app.lifecycle.blocked_loop import BlockedLoop
from ottla.client.liveness import loop_watch


class VirtualLoop:
    """An event loop that is blocked once, and the clock and the events of the thread that watches it."""

    def __init__(self, begins_s: float, ends_s: float) -> None:
        self._begins_s, self._ends_s = begins_s, ends_s
        self.now_s = 0.0

    def perf_counter(self) -> float:
        """Return the virtual time."""
        return self.now_s

    def wait_for_stop(self, timeout_s: float) -> bool:
        """The watchdog is stopped after the block."""
        self.now_s += timeout_s
        return self.now_s > self._ends_s

    def wait_for_response(self, timeout_s: float) -> bool:
        """The loop responds as soon as it is not blocked."""
        if self._begins_s <= self.now_s < self._ends_s:
            self.now_s = min(self.now_s + timeout_s, self._ends_s)
            return self.now_s == self._ends_s
        return True


def event(wait: Callable[[float], bool]) -> Mock:
    """Return an event that is not set."""
    return Mock(wait=wait, is_set=lambda: False)


@pytest.mark.parametrize(("lasts_s", "reports"), [(0.9, 0), (1.2, 1), (1.7, 1), (30, 3)])
def test_a_block_of_more_than_a_second_is_reported_whenever_it_begins(
    lasts_s: float, reports: int, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    for begins_s in (0.05, 0.35, 0.65, 0.95):
        caplog.clear()
        loop, watch = VirtualLoop(begins_s, begins_s + lasts_s), BlockedLoop("billing", None)._watch
        monkeypatch.setattr(loop_watch, "time", loop)
        watch._stopped, watch._responded = event(loop.wait_for_stop), event(loop.wait_for_response)
        watch._run(Mock(is_closed=lambda: False))
        assert caplog.text.count("the event loop has been blocked") == reports, begins_s
