"""How many bytes of requests a node works on at a time."""

import asyncio

import pytest

from ottla.cluster.limits.request_memory import (
    FREE_BYTES,
    STREAM_BYTES,
    RequestMemory,
    RequestMemoryError,
    StreamMemory,
)
from ottla.cluster.settings.memory_shares import MAX_GRPC_REQUESTS_BYTES

SMALL_LIMIT = 32 << 20
ANNA, EVE = "User:anna", "User:eve"


def test_large_requests_are_refused_while_others_fill_the_limit_and_small_ones_never() -> None:
    memory = RequestMemory(SMALL_LIMIT)
    memory.take_or_refuse(ANNA, SMALL_LIMIT)
    with pytest.raises(RequestMemoryError, match=f"requests of {SMALL_LIMIT} bytes") as refused:
        memory.take_or_refuse(ANNA, FREE_BYTES + 1)
    assert refused.value.retriable
    memory.take_or_refuse(ANNA, FREE_BYTES)
    memory.release(ANNA, FREE_BYTES)
    memory.release(ANNA, SMALL_LIMIT)
    memory.take_or_refuse(ANNA, FREE_BYTES + 1)


def test_one_request_is_always_served_however_large_it_is() -> None:
    RequestMemory().take_or_refuse(ANNA, MAX_GRPC_REQUESTS_BYTES + 1)


@pytest.mark.virtual_time
async def test_a_stream_is_read_no_further_while_the_node_or_the_stream_is_full() -> None:
    memory = RequestMemory()
    stream, other = StreamMemory(memory, ANNA, 2), StreamMemory(memory, ANNA, 2)
    async with asyncio.TaskGroup() as tasks:
        # The stream has too many bytes in progress, then too many requests, then the node has too much.
        for busy, sizes in ((stream, (STREAM_BYTES,)), (stream, (1, 1)), (other, (MAX_GRPC_REQUESTS_BYTES,))):
            for size in sizes:
                busy.count_request(size)
            waiting = tasks.create_task(stream.wait_for_room())
            await asyncio.sleep(1)
            assert not waiting.done()
            for size in sizes:
                busy.release(size)
            await waiting
    stream.release_all()
    assert not stream.requests
    assert memory.held_bytes == 0


@pytest.mark.virtual_time
async def test_a_principal_that_fills_the_limit_delays_only_its_own_requests() -> None:
    memory = RequestMemory(SMALL_LIMIT)
    greedy, modest = StreamMemory(memory, EVE, 2), StreamMemory(memory, ANNA, 2)
    memory.limit.add(EVE, 2 * MAX_GRPC_REQUESTS_BYTES)
    async with asyncio.TaskGroup() as tasks:
        waiting = tasks.create_task(greedy.wait_for_room())
        await asyncio.wait_for(modest.wait_for_room(), 1)
        memory.take_or_refuse(ANNA, FREE_BYTES + 1)
        memory.release(ANNA, FREE_BYTES + 1)
        with pytest.raises(RequestMemoryError):
            memory.take_or_refuse(EVE, FREE_BYTES + 1)
        assert not waiting.done()
        memory.release(EVE, 2 * MAX_GRPC_REQUESTS_BYTES)
