"""Concurrent tasks that end together."""

import asyncio
import gc

import pytest

from ottla.common.concurrency import run_until_first_ends

pytestmark = pytest.mark.virtual_time


async def test_the_first_to_end_ends_the_others() -> None:
    ended: list[str] = []

    async def waits() -> None:
        try:
            await asyncio.sleep(1000)
        finally:
            await asyncio.sleep(0.1)
            ended.append("waits")

    async def returns() -> None:
        await asyncio.sleep(0.1)

    async def fails() -> None:
        raise ValueError("first")

    began_s = asyncio.get_running_loop().time()
    await run_until_first_ends(waits(), returns())
    assert ended == ["waits"]
    with pytest.raises(ValueError, match="first"):
        await run_until_first_ends(waits(), fails())
    assert ended == ["waits", "waits"]
    assert asyncio.get_running_loop().time() - began_s < 1


async def test_cancelling_the_caller_cancels_all_tasks() -> None:
    """A2: no task is left running without a caller that waits for it."""

    ended: list[int] = []

    async def waits(number: int) -> None:
        try:
            await asyncio.sleep(1000)
        finally:
            ended.append(number)

    task = asyncio.get_running_loop().create_task(run_until_first_ends(waits(1), waits(2)))
    await asyncio.sleep(0.1)
    task.cancel()
    await asyncio.wait([task], timeout=1)
    assert task.cancelled()
    assert ended == [1, 2]


async def test_a_cancellation_that_arrives_together_with_a_result_is_raised() -> None:
    """A1, cpython #86296."""

    async def returns() -> None:
        task.cancel()

    task = asyncio.get_running_loop().create_task(run_until_first_ends(returns()))
    await asyncio.wait([task])
    assert task.cancelled()


async def test_a_cancellation_during_the_cleanup_still_waits_for_all_coroutines() -> None:
    """The caller may then close what they have used, such as a generator."""
    is_cleaning, has_ended = asyncio.Event(), asyncio.Event()

    async def end_slowly() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            is_cleaning.set()
            await asyncio.sleep(0.01)
            has_ended.set()

    task = asyncio.ensure_future(run_until_first_ends(end_slowly(), asyncio.sleep(0)))
    await is_cleaning.wait()
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert has_ended.is_set()


@pytest.mark.parametrize("first", [ValueError, asyncio.CancelledError])
async def test_an_error_during_the_cleanup_is_noted_on_the_first_one_and_not_logged(first: type[BaseException]) -> None:
    loop, logged = asyncio.get_running_loop(), []
    loop.set_exception_handler(lambda _, context: logged.append(context["message"]))
    caller = asyncio.current_task()

    async def read() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            raise ConnectionError("closed")

    async def write() -> None:
        if first is ValueError:
            raise ValueError
        caller.cancel()

    with pytest.raises(first) as raised:
        await run_until_first_ends(read(), write())
    caller.uncancel()
    notes = getattr(raised.value, "__notes__", [])
    del raised
    gc.collect()
    assert (logged, notes) == ([], ["another task raised ConnectionError('closed')"])
