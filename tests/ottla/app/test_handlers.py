"""Handler signatures and results, on an in-memory cluster."""

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from ottla import (
    Ack,
    Acknowledgment,
    App,
    AppError,
    DeadLetter,
    Drop,
    Exponential,
    Message,
    PartialFailure,
    Retry,
    RetryLater,
    RetryTopics,
)
from ottla.app.handlers.errors import NoReplyError
from ottla.testing import TestApp


class Order(msgspec.Struct):
    """A handler's input."""

    number: int


@dataclass
class Receipt:
    """A handler's result."""

    total: int


def numbered(count: int, key: str | None = "ann") -> list[tuple[str | None, dict[str, int]]]:
    return [(key, {"number": number}) for number in range(count)]


def reasons(test: TestApp, topic: str = "billing.dead-letters") -> list[str]:
    """Return the exception messages of the dead letters."""
    headers = [dict(each.headers) for each in test.read(topic)]
    return [(each.get("kafka_dlt-exception-message") or b"").decode() for each in headers]


def test_an_hour_of_waiting_takes_no_time() -> None:
    app, seen = App("billing"), list[tuple[int, int]]()

    @app.listen("orders", retry=Retry(attempts=5, backoff=Exponential("10m", "1h")))
    async def charge(order: Order, message: Message) -> None:
        seen.append((order.number, message.attempt))
        if order.number == 0 and message.attempt < 5:
            raise ConnectionError("the bank is down")

    with TestApp(app) as test:
        test.send("orders", numbered(3))
        test.advance("5m")
        assert seen == [(0, 1)], "its key waits"
        test.settle()
        assert not reasons(test)
    assert seen == [(0, 1), (0, 2), (0, 3), (0, 4), (0, 5), (1, 1), (2, 1)]


def test_handlers_decide_the_outcome_of_a_record() -> None:
    app, seen = App("billing"), list[int]()

    @app.listen("orders", retry=Retry(non_retryable=KeyError))
    async def charge(order: Order, message: Message) -> None:
        seen.append(order.number)
        if order.number == 0:
            raise Drop
        if order.number == 1:
            raise DeadLetter("no such customer")
        if order.number == 2 and message.attempt == 1:
            raise RetryLater("3h")
        if order.number == 3:
            raise KeyError("price")

    with TestApp(app) as test:
        test.send("orders", [*numbered(4), ("bob", "no JSON"), ("bob", {"number": "x"})])
        test.advance("2h")
        assert seen == [0, 1, 2]
        test.settle()
        why = reasons(test)
    assert seen == [0, 1, 2, 2, 3]
    assert why[1] == "'price'"
    assert "no such customer" in why
    assert sum("the value is not a valid Order" in each for each in why) == 2


@pytest.mark.parametrize("after", ["skip", "follow", "block"])
@pytest.mark.level("nightly")
def test_a_key_follows_its_policy_after_a_record_is_given_up(after: str) -> None:
    app, seen, well = App("billing"), list[int](), False

    @app.listen("orders", retry=Retry(attempts=2, after_exhaustion=after))
    def charge(order: Order) -> None:
        if order.number == 1 and not well:
            raise ConnectionError("away")
        seen.append(order.number)

    with TestApp(app) as test:
        test.send("orders", numbered(4))
        test.settle()
        assert seen == ([0, 2, 3] if after == "skip" else [0])
        assert len(reasons(test)) == (3 if after == "follow" else 1)
        well = True
        assert test.redrive(exception="Connection" if after == "skip" else "") >= 1
        test.settle()
    assert seen == ([0, 2, 3, 1] if after == "skip" else [0, 1, 2, 3])


def test_the_first_handler_that_wants_a_record_gets_it() -> None:
    app, seen = App("billing"), list[str]()

    @app.listen("orders", filter=lambda message: message.header("kind") == b"gift")
    async def gift() -> None:
        seen.append("gift")

    @app.listen("orders", filter=lambda message: message.key != b"bob")
    async def plain(value: str) -> None:
        seen.append(value)

    with TestApp(app) as test:
        test.send("orders", [("ann", "one"), ("bob", "two"), ("ann", "three")])
        test.settle()
    assert seen == ["one", "three"]


def test_handlers_of_a_topic_agree_about_its_settings() -> None:
    app = App("billing")
    app.listen("orders", concurrency=2)(_nothing)
    with pytest.raises(AppError, match="all listen to orders"):
        app.listen("orders", concurrency=3)(_nothing)


def test_patterns_take_topics_of_others_and_not_those_of_apps() -> None:
    app, seen = App("billing"), set[str]()

    @app.listen("payments", re.compile("orders-.*|.*-orders|billing.*"))
    async def note(message: Message) -> None:
        seen.add(message.topic)

    with TestApp(app) as test:
        for name in ("orders-eu", "old-orders", "payments", "orders", "billing.dead-letters"):
            test.send(name, ["x"])
        test.settle()
    assert seen == {"orders-eu", "old-orders", "payments"}


def test_a_handler_result_is_sent_with_the_key_of_its_record() -> None:
    app = App("billing")

    @app.listen("orders", to="receipts")
    async def charge(order: Order) -> Receipt | None:
        return Receipt(order.number * 10) if order.number else None

    with TestApp(app) as test:
        test.send("orders", numbered(3))
        test.settle()
        receipts = [(each.key, each.value) for each in test.read("receipts")]
    assert receipts == [(b"ann", b'{"total":10}'), (b"ann", b'{"total":20}')]


def test_middleware_and_lifespan_are_around_handlers() -> None:
    told = list[str]()

    async def timed(message: Message, call: Callable[[Message], Awaitable[Any]]) -> Any:
        told.append(f"before {message.offset}")
        try:
            return await call(message)
        finally:
            told.append(f"after {message.offset}")

    @asynccontextmanager
    async def lifespan() -> AsyncIterator[None]:
        told.append("open")
        yield
        told.append("closed")

    app = App("billing", middleware=[timed], lifespan=lifespan)

    @app.listen("orders")
    async def charge(order: Order) -> None:
        told.append(f"charge {order.number}")

    with TestApp(app) as test:
        test.send("orders", numbered(2))
        test.settle()
    assert told == ["open", *_around(0), *_around(1), "closed"]


def test_middleware_is_around_batches() -> None:
    told = list[object]()

    async def decrypted(messages: list[Message], call: Callable[[list[Message]], Awaitable[Any]]) -> Any:
        try:
            return await call([each._replace(value=(each.value or b"").lower()) for each in messages])
        except PartialFailure as error:
            told.append(f"{len(messages)} messages, {error.failed} has failed")
            raise

    app = App("billing", middleware=[decrypted])

    @app.listen("orders", batch=10, retry=Retry(attempts=1, outage_timeout="0s"))
    async def charge(orders: list[dict[str, str]]) -> None:
        told.append(orders)
        raise PartialFailure(1)

    with TestApp(app) as test:
        test.send("orders", [("ann", b'{"A": "B"}'), ("bob", b"NO JSON"), ("eve", b'{"C": "D"}')])
        test.settle()
        assert {each.key for each in test.read("billing.dead-letters")} == {b"bob", b"eve"}
    assert told[:2] == [[{"a": "b"}, {"c": "d"}], "3 messages, 1 has failed"]


def test_a_middleware_that_withholds_messages_fails_the_batch() -> None:
    async def rest(messages: list[Message], call: Callable[[list[Message]], Awaitable[Any]]) -> Any:
        return await call(messages[1:])

    app = App("billing", middleware=[rest])
    app.listen("orders", batch=10, retry=Retry(attempts=1, outage_timeout="0s"))(_nothing)
    with TestApp(app) as test:
        test.send("orders", numbered(3, None))
        test.settle()
        assert len(test.read("billing.dead-letters")) == 3


def test_a_delayed_record_arrives_at_its_time() -> None:
    app = App("billing")

    @app.listen("orders")
    async def remind(order: Order) -> None:
        await app.send("reminders", "pay!", key="ann", delay="5m")
        await app.send("reminders", "last call", key="ann", deliver_at=datetime.now(UTC) + timedelta(days=2))

    with TestApp(app) as test:
        test.send("orders", numbered(1))
        test.advance("4m")
        assert not test.read("reminders")
        test.advance("1m")
        assert [each.value for each in test.read("reminders")] == [b"pay!"]
        test.advance("2d")
        assert [each.value for each in test.read("reminders")] == [b"pay!", b"last call"]


def _around(number: int) -> list[str]:
    return [f"before {number}", f"charge {number}", f"after {number}"]


def test_a_record_may_be_acknowledged_later() -> None:
    app, held = App("billing"), dict[int, Acknowledgment]()

    @app.listen("orders", ack=Ack(manual=True))
    async def charge(order: Order, acknowledgment: Acknowledgment) -> None:
        held[order.number] = acknowledgment
        if order.number < 2:
            asyncio.get_running_loop().call_later(0.01, acknowledgment.ack)
        elif len(held) == 3:
            acknowledgment.nack("1h")
            held[3] = acknowledgment
        else:
            acknowledgment.ack()

    with TestApp(app) as test:
        test.send("orders", numbered(3))
        test.settle()
    assert sorted(held) == [0, 1, 2, 3]


def test_a_batch_says_which_of_its_records_have_failed() -> None:
    app, calls = App("billing"), list[list[int]]()
    offsets: list[list[int]] = []

    @app.listen("orders", batch=10, retry=Retry(attempts=3))
    async def charge(orders: list[Order], messages: list[Message]) -> None:
        offsets.append([each.offset for each in messages])
        calls.append([each.number for each in orders])
        if 3 in calls[-1]:
            raise PartialFailure(calls[-1].index(3), "not this one")

    with TestApp(app) as test:
        test.send("orders", numbered(6, key=None))
        test.settle()
        assert reasons(test) == ["not this one"]
    assert calls[0] == [0, 1, 2, 3, 4, 5]
    assert offsets == calls
    assert [4, 5] in calls
    assert calls.count([3]) == 2, "what has failed comes alone"


def test_a_batch_keeps_the_order_of_keys() -> None:
    app, done = App("billing"), list[int]()

    @app.listen("orders", batch=10, retry=Retry(attempts=9))
    def charge(messages: list[Message]) -> None:
        if messages[0].attempt < 4 and any(each.offset == 2 for each in messages):
            failed = [n for n, each in enumerate(messages) if each.offset == 2]
            done.extend(each.offset for each in messages[: failed[0]])
            raise PartialFailure(failed, "away")
        done.extend(each.offset for each in messages)

    with TestApp(app) as test:
        test.send("orders", numbered(5))
        test.settle()
    assert done == [0, 1, 2, 3, 4]


async def _nothing() -> None:
    return


def two_payloads(first: Order, second: Order) -> None: ...


def unreadable(order: Callable[[], None]) -> None: ...


def unasked(acknowledgment: Acknowledgment) -> None: ...


@pytest.mark.parametrize(
    ("function", "options", "told"),
    [
        (two_payloads, {}, "two parameters for the payload, first and second"),
        (unreadable, {}, "parameter order"),
        (unasked, {}, "ack=Ack\\(manual=True\\)"),
        (_nothing, {"ack": Ack(manual=True)}, "needs a parameter annotated with ottla.Acknowl"),
        (_nothing, {"concurrency": 0}, "must be at least 1"),
        (two_payloads, {"batch": 5}, "parameter first must be a list"),
        (_nothing, {"batch": 5, "to": "receipts"}, "do not work with batches"),
        (_nothing, {"batch": 5, "filter": bool}, "do not work with batches"),
    ],
)
def test_a_function_that_cannot_be_served_is_refused_at_once(
    function: Callable[..., Any], options: dict[str, Any], told: str
) -> None:
    with pytest.raises(AppError, match=told):
        App("billing").listen("orders", **options)(function)


@pytest.mark.parametrize("second", [{"batch": 5}, {"batch": 6}, {}])
def test_a_batch_handler_cannot_share_its_topic(second: dict[str, Any]) -> None:
    app = App("billing")
    app.listen("orders", batch=5)(_nothing)
    with pytest.raises(AppError, match="_nothing"):
        app.listen("orders", **second)(_nothing)


def test_a_batch_counts_for_what_is_committed() -> None:
    app = App("billing")
    app.listen("orders", batch=10, ack=Ack(records=10, every="1h"))(_nothing)
    with TestApp(app) as test:
        test.send("orders", numbered(10))
        test.advance("1s")
        (kept,) = test._cluster.committed["billing"].values()
    assert kept.offset == 10


def test_retry_topics_are_those_of_spring_kafka() -> None:
    app, seen = App("billing"), list[tuple[str, int, int]]()
    retry = RetryTopics(attempts=3, backoff=Exponential("1h", "2h"), non_retryable=KeyError)

    @app.listen("orders", retry=retry)
    async def charge(order: Order, message: Message) -> None:
        seen.append((message.topic, order.number, message.attempt))
        if order.number == 0:
            raise ConnectionError("away")
        if order.number == 1:
            raise KeyError("price")

    with TestApp(app) as test:
        test.send("orders", numbered(3))
        test.advance("59m")
        assert [each[1] for each in seen] == [0, 1, 2], "others of its key overtake it"
        test.settle()
        dead_letters = test.read("orders-dlt")
    assert seen[3:] == [("orders-retry-0", 0, 2), ("orders-retry-1", 0, 3)]
    headers = [dict(each.headers) for each in dead_letters]
    assert [each["kafka_exception-fqcn"] for each in headers] == [b"KeyError", b"ConnectionError"]
    assert headers[1]["kafka_original-topic"] == b"orders"
    assert headers[1]["retry_topic-attempts"] == b"\0\0\0\x04"


def test_a_handler_asks_another_one() -> None:
    app, paid = App("billing"), list[int]()

    @app.listen("prices", reply=True)
    async def price(order: Order) -> Receipt:
        return Receipt(order.number * 100)

    @app.listen("orders")
    async def charge(order: Order) -> None:
        receipt = await app.request("prices", order, Receipt, key="apple")
        paid.append(receipt.total)

    with TestApp(app) as test:
        test.send("orders", numbered(3))
        test.settle()
    assert paid == [0, 100, 200]


def test_an_unanswered_request_raises_an_error() -> None:
    app, told = App("billing"), list[str]()

    @app.listen("orders")
    async def charge(order: Order) -> None:
        try:
            await app.request("nobody", order, timeout=0.01)
        except NoReplyError as error:
            told.append(str(error))

    with TestApp(app) as test:
        test.send("orders", numbered(1))
        test.settle()
    assert "no reply to the request to nobody within 0.01 s" in told[0]


def test_context_variables_do_not_leak_between_handlers() -> None:
    app, seen, tenant = App("billing"), list[str](), ContextVar("tenant", default="nobody")

    @app.listen("orders", concurrency=1)
    async def charge(order: Order) -> None:
        seen.append(tenant.get())
        tenant.set(f"tenant {order.number}")

    with TestApp(app) as test:
        test.send("orders", numbered(3))
        test.settle()
    assert seen == ["nobody"] * 3
