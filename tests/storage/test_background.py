"""The share of the time in which the background thread works, on a clock that only the test advances."""

import pytest

from ottla.storage import background
from ottla.storage.work_steps import Steps
from tests.storage.batches import run

STEP_S = 0.00013


class ThreadClock:
    """The clocks of a thread that works, waits for the interpreter lock, and sleeps."""

    def __init__(self) -> None:
        self.now_s = self.worked_s = 0.0

    def perf_counter(self) -> float:
        return self.now_s

    def thread_time(self) -> float:
        return self.worked_s

    def sleep(self, seconds: float) -> None:
        self.now_s += seconds

    def work(self, wait_s: float) -> Steps[bool]:
        for _ in range(4000):
            self.worked_s += STEP_S
            self.now_s += STEP_S + wait_s
            yield
        return True


@pytest.mark.parametrize(
    ("is_urgent", "wait_s", "share"), [(False, 0, 0.2), (True, 0, 0.5), (False, 0.0002, 0.04), (True, 0.0002, 0.05)]
)
def test_urgent_work_gets_half_of_the_time_unless_it_has_to_wait(
    monkeypatch: pytest.MonkeyPatch, is_urgent: bool, wait_s: float, share: float
) -> None:
    clock, thread = ThreadClock(), background.BackgroundThread()
    monkeypatch.setattr(background, "real_time", clock)
    assert run(thread.run_steps_in_thread(clock.work(wait_s), lambda: True, lambda: is_urgent))
    thread.close()
    assert clock.worked_s / clock.now_s == pytest.approx(share, abs=0.015)
