"""Scheduled functions while workers come, go and are killed, in virtual time."""

import asyncio
import logging
from collections.abc import Iterator
from datetime import datetime
from itertools import pairwise
from typing import NamedTuple

import pytest

from ottla.app.app import App
from ottla.app.schedule_executor import RETAINED_RUNS
from ottla.retries import topic_names
from ottla.retries.core.policy import Retry
from ottla.simulator.loop import simulate
from tests.ottla.app.harness import Harness, LoopClock, Process
from tests.support.seeds import seeds

TOPIC = "billing.remind.schedule"
INTERVAL_S = 4
BEGINS_S = 1000
"""The time at which the simulated loop begins."""


class Run(NamedTuple):
    """A completed call of the function."""

    process: Process
    due_s: float
    began_s: float
    ended_s: float


class Group:
    """Workers of one group, whose function takes some time."""

    def __init__(self, seed: int = 0, duration_s: float = 0.1, name: str = "billing") -> None:
        self.name = name
        self.harness = Harness(seed, f"{name}.remind.schedule")
        self.duration_s = duration_s
        self.runs: list[Run] = []
        self.workers: list[tuple[Process, App]] = []
        self.disconnected: set[Process] = set()
        """Workers that may not have been able to commit a run."""

    async def start(self, interval: str | int = INTERVAL_S, clock: LoopClock | None = None) -> tuple[Process, App]:
        """Start a worker. interval: the schedule's interval in this worker's version of the program."""
        process, app = Process(self.harness), App(self.name, drain_timeout="1h")
        process.clock = clock or process.clock

        @app.every(interval, retry=Retry(attempts=100))
        async def remind(due: datetime) -> None:
            began_s = asyncio.get_running_loop().time()
            await asyncio.sleep(self.duration_s * 2 * self.harness.rng.random())
            await process.alive()
            self.runs.append(Run(process, due.timestamp(), began_s, asyncio.get_running_loop().time()))

        await app.serve(process)
        self.workers.append((process, app))
        return process, app

    async def stop(self) -> None:
        """Stop all live workers, and cancel the remaining tasks of the dead ones."""
        for process, app in self.workers:
            if not process.dead:
                await app.stop()
        self.workers.clear()
        while others := asyncio.all_tasks() - {asyncio.current_task()}:
            for task in others:
                task.cancel()
            await asyncio.wait(others, timeout=1)

    @property
    def due_s(self) -> list[float]:
        """When the runs were due, since the first start, in whole seconds."""
        return [round(each.due_s - BEGINS_S) for each in self.runs]


@pytest.fixture(autouse=True)
def _silent() -> Iterator[None]:
    logging.getLogger("ottla").setLevel(logging.CRITICAL + 1)
    yield
    logging.getLogger("ottla").setLevel(logging.NOTSET)


def test_a_missed_run_happens_once_afterwards() -> None:
    group = Group()

    async def work() -> None:
        await group.start(10)
        await asyncio.sleep(5)
        await group.stop()
        await asyncio.sleep(50)
        await group.start(10)
        await asyncio.sleep(10)
        await group.stop()

    simulate(work())
    assert group.due_s == [50, 60]


def test_a_schedule_continues_in_the_topic_of_an_early_release(monkeypatch: pytest.MonkeyPatch) -> None:
    group = Group(name="billing.eu")

    async def work() -> None:
        with monkeypatch.context() as earlier:
            earlier.setattr(topic_names, "schedule", lambda name, function: f"{name}.{function}.schedule")
            await group.start(10)
            await asyncio.sleep(15)
            await group.stop()
        await asyncio.sleep(40)
        await group.start(10)
        await asyncio.sleep(10)
        await group.stop()

    simulate(work())
    assert group.due_s == [10, 50, 60]


def test_a_changed_interval_begins_with_its_deployment() -> None:
    group = Group()

    async def work() -> None:
        await group.start("1m")
        await asyncio.sleep(50)
        await group.stop()
        await group.start("20s")
        await asyncio.sleep(45)
        await group.stop()

    simulate(work())
    assert group.due_s == [70, 90]


def test_old_runs_are_not_repeated_when_offsets_have_expired() -> None:
    group = Group()

    async def work() -> None:
        await group.start(10)
        await asyncio.sleep(55)
        await group.stop()
        group.harness.committed.clear()
        await group.start(10)
        await asyncio.sleep(10)
        await group.stop()

    simulate(work())
    assert sorted(set(group.due_s)) == [10, 20, 30, 40, 50, 60]
    # The last one may not have finished.
    assert len(group.runs) <= 7


class FastClock(LoopClock):
    """A clock that is a day ahead."""

    def now_ms(self) -> int:
        """Return the wrong time."""
        return super().now_ms() + 86_400_000


def test_a_wrong_clock_does_not_stop_a_schedule() -> None:
    group = Group()

    async def work() -> None:
        await group.start(10, FastClock())
        await asyncio.sleep(15)
        await group.stop()
        await group.start(10)
        await asyncio.sleep(15)
        await group.stop()

    simulate(work())
    assert [each % 86_400 for each in group.due_s] == [10, 25]


def test_the_topic_of_a_schedule_does_not_grow() -> None:
    group = Group()

    async def work() -> None:
        await group.start(1)
        await asyncio.sleep(5 * RETAINED_RUNS)
        await group.stop()
        assert len(group.harness.partition(TOPIC, 0).records) <= 2 * RETAINED_RUNS + 1
        await group.start(1)
        await asyncio.sleep(5)
        await group.stop()

    simulate(work())
    assert len(group.runs) > 4.9 * RETAINED_RUNS
    assert len(set(group.due_s)) == len(group.runs)


async def disturb(group: Group) -> None:
    """Start, stop, kill and disconnect workers."""
    rng, loop = group.harness.rng, asyncio.get_running_loop()
    await group.start()
    for _ in range(12):
        await asyncio.sleep(rng.random() * 2 * INTERVAL_S)
        living = [each for each in group.workers if not each[0].dead]
        if len(living) < 2:
            await group.start()
            continue
        process, app = rng.choice(living)
        kind = rng.random()
        if kind < 0.4:
            process.kill()
        elif kind < 0.6:
            group.workers.remove((process, app))
            await app.stop()
        elif process.member is not None:
            group.disconnected.add(process)
            process.member.silent_until_s = loop.time() + 3 * INTERVAL_S
            group.harness.expire(process.member)
    await asyncio.sleep(5 * INTERVAL_S)
    ends_s = loop.time()
    await group.stop()
    assert group.runs[-1].due_s > ends_s - 3 * INTERVAL_S, "the function does not run any more"


def test_runs_happen_once_whatever_happens_to_workers() -> None:
    for seed in seeds(10):
        group = Group(seed, duration_s=1)
        simulate(disturb(group))
        for process in {each.process for each in group.runs} - group.disconnected:
            runs = [each for each in group.runs if each.process is process]
            assert len({each.due_s for each in runs}) == len(runs), (
                f"seed {seed}: a connected worker has repeated a run"
            )
            for earlier, later in pairwise(runs):
                assert later.began_s >= earlier.ended_s, f"seed {seed}: two runs overlap"


def test_runs_do_not_overlap_when_partitions_move() -> None:
    async def work(group: Group) -> None:
        for _ in range(5):
            await group.start()
            await asyncio.sleep(group.harness.rng.random() * 2 * INTERVAL_S)
            _, app = group.workers.pop(0)
            await asyncio.gather(group.start(), app.stop())
        await group.stop()

    for seed in seeds(5):
        group = Group(seed, duration_s=2 * INTERVAL_S)
        simulate(work(group))
        assert len({each.due_s for each in group.runs}) == len(group.runs), f"seed {seed}: a run was repeated"
        for earlier, later in pairwise(group.runs):
            assert later.began_s >= earlier.ended_s, f"seed {seed}: two runs overlap"
