"""The memory budget for records that wait for their consumers."""

import asyncio
import math
import random

import pytest

from ottla.cluster.messaging.consumers.record_memory import PARTITION_BYTES, RecordMemory

BUDGET = 64 << 20
READ = 100_000


@pytest.mark.parametrize("partitions", [1, 50, 5000])
def test_all_partitions_together_take_little_more_than_the_budget(partitions: int) -> None:
    """This holds although partitions keep being added and no consumer acknowledges anything."""
    room = RecordMemory(BUDGET)
    rng = random.Random(partitions)
    held: list[int] = []
    while len(held) < partitions:
        room.partitions += 1
        held.append(0)
        for _ in range(20):
            which = rng.randrange(len(held))
            while room.admits(which, held[which]):
                held[which] += READ
                room.change(which, READ)
        assert room.used <= (2 + math.log(len(held))) * BUDGET + READ * len(held)
    assert all(each <= PARTITION_BYTES + READ for each in held)
    # A new partition gets its share, although the others have used up the budget.
    room.change("others", BUDGET)
    assert room.admits("new", 0)


def test_released_memory_wakes_those_that_wait_for_it_in_their_order() -> None:
    room = RecordMemory(BUDGET)
    room.partitions = 100
    room.change("others", BUDGET)
    assert not room.admits("a", BUDGET // 100)
    first, second, gone = asyncio.Event(), asyncio.Event(), asyncio.Event()
    for each in (gone, first, second):
        room.wake_later("a", each)
    room.forget("a", gone)
    room.change("others", -1)
    assert (first.is_set(), second.is_set(), gone.is_set()) == (True, False, False)
    room.change("others", -BUDGET // 2)
    assert second.is_set()


def test_batches_above_a_partitions_share_do_not_add_up_over_the_partitions_of_a_consumer() -> None:
    room, batch_bytes, held = RecordMemory(BUDGET), 1 << 20, [0] * 10
    room.partitions = 10 * 1000
    for consumer in list(range(10)) * 1000:
        if room.admits(consumer, 0):
            room.change(consumer, batch_bytes)
            held[consumer] += batch_bytes
    assert room.used == 2 * BUDGET
    assert room.admits("new", 0)
    room.change("others", BUDGET)
    woken = asyncio.Event()
    room.wake_later(0, woken)
    room.change(0, -held[0])
    assert woken.is_set()
