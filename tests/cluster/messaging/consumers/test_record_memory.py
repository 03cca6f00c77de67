"""The memory budget for records that wait for their consumers."""

import asyncio
import logging
import math
import random
from unittest.mock import AsyncMock, Mock

import pytest
import structlog.testing

from ottla.cluster.messaging.consumers.record_memory import GroupConsumer, RecordMemory
from ottla.records.record import Record
from ottla.retries.dead_letter_topic import SourcePartition
from ottla.retries.record_lookup import RecordLookup

HALF = 64 << 20
READ = 100_000


def alone(group: object) -> GroupConsumer:
    return GroupConsumer(str(group), 0)


@pytest.mark.parametrize("partitions", [1, 50, 5000])
def test_all_partitions_together_take_little_more_than_the_budget(partitions: int) -> None:
    """This holds although partitions keep being added and no consumer acknowledges anything."""
    room = RecordMemory(2 * HALF)
    rng = random.Random(partitions)
    held: list[int] = []
    while len(held) < partitions:
        room.partitions += 1
        held.append(0)
        for _ in range(20):
            which = rng.randrange(len(held))
            while room.admits(alone(which), held[which]):
                held[which] += READ
                room.change(alone(which), READ)
        assert room.used <= (2 + math.log(len(held))) * HALF + READ * len(held)
    # A new partition gets its share, although the others have used up the budget.
    room.change(alone("others"), HALF)
    assert room.admits(alone("new"), 0)


def test_released_memory_wakes_those_that_wait_for_it_in_their_order() -> None:
    room = RecordMemory(2 * HALF)
    room.partitions = 100
    room.change(alone("others"), HALF)
    room.change(alone("a"), HALF // 2)
    room.change(alone("others"), -HALF // 2)
    assert not room.admits(alone("a"), HALF // 100)
    first, second, gone = asyncio.Event(), asyncio.Event(), asyncio.Event()
    for each in (gone, first, second):
        room.wake_later(alone("a"), each)
    room.forget(alone("a"), gone)
    room.change(alone("others"), -1)
    assert (first.is_set(), second.is_set(), gone.is_set()) == (True, False, False)
    room.change(alone("others"), -HALF // 4)
    assert second.is_set()


def test_batches_above_a_partitions_share_do_not_add_up_over_the_partitions_of_a_consumer() -> None:
    room, batch_bytes, held = RecordMemory(2 * HALF), 1 << 20, [0] * 10
    room.partitions = 10 * 1000
    for consumer in list(range(10)) * 1000:
        if room.admits(alone(consumer), 0):
            room.change(alone(consumer), batch_bytes)
            held[consumer] += batch_bytes
    assert room.used == 2 * HALF
    assert room.admits(alone("new"), 0)
    room.change(alone("others"), HALF)
    woken = asyncio.Event()
    room.wake_later(alone(0), woken)
    room.change(alone(0), -held[0])
    assert woken.is_set()


def test_a_group_gets_no_larger_share_with_more_consumers() -> None:
    memory = RecordMemory(2 * HALF)
    memory.change(alone("large"), 2 * HALF)
    for consumer in range(10):
        memory.change(GroupConsumer("many", consumer), HALF // 10)
    memory.change(alone("small"), HALF // 10)
    assert not memory.admits(GroupConsumer("many", 0), 0)
    assert memory.admits(alone("small"), 0)


async def test_caches_are_evicted_first_and_never_stop_a_partition() -> None:
    memory, record = RecordMemory(2 * HALF), Record(0, 0, None, bytes(1 << 20), ())
    caches = [RecordLookup(Mock(read=AsyncMock(return_value=[record])), "t", number, memory) for number in range(100)]
    for cache in caches:
        assert await cache.record(0) is record
    assert HALF - (2 << 20) < memory.cached <= HALF
    assert (bool(caches[0].size), bool(caches[-1].size)) == (False, True)
    assert memory.admits(alone("a"), HALF)
    memory.change(alone("a"), HALF // 2)
    assert memory.cached + memory.used <= HALF
    # Due records are read and cached even if the budget is exceeded.
    memory.change(alone("a"), 3 * HALF)
    assert await caches[0].record(0) is record
    assert caches[0].size
    assert memory.cached == sum(cache.size for cache in caches) <= HALF // 4


async def test_all_partitions_can_read_their_due_records_at_once_within_half_the_budget() -> None:
    memory, partitions = RecordMemory(32 << 20), 360
    read = AsyncMock(
        side_effect=lambda _topic, _partition, offset, _bytes: [Record(offset, 0, None, bytes(10_000), ())]
    )
    for number in range(partitions):
        memory.add_partition(SourcePartition("g", "t", number))
    cache = RecordLookup(Mock(read=read), "t", 0, memory)
    for offset in range(2):
        await cache.record(offset)
    first_bytes, second_bytes = (call.args[-1] for call in read.await_args_list)
    assert first_bytes < second_bytes <= memory.budget_bytes / 2 / partitions


def test_a_partition_keeps_to_its_share_until_the_others_have_loaded_their_retry_logs() -> None:
    memory, woken = RecordMemory(2 * HALF), asyncio.Event()
    first, second = SourcePartition("a", "t", 0), SourcePartition("a", "t", 1)
    with memory.assignment(first), memory.assignment(second):
        memory.add_partition(first)
        memory.change(alone("a"), HALF // 2)
        assert not memory.admits(alone("a"), HALF // 2)
        memory.end_loading(second)
        assert not memory.admits(alone("a"), HALF // 2)
        memory.wake_later(alone("a"), woken)
        memory.add_partition(second)
        assert woken.is_set()
        assert memory.admits(alone("a"), HALF // 2)


def test_a_loading_group_keeps_its_share_free_until_the_loading_fails() -> None:
    memory, woken, offline = RecordMemory(2 * HALF), asyncio.Event(), SourcePartition("b", "t", 0)
    memory.partitions = 100
    with memory.assignment(offline):
        memory.change(alone("a"), HALF // 2 - 1)
        assert memory.admits(alone("a"), HALF // 2 - 1)
        memory.change(alone("a"), 1)
        assert not memory.admits(alone("a"), HALF // 2)
        memory.wake_later(alone("a"), woken)
        memory.end_loading(offline)
        assert woken.is_set()
        assert memory.admits(alone("a"), HALF // 2)


@pytest.mark.parametrize("others", [HALF, 6 * HALF])
def test_a_group_below_its_share_reads_in_any_partition_of_any_consumer(others: int) -> None:
    memory, woken = RecordMemory(2 * HALF), asyncio.Event()
    busy, idle = GroupConsumer("a", "busy"), GroupConsumer("a", "idle")
    memory.partitions = 100
    memory.change(alone("others"), others)
    memory.change(busy, HALF // 2 - READ)
    memory.change(idle, READ)
    assert not memory.admits(busy, HALF // 2 - READ)
    memory.wake_later(busy, woken)
    memory.change(idle, -1)
    assert woken.is_set()
    assert memory.admits(busy, HALF // 2 - READ)
    assert not memory.is_excessive(busy)


def test_a_group_is_woken_when_its_share_grows() -> None:
    memory, partitions = RecordMemory(2 * HALF), [asyncio.Event() for _ in range(100)]
    memory.partitions = 100
    for group, size in (("large", 2 * HALF), ("leaving", 1), ("a", HALF // 3)):
        memory.change(alone(group), size)
    assert not memory.admits(alone("a"), HALF // 3)
    for each in partitions:
        memory.wake_later(alone("a"), each)
    memory.change(alone("leaving"), -1)
    assert all(each.is_set() for each in partitions)


@pytest.mark.parametrize(("groups", "budgets"), [(3, 1), (10, 1.5), (200, 3)])
def test_groups_that_fill_their_shares_one_after_the_other_take_a_few_budgets(groups: int, budgets: float) -> None:
    """The guide states these numbers."""
    memory, read = RecordMemory(2 * HALF), 10_000
    memory.partitions = 10 * groups
    for group in range(groups):
        held = 0
        while memory.admits(alone(group), held):
            held += read
            memory.change(alone(group), read)
        assert held >= HALF // (group + 1)
    assert memory.used <= budgets * memory.budget_bytes


async def test_a_stall_is_logged_although_most_of_the_budget_is_free() -> None:
    memory = RecordMemory(2 * HALF)
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.WARNING))
    with memory.assignment(SourcePartition("a", "t", 0)), structlog.testing.capture_logs() as lines:
        for _ in range(3):
            memory.report_stall(alone("a"))
    (line,) = lines
    assert "until all its partitions can be read" in line["reason"]
