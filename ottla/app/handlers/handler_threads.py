"""Threads for plain user functions: handlers and dependencies.

asyncio's own pool has only a few threads more than there are processors, and other libraries use it, too. It also wakes
the event loop once for each call. Here a thread takes the next call itself, and the loop gets many results at once.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from contextvars import Context, copy_context
from typing import Any
from weakref import WeakKeyDictionary

import msgspec

from ottla.app.handlers import call_scopes
from ottla.common.clock import IS_SIMULATED
from ottla.common.threads import ThreadPool

THREADS_MAX = 1000
"""The maximum number of threads for each event loop. They are created when they are needed."""


class _Call(msgspec.Struct):
    """A call that a thread makes. ended: gets the result and the exception."""

    ended: asyncio.Future[tuple[Any, BaseException | None]]
    context: Context
    function: Callable[..., Any]
    args: tuple[Any, ...]
    kwargs: dict[str, Any]


class _HandlerThreads:
    """The threads of an event loop.

    Threads and loop share only queues and two flags. Each flag is cleared before its queue is read, so whatever is
    added later is noticed.
    """

    def __init__(self) -> None:
        self._pool = ThreadPool(THREADS_MAX, "ottla-handler")
        self._calls: deque[_Call] = deque()
        self._results: deque[tuple[_Call, Any, BaseException | None]] = deque()
        self._is_starting = False
        """Whether a thread is about to look for calls."""
        self._is_reporting = False
        """Whether the loop is about to look for results."""
        self.unfinished = 0
        """The number of calls without a result, including cancelled ones. Only the loop uses it."""

    def add(self, call: _Call) -> None:
        """Have a thread make the call."""
        self.unfinished += 1
        self._calls.append(call)
        if not self._is_starting:
            # A thread that started now would take the interpreter from the tasks that are about to add their calls.
            self._is_starting = True
            call.ended.get_loop().call_soon(self._start_first)

    def _start_first(self) -> None:
        try:
            self._pool.submit(self._work)
        except RuntimeError as error:
            # The process has reached its limit of threads, and there may be none to wait for.
            self._is_starting = False
            while (call := self._next_call()) is not None:
                self._results.append((call, None, RuntimeError(f"no thread for a plain function: {error}")))
            self._report()

    def _start_another(self) -> None:
        if not self._is_starting:
            self._is_starting = True
            try:
                self._pool.submit(self._work)
            except RuntimeError:
                # The process has reached its limit of threads. The remaining calls wait for this one.
                self._is_starting = False

    def _next_call(self) -> _Call | None:
        try:
            return self._calls.popleft()
        except IndexError:
            return None

    def _work(self) -> None:
        self._is_starting = False
        while (call := self._next_call()) is not None:
            if self._calls:
                # This call may take long.
                self._start_another()
            if call.ended.cancelled():
                self._results.append((call, None, None))
            else:
                self._results.append((call, *call.context.run(_result, call)))
            loop = call.ended.get_loop()
            if not self._is_reporting and not loop.is_closed():
                self._is_reporting = True
                loop.call_soon_threadsafe(self._report)

    def _report(self) -> None:
        self._is_reporting = False
        while self._results:
            call, result, error = self._results.popleft()
            self.unfinished -= 1
            if not call.ended.done():
                call.ended.set_result((result, error))


_threads: WeakKeyDictionary[asyncio.AbstractEventLoop, _HandlerThreads] = WeakKeyDictionary()


def has_running_threads() -> bool:
    """Return whether a plain function of this event loop is running, even if its caller was cancelled."""
    threads = _threads.get(asyncio.get_running_loop())
    return threads is not None and threads.unfinished > 0


async def run_in_handler_thread(function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Call a function in a thread, with the context variables of this task. Raises what the function raises.

    A simulation has no threads, so it calls the function directly.
    """
    loop = asyncio.get_running_loop()
    call = _Call(asyncio.Future(loop=loop), copy_context(), function, args, kwargs)
    if IS_SIMULATED.get():
        result, error = call.context.run(_result, call)
    else:
        threads = _threads.get(loop)
        if threads is None:
            threads = _threads[loop] = _HandlerThreads()
        threads.add(call)
        result, error = await call.ended
    if isinstance(error, KeyboardInterrupt):
        # Python raises it for Ctrl-C only in the main thread. Here the function itself has raised it.
        raise RuntimeError("the function raised KeyboardInterrupt") from error
    if error is not None:
        raise error
    if result is not None and asyncio.iscoroutine(result):
        # The function wraps an async one, for example a decorator that is not async.
        return await result
    return result


def _result(call: _Call) -> tuple[Any, BaseException | None]:
    """Return the result or the exception. A future cannot hold every exception: StopIteration would never arrive."""
    try:
        if call_scopes.in_thread is None:
            return call.function(*call.args, **call.kwargs), None
        with call_scopes.in_thread():
            return call.function(*call.args, **call.kwargs), None
    except BaseException as error:  # noqa: BLE001 - the caller raises it
        return None, error
