"""A chaos test samples the load of its host."""

import asyncio
from itertools import pairwise

from ottla.chaos.history import HostObserved
from ottla.chaos.host import observe_host
from ottla.chaos.recorder import HistoryRecorder
from ottla.simulator.loop import simulate


class LateRecorder(HistoryRecorder):
    """Each timer takes four times as long as it should."""

    def now(self) -> float:
        return 4 * super().now()


def test_an_overloaded_host_is_still_sampled_once_a_second() -> None:
    """A second without a sample made the checkers blame the cluster for the host's delays."""

    async def observe() -> list[HostObserved]:
        recorder = LateRecorder()
        async with asyncio.TaskGroup() as tasks:
            observing = tasks.create_task(observe_host(recorder))
            await asyncio.sleep(3)
            observing.cancel()
        return [event for event in recorder.events if isinstance(event, HostObserved)]

    samples = simulate(observe())
    assert max(later.time - earlier.time for earlier, later in pairwise(samples)) < 1.3
    assert min(sample.stall for sample in samples) >= 0.75, "short stalls must add up"
