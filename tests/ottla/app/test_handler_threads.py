"""Plain handlers, which run in threads."""

import asyncio
import threading
from contextvars import ContextVar

import pytest

from ottla import App
from ottla.app.handlers import handler_threads
from ottla.app.handlers.handler_threads import run_in_handler_thread
from ottla.testing import TestApp
from tests.support.timeouts import LIMIT_S

REQUEST = ContextVar("REQUEST", default="none")


def test_as_many_plain_handlers_run_at_a_time_as_requested() -> None:
    """Each call waits until all calls have started."""
    app, together = App("billing"), threading.Barrier(100)

    @app.listen("orders", concurrency=100)
    def handle(_order: str) -> None:
        together.wait(timeout=20)

    with TestApp(app) as test:
        test.send("orders", [(f"customer {n}", "1") for n in range(100)])
        test.settle()
        assert not test.read("billing.dead-letters")


def test_a_function_that_raises_stop_iteration_returns() -> None:
    """An asyncio future cannot hold this exception."""

    async def call() -> None:
        async with asyncio.timeout(LIMIT_S):
            await run_in_handler_thread(next, iter(()))

    with pytest.raises(RuntimeError, match="StopIteration"):
        asyncio.run(call())


def test_context_variables_reach_plain_handlers() -> None:
    app, seen = App("billing"), list[str]()

    async def named(message, call):
        REQUEST.set(message.key.decode())
        return await call(message)

    app._middleware = [named]

    @app.listen("orders")
    def handle(_order: str) -> None:
        seen.append(REQUEST.get())

    with TestApp(app) as test:
        test.send("orders", [("ann", "1"), ("otto", "2")])
        test.settle()
    assert sorted(seen) == ["ann", "otto"]


def test_a_plain_function_is_not_called_after_its_caller_was_cancelled(monkeypatch: pytest.MonkeyPatch) -> None:
    """The call was still waiting for a free thread."""
    monkeypatch.setattr(handler_threads, "THREADS_MAX", 1)
    free, called = threading.Event(), list[int]()

    async def call() -> None:
        running = asyncio.create_task(run_in_handler_thread(free.wait, 10))
        cancelled = asyncio.create_task(run_in_handler_thread(called.append, 1))
        await asyncio.sleep(0)
        cancelled.cancel()
        await asyncio.wait([cancelled])
        free.set()
        await running
        await run_in_handler_thread(called.append, 2)

    asyncio.run(call())
    assert called == [2]


@pytest.mark.parametrize("threads", [0, 1])
def test_no_call_hangs_when_the_process_cannot_start_more_threads(
    threads: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    start, allowed = threading.Thread.start, iter(range(threads))

    def limited_start(thread: threading.Thread) -> None:
        if thread.name.startswith("ottla-handler") and next(allowed, None) is None:
            raise RuntimeError("can't start new thread")
        start(thread)

    async def call() -> list[object]:
        async with asyncio.timeout(LIMIT_S):
            calls = (run_in_handler_thread(str, n) for n in range(2))
            return list(await asyncio.gather(*calls, return_exceptions=True))

    monkeypatch.setattr(threading.Thread, "start", limited_start)
    results = list(map(str, asyncio.run(call())))
    assert results == (["0", "1"] if threads else ["no thread for a plain function: can't start new thread"] * 2)
