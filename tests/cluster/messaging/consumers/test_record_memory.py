"""The memory budget for records that wait for their consumers."""

import asyncio
import math
import random

import pytest

from ottla.cluster.messaging.consumers.in_flight_records import PARTITION_BYTES, RecordMemory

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
            while room.admits(held[which]):
                held[which] += READ
                room.change(READ)
        assert room.used <= (2 + math.log(len(held))) * BUDGET + READ * len(held)
    assert all(each <= PARTITION_BYTES + READ for each in held)
    # A new partition gets its share, although the others have used up the budget.
    room.change(BUDGET)
    assert room.admits(0)


def test_released_memory_wakes_those_that_wait_for_it_in_their_order() -> None:
    room = RecordMemory(BUDGET)
    room.partitions = 100
    room.change(BUDGET)
    assert not room.admits(BUDGET // 100)
    first, second, gone = asyncio.Event(), asyncio.Event(), asyncio.Event()
    for each in (gone, first, second):
        room.wake_later(each)
    room.forget(gone)
    room.change(-1)
    assert (first.is_set(), second.is_set(), gone.is_set()) == (True, False, False)
    room.change(-BUDGET // 2)
    assert second.is_set()
