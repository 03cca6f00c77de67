"""The memory for responses: who gets how much of it, and who waits."""

import asyncio

import pytest

from ottla.cluster.limits.send_budget import PRINCIPAL_FACTOR, SMALL_BYTES, TURN_S, SendBudget, UnreadResponsesError

LIMIT = 16 << 20


def test_a_response_may_take_half_of_what_the_others_leave() -> None:
    budget = SendBudget(LIMIT)
    budget.reserve("a", 1).resize(LIMIT // 2)
    with budget.reserve("b", 2) as reservation:
        reservation.resize(1 << 20)
        assert reservation.room_bytes == LIMIT // 4
    assert budget.held_bytes == LIMIT // 2


def test_at_the_limit_each_connection_gets_one_small_response() -> None:
    budget = SendBudget(LIMIT)
    budget.reserve("a", 1).resize(LIMIT)
    assert [budget.reserve("a", connection).room_bytes for connection in (1, 2)] == [0, SMALL_BYTES]
    with pytest.raises(UnreadResponsesError, match=r"queued\.max\.response\.bytes"):
        budget.reserve("a", 1).resize_or_refuse(1)


@pytest.mark.virtual_time
async def test_a_principal_that_reads_nothing_gains_one_response_a_second_with_more_connections() -> None:
    budget, began_s = SendBudget(LIMIT), asyncio.get_running_loop().time()
    for connection in range(1000):
        reservation = budget.reserve("a", connection)
        reservation.resize(1 << 20 if reservation.room_bytes else 0)
    assert budget.held_bytes == PRINCIPAL_FACTOR * LIMIT + (1 << 20)
    assert budget.reserve("b", 1000).room_bytes == SMALL_BYTES
    # Its connections that do read are held up once.
    for _ in range(100):
        with budget.reserve("a", "reads") as reservation:
            await reservation.wait_for_room()
            reservation.resize(1 << 20)
    assert asyncio.get_running_loop().time() - began_s == pytest.approx(TURN_S)


@pytest.mark.parametrize("releases", ["own", "other"])
@pytest.mark.virtual_time
async def test_a_wait_ends_when_there_is_room(releases: str) -> None:
    budget = SendBudget(LIMIT)
    own, other = budget.reserve("a", 1), budget.reserve("a", 2)
    own.resize(1)
    other.resize(LIMIT)
    async with asyncio.TaskGroup() as tasks:
        cancelled, waiting = (tasks.create_task(budget.reserve("a", 1).wait_for_room()) for _ in range(2))
        await asyncio.sleep(1)
        cancelled.cancel()
        await asyncio.sleep(1)
        assert not waiting.done()
        (own if releases == "own" else other).resize(0)
    assert not budget._waiting
