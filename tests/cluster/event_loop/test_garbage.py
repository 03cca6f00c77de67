"""A slow full garbage collection happens once, and again only when memory has grown."""

import asyncio
import errno
import itertools
from contextlib import suppress
from unittest.mock import Mock

import pytest

from ottla.cluster.event_loop.garbage import (
    BLOCK_BYTES,
    FULL,
    LONG_PAUSE_S,
    PERIOD_S,
    CollectionPauses,
    LastCollection,
    collect_often,
)
from ottla.simulator.loop import simulate

MB = 1 << 20


@pytest.mark.parametrize(
    ("took_s", "generation", "freezes"), [(LONG_PAUSE_S / 2, FULL, 0), (0.1, 1, 0), (0.1, FULL, 1)]
)
def test_a_slow_collection_freezes_the_surviving_objects(took_s: float, generation: int, freezes: int) -> None:
    freeze = Mock()
    pauses = CollectionPauses(freeze, iter([100.0, 100.0 + took_s]).__next__)
    for phase in ("start", "stop"):
        pauses(phase, {"generation": generation})
    assert freeze.call_count == freezes


@pytest.mark.parametrize(
    ("limit", "resident", "growth"),
    [
        pytest.param(None, 100 * MB, 200 * MB, id="no limit"),
        pytest.param(256 * MB, 100 * MB, 32 * MB, id="an eighth of the limit"),
        pytest.param(256 * MB, 230 * MB, 13 * MB, id="half of what is left"),
        pytest.param(256 * MB, 260 * MB, 4 * MB, id="not all the time"),
    ],
)
def test_all_objects_are_collected_when_memory_has_grown(limit: int | None, resident: int, growth: int) -> None:
    last = LastCollection(ended_s=0, took_s=0.5, resident_bytes=resident, blocks=1000)
    assert not last.must_repeat(1, resident + growth - 1, limit, 1000)
    assert last.must_repeat(1, resident + growth, limit, 1000)


@pytest.mark.virtual_time
async def test_steady_garbage_does_not_make_a_node_ever_larger(monkeypatch: pytest.MonkeyPatch) -> None:
    """The process keeps the memory of collected objects, and grows only when new ones have used that up."""
    live_blocks, blocks_per_check = 100 * MB // BLOCK_BYTES, MB // BLOCK_BYTES
    blocks = peak_blocks = live_blocks

    def memory_info() -> Mock:
        nonlocal blocks, peak_blocks
        blocks += blocks_per_check
        peak_blocks = max(peak_blocks, blocks)
        return Mock(rss=peak_blocks * BLOCK_BYTES)

    def unfreeze() -> None:
        nonlocal blocks
        blocks = live_blocks

    monkeypatch.setattr("psutil.Process", lambda: Mock(memory_info=memory_info))
    monkeypatch.setattr("sys.getallocatedblocks", lambda: blocks)
    monkeypatch.setattr("gc.collect", Mock())
    monkeypatch.setattr("gc.unfreeze", unfreeze)
    with suppress(TimeoutError):
        async with asyncio.timeout(600):
            await collect_often(256 * MB)
    monkeypatch.undo()
    assert 132 * MB <= peak_blocks * BLOCK_BYTES < 136 * MB


@pytest.mark.parametrize(
    ("took_s", "blocks", "repeats"), [(0.04, 1000, True), (0.06, 1000, False), (0.06, 10, False), (0.02, 5000, False)]
)
def test_all_objects_are_collected_hourly_only_while_that_is_quick(took_s: float, blocks: int, repeats: bool) -> None:
    last = LastCollection(ended_s=0, took_s=took_s, resident_bytes=100 * MB, blocks=1000)
    assert not last.must_repeat(PERIOD_S - 1, 100 * MB, None, blocks)
    assert last.must_repeat(PERIOD_S, 100 * MB, None, blocks) == repeats


@pytest.mark.virtual_time
async def test_growth_counts_from_the_last_collection_of_all_objects(monkeypatch: pytest.MonkeyPatch) -> None:
    sizes_mb = [100, 120, 132, 130, None, 161, 162, 100]
    readings = [OSError(errno.EMFILE, "too many") if size is None else Mock(rss=size * MB) for size in sizes_mb]
    memory_info, unfrozen_at = Mock(side_effect=[*readings, asyncio.CancelledError()]), list[int | None]()
    monkeypatch.setattr("psutil.Process", lambda: Mock(memory_info=memory_info))
    monkeypatch.setattr("gc.collect", Mock())
    monkeypatch.setattr("gc.unfreeze", lambda: unfrozen_at.append(sizes_mb[memory_info.call_count - 1]))
    with suppress(asyncio.CancelledError):
        await collect_often(256 * MB)
    monkeypatch.undo()
    assert unfrozen_at == [132, 162]


@pytest.mark.parametrize(("is_busy", "expected"), [(False, 10), (True, 40)])
def test_only_an_idle_node_collects_once_a_second(
    monkeypatch: pytest.MonkeyPatch, is_busy: bool, expected: int
) -> None:
    collections: list[float] = []
    by_python = itertools.count(step=is_busy)

    async def run() -> None:
        # With the incremental collector, the older generations count nothing.
        monkeypatch.setattr("gc.get_count", lambda: (5, 0, 0))
        monkeypatch.setattr("gc.get_stats", lambda: [{"collections": next(by_python)}])
        monkeypatch.setattr("gc.collect", lambda: collections.append(asyncio.get_running_loop().time()))
        with suppress(TimeoutError):
            async with asyncio.timeout(10.1):
                await collect_often(None)
        monkeypatch.undo()

    simulate(run())
    assert len(collections) == expected
