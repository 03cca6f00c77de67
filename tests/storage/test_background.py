"""Background work uses little CPU time on an idle machine and almost none on a busy one."""

import pytest

from ottla.common.clock import real_time
from ottla.storage import background
from ottla.storage.work_steps import Steps


class Machine:
    """The clocks of a simulated machine. busy: the elapsed time of a thread, relative to its CPU time."""

    def __init__(self, busy: float) -> None:
        self._busy = busy
        self.now_s = self.ran_s = 0.0

    def compute(self, seconds: float) -> None:
        self.ran_s += seconds
        self.now_s += seconds * self._busy

    def sleep(self, seconds: float) -> None:
        self.now_s += seconds


def _share(monkeypatch: pytest.MonkeyPatch, busy: float) -> float:
    """Return the share of a processor that long work gets."""
    machine = Machine(busy)
    monkeypatch.setattr(real_time, "perf_counter", lambda: machine.now_s)
    monkeypatch.setattr(real_time, "thread_time", lambda: machine.ran_s)
    monkeypatch.setattr(real_time, "sleep", machine.sleep)

    def work() -> Steps[None]:
        while True:
            machine.compute(0.0001)
            yield

    slices = background._Slices(work())
    for _ in range(20):
        assert not slices.next()
    return machine.ran_s / machine.now_s


def test_background_work_uses_a_fifth_of_an_idle_processor(monkeypatch: pytest.MonkeyPatch) -> None:
    assert 0.15 < _share(monkeypatch, 1.0) < 0.3


def test_background_work_uses_little_of_a_busy_processor(monkeypatch: pytest.MonkeyPatch) -> None:
    """Three nodes used one and a half of two cores for compaction."""
    assert 0.02 < _share(monkeypatch, 3.0) < 0.05


def test_background_work_makes_progress_on_a_machine_that_is_always_busy(monkeypatch: pytest.MonkeyPatch) -> None:
    assert _share(monkeypatch, 20.0) > 0.005
