"""Only the records that a handler receives show whether it works; those that its filter rejects do not count."""

import re

import pytest

from ottla import App, AppError, DeadLetter, Message, Retry, RetryLater, RetryTopics, Router
from ottla.testing import TestApp


class Shop:
    """An app whose handler of payments needs a database. sibling: another handler gets the other records."""

    def __init__(self, *, sibling: bool) -> None:
        self.app = App("billing")
        self.is_down = False
        self.paid: list[str] = []
        self.others = 0
        self.app.listen("orders", filter=lambda message: message.value != b"other")(self._pay)
        if sibling:
            self.app.listen("orders")(self._count)

    async def _pay(self, value: str) -> None:
        if self.is_down or value == "wrong":
            raise ConnectionError("away")
        self.paid.append(value)

    async def _count(self) -> None:
        self.others += 1


def send_others(test: TestApp, minutes: int) -> None:
    for minute in range(minutes):
        test.send("orders", [(f"other {minute} {number}", "other") for number in range(4)])
        test.advance("1m")


@pytest.mark.level("nightly")
@pytest.mark.parametrize("sibling", [False, True])
@pytest.mark.parametrize("payments", [1, 5, 15])
def test_records_that_a_filter_rejects_do_not_hide_an_outage(payments: int, sibling: bool) -> None:
    shop = Shop(sibling=sibling)
    shop.is_down = True
    with TestApp(shop.app) as test:
        for number in range(payments):
            test.send("orders", [(f"customer {number}", str(number))])
            send_others(test, 1)
        send_others(test, 15)
        assert not test.read("billing.dead-letters")
        assert ("outage" in shop.app.health().reason) == (payments >= 10)
        shop.is_down = False
        test.settle()
        assert shop.app.health().ready
    assert sorted(map(int, shop.paid)) == list(range(payments))


def test_a_wrong_record_does_not_delay_a_sibling_and_is_given_up_when_its_own_handler_works() -> None:
    shop = Shop(sibling=True)
    with TestApp(shop.app) as test:
        test.send("orders", [("ann", "wrong")])
        send_others(test, 15)
        assert (shop.others, test.read("billing.dead-letters")) == (60, [])
        test.send("orders", [("bob", "right")])
        test.advance("15m")
        assert [each.key for each in test.read("billing.dead-letters")] == [b"ann"]
        assert shop.app.health().ready


def test_retries_of_many_wrong_records_do_not_pause_a_sibling() -> None:
    shop = Shop(sibling=True)
    with TestApp(shop.app) as test:
        for number in range(12):
            test.send("orders", [(f"customer {number}", "wrong")])
            send_others(test, 2)
        test.advance("30m")
        send_others(test, 1)
        assert shop.others == 100


def test_an_outage_of_one_handler_ends_when_its_records_are_given_up() -> None:
    app, retry = App("billing"), Retry(attempts=3, outage_timeout="10m")

    @app.listen("orders", filter=lambda message: message.value == b"refund", retry=retry)
    async def refund() -> None:
        raise ConnectionError("down")

    @app.listen("orders", retry=retry)
    async def order() -> None:
        raise RetryLater("1h")

    with TestApp(app) as test:
        test.send("orders", [(f"customer {number}", "refund") for number in range(10)])
        test.advance("5m")
        assert not app.health().ready
        test.advance("10m")
        assert len(test.read("billing.dead-letters")) == 10
        test.send("orders", [("bob", "order")])
        test.advance("1m")
        assert app.health().ready


def test_a_postponed_record_is_given_up_after_its_attempts_when_other_keys_succeed() -> None:
    app, attempts = App("billing"), list[int]()

    @app.listen("orders", retry=Retry(attempts=3))
    async def pay(value: str, message: Message) -> None:
        if value == "later":
            attempts.append(message.attempt)
            raise RetryLater("2m")

    with TestApp(app) as test:
        send_others(test, 15)
        test.send("orders", [("ann", "later")])
        send_others(test, 15)
        assert (attempts, len(test.read("billing.dead-letters"))) == ([1, 2, 3], 1)
        assert app.health().ready


@pytest.mark.parametrize("filtered", [False, True])
def test_an_outage_without_a_backoff_is_not_a_busy_loop(filtered: bool) -> None:
    app, calls = App("billing"), list[int]()

    @app.listen("orders", retry=Retry(attempts=3, backoff=0), filter=bool if filtered else None)
    async def pay(message: Message) -> None:
        calls.append(message.attempt)
        raise ConnectionError("down") if len(calls) < 100 else DeadLetter("a busy loop")

    with TestApp(app) as test:
        test.send("orders", [("ann", "one")])
        test.advance("10s")
    assert 3 < len(calls) <= 14


def test_pending_retries_of_a_removed_handler_become_dead_letters() -> None:
    before, after = App("billing"), App("billing")

    @before.listen("orders", filter=lambda message: message.key == b"sms")
    async def sms() -> None:
        raise ConnectionError("down")

    @after.listen("orders", filter=lambda message: message.key == b"mail")
    async def mail() -> None: ...

    with TestApp(App("other")) as test:
        with TestApp(before):
            test.send("orders", [("sms", "first"), ("sms", "second")])
            test.advance("1m")
        with TestApp(after):
            test.send("orders", [("fax", "new")])
            test.settle()
            (counts,) = after.report().handlers
        dead_letters = test.read("billing.dead-letters")
    assert (counts.processed, counts.filtered, counts.given_up) == (0, 1, 2)
    assert all(b"no handler" in (dict(it.headers)["kafka_dlt-exception-message"] or b"") for it in dead_letters)


Topic = str | re.Pattern[str]


async def charge() -> None: ...


async def confirm() -> None: ...


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("orders", "orders"),
        (re.compile("ord.+"), "orders"),
        (re.compile("a|b"), re.compile("a|b")),
        (re.compile(".*"), re.compile("a|b")),
        (re.compile(r"orders\..*"), re.compile(r"orders\.eu-\d+")),
    ],
)
def test_a_handler_that_can_never_be_reached_raises(first: Topic, second: Topic) -> None:
    app, billing, mail = App("shop"), Router(), Router()
    billing.listen(first)(charge)
    mail.listen("refunds", second, filter=bool)(confirm)
    app.include(billing)
    with pytest.raises(AppError, match=r"confirm would never get a record of .*, because charge"):
        app.include(mail)


@pytest.mark.parametrize("retry", [None, RetryTopics()])
def test_a_second_handler_with_the_same_filter_raises(retry: RetryTopics | None) -> None:
    app = App("shop")
    app.listen("orders", "orders", filter=bool, retry=retry)(charge)
    with pytest.raises(AppError, match="confirm would never get a record of orders,"):
        app.listen("orders", filter=bool, retry=retry)(confirm)


@pytest.mark.parametrize(
    ("first", "second", "topic"),
    [
        ("orders", re.compile(".*"), "refunds"),
        (re.compile("orders.*"), re.compile("order.*"), "order"),
        (re.compile("orders.*"), re.compile("orders?"), "order"),
        (re.compile("orders.*"), re.compile("orders|refunds"), "refunds"),
        (re.compile("orders.*"), re.compile("orders.*", re.IGNORECASE), "ORDERS"),
        (re.compile(r"orders\.*"), re.compile(r"orders\d"), "orders1"),
    ],
)
def test_a_later_pattern_may_overlap_an_earlier_handler(first: Topic, second: re.Pattern[str], topic: str) -> None:
    app = App("shop")
    app.listen(first)(charge)
    app.listen(second)(confirm)
    assert [listening.takes(topic) for listening in app._subscriptions] == [False, True]


@pytest.mark.parametrize(
    "pattern",
    [re.compile("eu-.*", re.IGNORECASE), re.compile("(?i)eu-.*"), re.compile("EU - .*  # a comment", re.VERBOSE)],
)
def test_a_pattern_keeps_its_flags_and_they_apply_to_no_other(pattern: re.Pattern[str]) -> None:
    app, topics = App("shop"), list[str]()

    @app.listen(pattern, re.compile("us-.*"), "asia")
    async def handle(message: Message) -> None:
        topics.append(message.topic)

    with TestApp(App("other")) as test:
        for topic in ("EU-orders", "US-orders", "ASIA"):
            test.send(topic, [""])
        with TestApp(app):
            test.settle()
    assert topics == ["EU-orders"]


def test_patterns_that_cannot_be_combined_raise_where_they_are_written() -> None:
    app = App("shop")
    app.listen(re.compile("(?P<region>eu)-orders"))(charge)
    with pytest.raises(AppError, match="region"):
        app.listen(re.compile("(?P<region>us)-orders"))(confirm)
    with pytest.raises(AppError, match="by number"):
        app.listen(re.compile(r"(\w+)-\1"))(confirm)


def test_an_app_whose_pattern_matches_no_topic_is_ready() -> None:
    app = App("shop")
    app.listen(re.compile("eu-.*"))(charge)
    with TestApp(app) as test:
        test.settle()
        assert app.health().ready
