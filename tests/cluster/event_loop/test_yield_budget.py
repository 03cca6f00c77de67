"""Work on long lists yields to other tasks."""

import asyncio
import sys

import pytest

from ottla.cluster.event_loop import yield_budget
from ottla.cluster.listeners.kafka.request import long_lists
from ottla.common.clock import real_time
from ottla.wire.messages.metadata import MetadataRequest, MetadataRequestTopic


def test_iterating_a_list_yields_to_other_tasks(monkeypatch: pytest.MonkeyPatch) -> None:
    """The fake clock advances only when an item is processed."""
    now_s = 0.0
    monkeypatch.setattr(real_time, "perf_counter", lambda: now_s)
    seen: list[str] = []

    def double(number: int) -> int:
        nonlocal now_s
        now_s += yield_budget.HELD_S * 0.6
        seen.append("thing")
        return 2 * number

    async def other() -> None:
        while True:
            seen.append("other")
            await asyncio.sleep(0)

    async def run() -> list[int]:
        waiting = asyncio.create_task(other())
        made = await yield_budget.map_in_pieces(range(4), double)
        waiting.cancel()
        return made

    assert asyncio.run(run()) == [0, 2, 4, 6]
    assert seen == ["thing", "thing", "other", "thing", "thing", "other"]


def test_names_are_in_order_however_many_runs_they_were_sorted_in(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(yield_budget, "SORTED_PER_STEP", 3)
    names = [f"{number * 7 % 10}" for number in range(10)]
    assert list(asyncio.run(yield_budget.sort_in_pieces(names))) == sorted(names)


def test_the_items_of_a_large_message_are_freed_in_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Freeing 100,000 items together with their message blocked the event loop for 60 ms."""
    monkeypatch.setattr("ottla.cluster.listeners.kafka.request.FREED_PER_STEP", 2)
    monkeypatch.setattr(yield_budget, "FREED_PER_STEP", 2)
    topic = MetadataRequestTopic(name="t")
    before = sys.getrefcount(topic)
    request = MetadataRequest(topics=(topic, topic, topic))
    (found,) = long_lists(request)
    del request
    assert found == [topic, topic, topic]
    asyncio.run(yield_budget.clear_in_pieces(found))
    assert (found, sys.getrefcount(topic)) == ([], before)
