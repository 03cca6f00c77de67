"""A slow full garbage collection happens once."""

import asyncio
from contextlib import suppress

import pytest

from ottla.cluster.event_loop.garbage import (
    FULL,
    LONG_PAUSE_S,
    UNFREEZE_OBJECTS,
    UNFREEZE_S,
    CollectionPauses,
    collect_often,
)
from ottla.lab.loop import simulate


class Process:
    """A fake clock and a fake garbage collector."""

    def __init__(self) -> None:
        self.now_s = 100.0
        self.did: list[str] = []
        self.frozen = 80_000
        self.new = 0
        self.pauses = CollectionPauses(self, lambda: self.now_s, lambda: self.frozen + self.new)

    def freeze(self) -> None:
        self.did.append("freeze")
        self.frozen += self.new
        self.new = 0

    def unfreeze(self) -> None:
        self.did.append("unfreeze")

    def get_freeze_count(self) -> int:
        return self.frozen

    def collect(self, took_s: float, generation: int = FULL) -> None:
        """Simulate a collection that takes `took_s`."""
        self.pauses("start", {"generation": generation})
        self.now_s += took_s
        self.pauses("stop", {"generation": generation})


def test_a_slow_collection_freezes_the_surviving_objects() -> None:
    process = Process()
    process.collect(LONG_PAUSE_S / 2)
    process.collect(0.1, generation=1)
    assert process.did == []
    process.collect(0.1)
    assert process.did == ["freeze"]


def test_frozen_objects_are_scanned_once_after_a_while() -> None:
    process = Process()
    process.collect(0.1)
    process.now_s += UNFREEZE_S / 2
    process.collect(0.1)
    process.now_s += UNFREEZE_S / 2
    for _ in range(3):
        process.collect(0.1)
    assert process.did == ["freeze", "freeze", "unfreeze", "freeze", "freeze"]


def test_many_frozen_objects_cause_an_earlier_full_scan() -> None:
    """Callers that disconnected during 100,000 calls used to leave 50 MB of garbage for an hour."""
    process = Process()
    process.collect(0.1)
    process.new = UNFREEZE_OBJECTS
    process.collect(0.1)
    process.new = 1
    process.collect(0.1)
    for _ in range(3):
        process.collect(0.1)
    assert process.did == ["freeze"] * 2 + ["unfreeze"] + ["freeze"] * 3


def test_freed_objects_do_not_count_as_frozen() -> None:
    process = Process()
    process.collect(0.1)
    for _ in range(5):
        process.new = UNFREEZE_OBJECTS // 2 + 1
        process.collect(0.1)
        process.frozen = 80_000
    assert set(process.did) == {"freeze"}


def test_an_idle_node_collects_once_a_second(monkeypatch: pytest.MonkeyPatch) -> None:
    collections: list[float] = []

    async def run() -> None:
        monkeypatch.setattr("gc.get_count", lambda: (5, 0, 0))
        monkeypatch.setattr("gc.collect", lambda: collections.append(asyncio.get_running_loop().time()))
        with suppress(TimeoutError):
            async with asyncio.timeout(10):
                await collect_often()
        monkeypatch.undo()

    simulate(run())
    assert len(collections) == 10
