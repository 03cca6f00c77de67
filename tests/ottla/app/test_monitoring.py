"""An app's health and metrics."""

import asyncio
import threading

import pytest

from ottla import App, DeadLetter, Exponential, Message, Retry
from ottla.app.lifecycle.blocked_loop import BlockedLoop
from ottla.app.lifecycle.health import Health
from ottla.app.monitoring.metrics import AppReport, HandlerCounts
from ottla.cli.handlers.worker_pool import WorkerPool, WorkerProcess
from ottla.retries.ports import NewRecord
from ottla.testing import TestApp
from tests.ottla.app.harness import Harness, Process


def value(app: App, name: str, **labels: str) -> float:
    """Return the value of a metric."""
    wanted = [f'{label}="{each}"' for label, each in labels.items()]
    lines = [line for line in app.metrics().splitlines() if line.startswith(f"ottla_app_{name}{{")]
    (found,) = [line for line in lines if all(each in line for each in wanted)]
    return float(found.rpartition(" ")[2])


@pytest.mark.parametrize("batch", [0, 2])
def test_the_metrics_count_what_handlers_do(batch: int) -> None:
    app = App("billing")

    async def one(message: Message) -> None:
        if message.key == b"bob":
            raise DeadLetter("no")
        if message.key == b"cat" and message.attempt == 1:
            raise ConnectionError("away")

    async def several(messages: list[Message]) -> None:
        for message in messages:
            if message.key == b"bob" and len(messages) == 1:
                raise DeadLetter("no")
        if len(messages) > 1:
            raise ConnectionError("away")

    app.listen("orders", batch=batch)(several if batch else one)
    with TestApp(app) as test:
        test.send("orders", [("ann", 1), ("bob", 1), ("cat", 1), ("dan", 1)])
        test.settle()
        counted = {
            name: value(app, f"records_{name}", group="billing")
            for name in ("processed_total", "failed_total", "retried_total", "given_up_total", "in_flight")
        }
        calls = value(app, "process_duration_seconds_count")
    if batch:
        # Both batches fail, and then each record is tried alone.
        assert counted == {
            "processed_total": 3,
            "failed_total": 5,
            "retried_total": 4,
            "given_up_total": 1,
            "in_flight": 0,
        }
        assert calls == 6
    else:
        assert counted == {
            "processed_total": 3,
            "failed_total": 2,
            "retried_total": 1,
            "given_up_total": 1,
            "in_flight": 0,
        }
        assert calls == 5


def test_an_app_whose_handler_fails_for_all_keys_is_not_ready() -> None:
    is_away = True
    app = App("billing")

    @app.listen("orders", retry=Retry(attempts=2, backoff=Exponential("1s", "10s"), in_memory=1))
    async def charge() -> None:
        if is_away:
            raise ConnectionError("the database is down")

    with TestApp(app) as test:
        test.send("orders", [(str(number), 1) for number in range(9)])
        test.advance("1m")
        assert app.health().ready
        test.send("orders", [("tenth", 1)])
        test.advance("1m")
        health = app.health()
        assert health.live
        assert not health.ready
        assert "charge" in health.reason
        assert (value(app, "handler_outage"), value(app, "records_waiting_for_retry")) == (1, 10)
        is_away = False
        test.settle()
        assert app.health().ready
        assert value(app, "handler_outage") == value(app, "records_waiting_for_retry") == 0


@pytest.mark.virtual_time
async def test_the_lag_counts_records_that_handlers_have_not_finished() -> None:
    harness, app = Harness(1), App("billing")
    for number in range(20):
        harness.partition("orders", 0).append(NewRecord(b"%d" % number, b"", ()), 0)

    @app.listen("orders", concurrency=1)
    async def charge(message: Message) -> None:
        await asyncio.sleep(10_000 if message.offset == 5 else 0.1)

    await app.serve(Process(harness))
    await asyncio.sleep(30)
    assert value(app, "partition_lag", topic="orders", partition="0") == 15
    assert value(app, "records_in_flight") == 1


def test_an_app_is_not_live_after_its_event_loop_was_blocked_for_five_minutes(monkeypatch: pytest.MonkeyPatch) -> None:
    app, reports = App("billing"), []
    monkeypatch.setattr("ottla.app.app.BLOCKED_MAX_S", 0.1)

    async def work() -> None:
        app._blocked_loop = BlockedLoop("billing", None, every_s=0.02)
        app._blocked_loop.start()
        await asyncio.sleep(0.05)
        blocked, asked = threading.Event(), threading.Event()

        def ask() -> None:
            blocked.wait()
            while app.health().live:
                pass
            reports.append(app.report())
            asked.set()

        thread = threading.Thread(target=ask)
        thread.start()
        blocked.set()
        asked.wait()
        app._blocked_loop.stop()
        thread.join()

    asyncio.run(work())
    assert reports[0].health.reason == "a handler blocks the event loop"


class EndedProcess:
    """A process that has reported its state, and then crashes."""

    last = AppReport(
        Health(live=True, ready=True),
        [HandlerCounts("billing", "charge", processed=7, in_flight=3, waiting=2, is_outage=True)],
    )

    async def loaded(self) -> bool:
        return True

    async def ended(self) -> int:
        return 1


def test_the_sum_of_all_processes_does_not_decrease_when_one_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    async def start(_target: str) -> EndedProcess:
        return EndedProcess()

    async def work() -> AppReport:
        pool = WorkerPool("billing:app", 2)
        await pool._run_worker()
        await pool._run_worker()
        return await pool.report()

    monkeypatch.setattr(WorkerProcess, "start", start)
    report = asyncio.run(work())
    assert report.handlers == [HandlerCounts("billing", "charge", processed=14)]
    assert report.health == (True, False, "2 of 2 processes are not running", None)
