"""Runs several coroutines that end together, inside a task that continues afterwards.

`asyncio.TaskGroup` waits for all of its tasks, and raises a group of errors. A loop that connects, fails and tries
again wants to end with the first task, and to handle that task's own error.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Sequence
from traceback import clear_frames
from typing import Any


async def wait_for_futures[FutureT: asyncio.Future[Any]](
    futures: Iterable[FutureT], *, timeout_s: float | None = None, until_first: bool = False
) -> tuple[set[FutureT], set[FutureT]]:
    """Wait until all futures are done, or the first one, and return (done, pending), as `asyncio.wait` does.

    In Python 3.14, a frame of `asyncio.wait` refers to the current task. A task that is cancelled there would be in a
    cycle with its traceback, and hold all its records until the garbage collector runs.
    """
    return_when = asyncio.FIRST_COMPLETED if until_first else asyncio.ALL_COMPLETED
    try:
        return await asyncio.wait(futures, timeout=timeout_s, return_when=return_when)  # noqa: TID251
    except asyncio.CancelledError as error:
        error.__traceback__ = None
        raise


async def wait_for_event(event: asyncio.Event, timeout_s: float | None) -> bool:
    """Wait until an event is set, but no longer than `timeout_s` unless that is None. Returns False after that time."""
    try:
        async with asyncio.timeout(timeout_s):
            return await event.wait()
    except TimeoutError:
        return False


async def shielded[T](future: asyncio.Future[T]) -> T:
    """Wait for a future without cancelling it when this task is cancelled, as `asyncio.shield` does.

    In Python 3.14, `asyncio.shield` logs an error that comes after the cancellation, even if another task handles it.
    """
    if not future.done():
        await wait_for_futures([future])
    return future.result()


async def run_until_first_ends(*work: Coroutine[Any, Any, object] | asyncio.Future[Any]) -> None:
    """Run all at once until one returns or fails; then cancel the others and wait for them.

    Raises the error of the coroutine that failed first, and nothing if one has returned. Other errors become notes.
    """
    # Not a TaskGroup, for the reason in this module's docstring. The `finally` block cancels and awaits every task.
    tasks = [each if isinstance(each, asyncio.Future) else asyncio.create_task(each) for each in work]  # noqa: TID251
    try:
        try:
            await wait_for_futures(tasks, until_first=True)
            ended = [task for task in tasks if task.done()]
        finally:
            await _cancel_and_wait(tasks)
        for task in ended + tasks:
            if not task.cancelled():
                task.result()
    except BaseException as first:
        # A read of a gRPC call that has just broken ends with the call's error even if it is cancelled. asyncio would
        # print each error that nobody has retrieved.
        for task in tasks:
            if task.done() and not task.cancelled() and task.exception() not in (None, first):
                first.add_note(f"another task raised {task.exception()!r}")
        raise


async def _cancel_and_wait(tasks: Collection[asyncio.Future[Any]]) -> None:
    for task in tasks:
        task.cancel()
    try:
        await wait_for_futures(tasks)
    except asyncio.CancelledError:
        # The caller may close what the tasks still use.
        await run_uncancelled(wait_for_futures(tasks))
        raise


async def run_uncancelled[T](work: asyncio.Future[T] | Coroutine[Any, Any, T], grace_s: float | None = None) -> T:
    """Wait for a cleanup or a thread, however often this task is cancelled; the cancellation is raised afterwards.

    A `finally` block needs this after a task group: a group that fails while it is cancelled raises its errors and
    cancels the next `await`. With `grace_s`, the work is cancelled that much later, too.
    """
    # A TaskGroup would pass the cancellation on to the work. The loop below awaits the task.
    future = work if isinstance(work, asyncio.Future) else asyncio.create_task(work)  # noqa: TID251
    cancelled: asyncio.CancelledError | None = None
    while not future.done():
        try:
            await wait_for_futures([future])
        except asyncio.CancelledError as error:
            cancelled = error
            if grace_s is not None:
                future.get_loop().call_later(grace_s, future.cancel)
    if cancelled is None:
        return future.result()
    # This also retrieves the error, which asyncio would otherwise log.
    raise cancelled from future.exception()


def cancelled_by_us() -> bool:
    """Return whether this task itself was cancelled. Call it in the handler of a CancelledError.

    grpc.aio also raises CancelledError when a call or its channel was closed elsewhere. If that were taken for a
    cancellation of this task, the task would end silently (`asyncio.TaskGroup` reports nothing either).
    """
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


async def map_at_once[T, U](work: Callable[[T], Awaitable[U]], items: Sequence[T], limit: int) -> list[U]:
    """Work on up to `limit` items at a time, and return the results in their order. Raises as `run_to_their_ends`."""
    waiting, results = iter(enumerate(items)), dict[int, U]()

    async def work_on_next_items() -> None:
        for index, item in waiting:
            results[index] = await work(item)
            # Work that never waits would otherwise hold the loop for all items.
            await asyncio.sleep(0)

    await run_to_their_ends(work_on_next_items() for _ in range(min(limit, len(items))))
    return [results[index] for index in range(len(items))]


async def run_to_their_ends[T](work: Iterable[Awaitable[T]]) -> list[T]:
    """Run all at once, and return their results. The first error is raised only when all have ended."""
    results = []
    for result in await asyncio.gather(*work, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result
        results.append(result)
    return results


async def without_cycles[T](work: Awaitable[T]) -> T:
    """Run cancellable work with a task group without leaving reference cycles.

    The group keeps the cancellation in a frame that the cancellation refers to. When thousands of callers leave at
    once, collecting these cycles would block the event loop for half a second.
    """
    try:
        return await work
    except asyncio.CancelledError as error:
        clear_frames(error.__traceback__)
        raise
