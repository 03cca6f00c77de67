"""Records that are acknowledged after their handler has returned."""

import asyncio
import threading

import pytest

from ottla import Ack, Acknowledgment, App, Drop, Message, Retry
from ottla.retries.core import engine
from ottla.testing import TestApp
from ottla.testing.running_apps import running_apps


def collector(app: App, size: int, written: list[str], **settings: object) -> None:
    """Writes the records in groups, and acknowledges each group at once."""
    held: list[tuple[str, Acknowledgment]] = []

    @app.listen("orders", ack=Ack(manual=True), **settings)
    async def collect(order: str, acknowledgment: Acknowledgment) -> None:
        held.append((order, acknowledgment))
        if len(held) == size:
            written.extend(order for order, _ in held)
            for _, each in held:
                each.ack()
            held.clear()


@pytest.mark.parametrize("concurrency", [1, 16])
def test_a_handler_may_collect_more_records_than_run_at_a_time(concurrency: int) -> None:
    app, written = App("billing"), list[str]()
    collector(app, 50, written, concurrency=concurrency)
    with TestApp(app) as test:
        test.send("orders", [(f"customer {n}", str(n)) for n in range(100)])
        test.settle()
    assert sorted(written, key=int) == [str(n) for n in range(100)]


def test_a_handler_can_collect_records_after_an_outage() -> None:
    """During an outage, records are tried one at a time. An unacknowledged record must not block the next one."""
    app, written, calls = App("billing"), list[str](), list[str]()
    held: list[Acknowledgment] = []

    @app.listen("orders", ack=Ack(manual=True), retry=Retry(attempts=100))
    async def collect(order: str, message: Message, acknowledgment: Acknowledgment) -> None:
        calls.append(order)
        if message.attempt <= 3:
            raise ConnectionError("the database is down")
        held.append(acknowledgment)
        if len(held) == 20:
            for each in held:
                each.ack()
            written.append(order)

    with TestApp(app) as test:
        test.send("orders", [(f"customer {n}", str(n)) for n in range(20)])
        test.settle()
    assert written


def test_the_log_names_the_limit_when_no_record_can_be_handled(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    app, held = App("billing"), list[Acknowledgment]()
    monkeypatch.setattr(engine, "WAITING_MAX", 30)
    caplog.set_level("WARNING")

    def settle() -> None:
        for each in held:
            each.ack()

    @app.listen("orders", ack=Ack(manual=True))
    async def collect(acknowledgment: Acknowledgment) -> None:
        held.append(acknowledgment)
        if len(held) == 30:
            asyncio.get_running_loop().call_later(0.1, settle)

    with TestApp(app) as test:
        test.send("orders", [(f"customer {n}", str(n)) for n in range(30)])
        test.settle()
    assert "30 records wait for ack() or nack()" in caplog.text
    assert len(caplog.records) == 1


def test_another_thread_may_acknowledge_a_record() -> None:
    app, unacknowledged = App("billing"), list[Acknowledgment]()

    @app.listen("orders", ack=Ack(manual=True))
    def handle(acknowledgment: Acknowledgment) -> None:
        unacknowledged.append(acknowledgment)

    with TestApp(app) as test:
        cluster = running_apps().cluster
        test.send("orders", [("ann", "one"), ("ann", "two")])
        for _ in range(2):
            test.advance("1s")
            # The second record has the same key, so it arrives only after the first one's acknowledgement.
            thread = threading.Thread(target=unacknowledged.pop().ack)
            assert not unacknowledged
            thread.start()
            thread.join()
    assert [position.offset for position in cluster.committed["billing"].values()] == [2]


def test_drop_acknowledges_the_record() -> None:
    app, seen = App("billing"), list[str]()

    @app.listen("orders", ack=Ack(manual=True))
    async def charge(order: str, acknowledgment: Acknowledgment) -> None:
        seen.append(order)
        if order == "one":
            raise Drop
        acknowledgment.ack()

    with TestApp(app) as test:
        test.send("orders", [("ann", "one"), ("ann", "two")])
        test.advance("1m")
        assert seen == ["one", "two"]
        assert not test.read("billing.dead-letters")
