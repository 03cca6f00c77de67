"""Services that share retry topics handle only their own retries."""

from collections.abc import Sequence
from typing import Any

import pytest

from ottla import App, Message, RetryTopics
from ottla.records.record import Header
from ottla.retries.core.policy import RetryError
from ottla.testing import TestApp

GROUP, SPRING_GROUP = "kafka_original-consumer-group", "kafka_dlt-original-consumer-group"


def service(group: str, retry: RetryTopics, *, fails: bool, **options: Any) -> tuple[App, list[Message]]:
    """Return an app that listens to `orders`, and the messages of its calls."""
    app, calls = App(group), list[Message]()

    @app.listen("orders", retry=retry, **options)
    async def handle(message: Message) -> None:
        calls.append(message)
        if fails:
            raise ConnectionError

    return app, calls


@pytest.mark.parametrize("billing_fails", [False, True])
def test_a_service_handles_only_its_own_retries(billing_fails: bool) -> None:
    billing, charges = service("billing", RetryTopics(), fails=billing_fails)
    mail, mails = service("mail", RetryTopics(), fails=True)
    with TestApp(billing), TestApp(mail) as test:
        test.send("orders", [("ann", "order")])
        test.settle()
        assert len(test.read("orders-dlt")) == 1 + billing_fails
        assert sum(counts.filtered for counts in billing.report().handlers) == 2
    assert [message.topic for message in mails] == ["orders", "orders-retry-0", "orders-retry-1"]
    assert len(charges) == (3 if billing_fails else 1)
    assert test._cluster.committed["billing-retry-1"]["orders-retry-1", 0].offset == 1 + billing_fails


@pytest.mark.parametrize(
    ("headers", "is_handled"),
    [
        ([], True),
        ([(GROUP, None)], True),
        ([(GROUP, b"billing")], True),
        ([(GROUP, b"billing-eu")], False),
        ([(GROUP, b"\xff")], False),
        ([(SPRING_GROUP, b"billing")], True),
        ([(SPRING_GROUP, b"mail")], False),
        ([(GROUP, b"mail"), (SPRING_GROUP, b"billing")], True),
    ],
)
def test_the_group_in_a_retry_decides_who_handles_it(headers: Sequence[Header], is_handled: bool) -> None:
    app, calls = service("billing", RetryTopics(), fails=True)
    with TestApp(app) as test:
        test.run(app.send("orders-retry-0", "order", headers=headers))
        test.settle()
    assert [message.attempt for message in calls] == ([2, 3] if is_handled else [])


def test_a_group_in_a_record_of_the_main_topic_means_nothing() -> None:
    app, calls = service("billing", RetryTopics(), fails=True)
    with TestApp(app) as test:
        test.run(app.send("orders", "order", headers=[(GROUP, b"mail"), (SPRING_GROUP, b"mail")]))
        test.settle()
    assert len(calls) == 3


def test_the_retry_of_another_service_neither_delays_its_key_nor_expires_twice() -> None:
    billing, charges = service("billing", RetryTopics(2, "1s"), fails=True, dead_letter_expired=True)
    mail, _ = service("mail", RetryTopics(2, "1h"), fails=True)
    with TestApp(mail) as test:
        test.run(mail.send("orders", "order", key="ann", ttl="1m"))
        test.advance("1s")
        with TestApp(billing):
            test.advance("2s")
            assert len(charges) == 2
            test.settle()
        assert len(test.read("orders-dlt")) == 1


@pytest.mark.parametrize(("retries", "dead_letters"), [("-billing-retry", "-billing-dlt"), (".again", ".failed")])
def test_the_suffixes_can_be_set(retries: str, dead_letters: str) -> None:
    retry = RetryTopics(retry_topic_suffix=retries, dlt_topic_suffix=dead_letters)
    app, calls = service("billing", retry, fails=True)
    with TestApp(app) as test:
        test.send("orders", ["order"])
        test.settle()
        (dead_letter,) = test.read(f"orders{dead_letters}")
        assert not {"orders-retry-0", "orders-dlt"} & test._cluster.topics.keys()
    assert [message.topic for message in calls] == ["orders", f"orders{retries}-0", f"orders{retries}-1"]
    assert {message.id for message in calls} == {calls[0].id}
    assert (dead_letter.id == calls[0].id) == dead_letters.endswith("-dlt")


@pytest.mark.parametrize(
    "options",
    [
        {"retry_topic_suffix": ""},
        {"retry_topic_suffix": None},
        {"dlt_topic_suffix": " dlt"},
        {"dlt_topic_suffix": "-retry-0"},
        {"dlt_topic_suffix": ".dead-letters"},
    ],
)
def test_an_invalid_suffix_raises_where_it_is_written(options: dict[str, Any]) -> None:
    with pytest.raises(RetryError, match=next(iter(options))):
        RetryTopics(**options)
