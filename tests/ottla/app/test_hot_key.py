"""The backlog of one key delays other keys only if it fills the app's memory, and then the app says so."""

import asyncio
from typing import Any

import pytest

from ottla import App, Message
from ottla.retries.ports import NewRecord
from ottla.simulator.loop import simulate
from ottla.testing.memory_cluster import MemoryCluster
from tests.ottla.app.harness import LoopClock

BACKLOG = 5000


def hot_records_before_the_cold_one(app: App) -> tuple[int, int]:
    """Return their number, and how often the app has counted a hot key."""
    handled, cold = list[int](), asyncio.Event()

    @app.listen("orders")
    async def handle(message: Message) -> None:
        if message.key == b"cold":
            cold.set()
        else:
            await asyncio.sleep(0.02)
            handled.append(message.offset)

    async def run() -> tuple[int, int]:
        cluster: Any = MemoryCluster()
        cluster.clock = LoopClock()
        for key in [b"hot" * 100] * BACKLOG + [b"cold"]:
            cluster.append("orders", 0, NewRecord(key, b"", ()))
        await app.serve(cluster)
        await cold.wait()
        result = len(handled), app.report().handlers[0].hot_keys
        await app.stop()
        return result

    return simulate(run())


def test_another_key_overtakes_a_backlog() -> None:
    assert hot_records_before_the_cold_one(App("billing")) == (0, 0)


def test_a_key_that_fills_the_memory_is_reported(caplog: pytest.LogCaptureFixture) -> None:
    waited_for, reports = hot_records_before_the_cold_one(App("billing", max_buffer_bytes=8 << 20))
    assert (waited_for > BACKLOG // 10, reports) == (True, 1)
    assert f"of the key '{('hot' * 100)[:40]}' fill the read-ahead" in caplog.text


def test_a_stop_repeats_nothing_although_a_commit_cannot_list_all_finished_records() -> None:
    app, handled, is_slow = App("billing"), list[int](), True

    @app.listen("orders")
    async def handle(message: Message) -> None:
        if message.key == b"hot" and is_slow:
            await asyncio.sleep(10)
        handled.append(message.offset)

    async def run() -> None:
        nonlocal is_slow
        cluster: Any = MemoryCluster()
        cluster.clock = LoopClock()
        for key in [b"hot", None] * 2000:
            cluster.append("orders", 0, NewRecord(key, b"", ()))
        for expected in (2000, 4000):
            await app.serve(cluster)
            await asyncio.sleep(6)
            assert len(handled) == expected
            assert all(len(commit.metadata) <= 4096 for commit in cluster.committed["billing"].values())
            await app.stop()
            is_slow = False

    simulate(run())
    assert sorted(handled) == list(range(4000))
    assert [offset for offset in handled if offset % 2 == 0] == list(range(0, 4000, 2))
