"""Runs long work in small steps, so that it does not block the event loop.

Such work is a generator: each `yield` ends a step, and the returned value is the result. `run_steps` runs all steps
without a pause where that blocks nothing (in a worker thread, during a start); `run_steps_in_turn` yields to the
event loop after every step.
"""

from collections.abc import Callable, Generator
from contextlib import AsyncExitStack
from typing import Protocol

from ottla.common.cpu_threads import cpu_thread_slot, run_in_held_slot
from ottla.common.rounds import yield_to_loop
from ottla.storage.errors import NotCachedError


class Job(Protocol):
    """Work that cannot be divided into steps. It may run in a thread; else it runs when its result is needed."""

    def run_job(self) -> None:
        """Do the work."""


type Steps[T] = Generator[None, None, T]
type WithJobs[T] = Generator[Job | NotCachedError | None, None, T]
"""Steps for `run_steps_in_turn`, which runs the jobs and the reads that they yield in a thread."""

BATCHES_PER_STEP = 256
"""The number of batch headers read in one step: well below a millisecond."""
RECORDS_PER_STEP = 1000
"""The number of records decoded in one step: about two milliseconds. A batch of a few hundred bytes may have
a million.
"""


def run_steps[T](steps: Steps[T]) -> T:
    """Run all steps without a pause and return the result. Raises the errors of the work."""
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value  # type: ignore[no-any-return]


async def run_steps_in_turn[T](steps: WithJobs[T], is_valid: Callable[[], bool]) -> T | None:
    """Run the steps, yielding to the event loop in between. Returns the result, or None once `is_valid` says that the
    data of the work has changed. Raises the errors of the work.
    """
    async with AsyncExitStack() as held:
        has_turn = False
        while True:
            try:
                job = next(steps)
            except StopIteration as end:
                return end.value  # type: ignore[no-any-return]
            if job is None:
                await yield_to_loop()
            elif isinstance(job, NotCachedError):
                await job.load()
            else:
                if not has_turn:
                    await held.enter_async_context(cpu_thread_slot())
                    has_turn = True
                await run_in_held_slot(job.run_job)
            if not is_valid():
                steps.close()
                return None
