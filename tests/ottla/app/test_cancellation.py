"""A handler that cancels its own task affects only its own record."""

import asyncio

import pytest

from ottla import Ack, Acknowledgment, App, Retry
from ottla.retries.ports import NewRecord
from ottla.simulator.loop import simulate
from ottla.testing import TestApp
from tests.ottla.app.harness import Harness, Process

RETRY = Retry(attempts=2, outage_timeout="0s")


def cancel_own_task() -> None:
    task = asyncio.current_task()
    assert task is not None
    task.cancel()


async def serve(app: App) -> None:
    """Run the app for 90 seconds, with one record."""
    harness = Harness(1)
    harness.partition("orders", 0).append(NewRecord(b"ann", b"", ()), 0)
    await app.serve(Process(harness))
    await asyncio.sleep(90)
    await app.stop()


@pytest.mark.parametrize("kind", ["record", "batch", "schedule"])
@pytest.mark.parametrize("waits", [True, False])
def test_a_handler_that_cancels_its_task_fails_one_attempt(
    caplog: pytest.LogCaptureFixture, kind: str, waits: bool
) -> None:
    """If the handler returns without another await, the attempt succeeds."""
    app, calls = App("billing"), 0

    async def charge() -> None:
        nonlocal calls
        calls += 1
        cancel_own_task()
        if waits:
            await asyncio.Event().wait()

    if kind == "schedule":
        app.every("1m", retry=RETRY)(charge)
        with TestApp(app) as test:
            test.advance("90s")
    else:
        app.listen("orders", retry=RETRY, batch=10 if kind == "batch" else 0)(charge)
        simulate(serve(app))
    assert calls == (2 if waits else 1)
    levels = [each.levelname for each in caplog.records if each.levelname in ("WARNING", "ERROR")]
    assert levels == (["WARNING", "ERROR"] if waits else [])


def test_a_handler_that_cancels_its_task_may_acknowledge_later() -> None:
    app, calls = App("billing"), 0

    @app.listen("orders", ack=Ack(manual=True))
    async def charge(acknowledgment: Acknowledgment) -> None:
        nonlocal calls
        calls += 1
        if calls == 1:
            cancel_own_task()
        asyncio.get_running_loop().call_later(1, acknowledgment.ack)

    simulate(serve(app))
    assert calls == 1


@pytest.mark.parametrize("batch", [0, 10])
@pytest.mark.parametrize("by", ["drain_timeout", "the end of the program"])
def test_other_cancellations_are_no_failed_attempts(caplog: pytest.LogCaptureFixture, batch: int, by: str) -> None:
    app, running = App("billing", drain_timeout="1s"), list[asyncio.Task[object] | None]()

    @app.listen("orders", batch=batch)
    async def charge() -> None:
        running.append(asyncio.current_task())
        await asyncio.Event().wait()

    async def end_program() -> None:
        harness = Harness(1)
        harness.partition("orders", 0).append(NewRecord(b"ann", b"", ()), 0)
        await app.serve(Process(harness))
        await asyncio.sleep(30)
        # As `asyncio.run` does; the handler notices it first.
        tasks = sorted(asyncio.all_tasks() - {asyncio.current_task()}, key=lambda task: task not in running)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)

    simulate(serve(app) if by == "drain_timeout" else end_program())
    assert len(running) == 1
    assert "has failed" not in caplog.text
