"""An operator can list the records that wait for a retry, and can end the wait."""

from collections.abc import Callable, Coroutine

import pytest

from ottla import App, Retry
from ottla.dead_letters.pending_retries import PendingRetries, PendingRetry
from ottla.retries.core.policy import AfterExhaustion
from ottla.testing import TestApp

Request = Callable[[PendingRetries, list[PendingRetry]], Coroutine[None, None, None]]


class Shop:
    """An app whose database is down."""

    def __init__(self, after: AfterExhaustion = AfterExhaustion.SKIP) -> None:
        self.calls: list[str] = []
        self.app = App("shop")
        self.app.listen("orders", retry=Retry(attempts=3, after_exhaustion=after))(self.handle)

    async def handle(self, value: str) -> None:
        """Record the call and fail."""
        self.calls.append(value)
        raise ConnectionError("the database is down")


def pending(test: TestApp) -> PendingRetries:
    """Return the pending retries as another process sees them."""
    topics = {name: len(partitions) for name, partitions in test._cluster.topics.items()}
    return PendingRetries(test._cluster, "shop", topics)


def test_waiting_records_are_listed_with_their_reason() -> None:
    shop = Shop()
    with TestApp(shop.app) as test:
        test.send("orders", [("ann", "one"), ("ann", "two"), ("bob", "three")])
        test.advance("10m")
        run = test.run
        ann, bob = run(pending(test).find())
        assert (ann.offset, ann.key, ann.behind, ann.state) == (0, b"ann", 1, "waiting")
        assert ann.tries.reason == "ConnectionError: the database is down"
        assert (bob.offset, bob.behind) == (2, 0)
        assert run(pending(test).record(bob)).value == b"three"


def test_giving_up_reaches_the_running_app() -> None:
    shop = Shop()
    with TestApp(shop.app) as test:
        test.send("orders", [("ann", "one"), ("ann", "two"), ("bob", "three")])
        test.advance("10m")
        run = test.run
        ann, bob = run(pending(test).find())
        run(pending(test).give_up([ann]))
        before = shop.calls.count("three")
        run(pending(test).retry_now([bob]))
        test.advance("1ms")
        (letter,) = test.read("shop.dead-letters")
        assert letter.value == b"one"
        headers = dict(letter.headers)
        assert headers["kafka_dlt-exception-fqcn"] == b"ConnectionError"
        assert headers["kafka_dlt-exception-message"] == b"the database is down (given up by a user)"
        assert shop.calls.count("three") == before + 1
        test.advance("2m")
        assert "two" in shop.calls, "its key goes on"


@pytest.mark.parametrize("late_request", [PendingRetries.give_up, PendingRetries.retry_now])
def test_a_request_for_a_record_that_has_become_a_dead_letter_redrives_nothing(late_request: Request) -> None:
    shop = Shop(AfterExhaustion.FOLLOW)
    with TestApp(shop.app) as test:
        test.send("orders", [("ann", "one"), ("ann", "two")])
        test.advance("10m")
        retries = test.run(pending(test).find())
        test.run(pending(test).give_up(retries))
        test.advance("1s")
        shop.calls.clear()
        test.run(late_request(pending(test), retries))
        test.send("orders", [("ann", "three")])
        test.advance("10m")
        assert shop.calls == []
        assert [dead_letter.value for dead_letter in test.read("shop.dead-letters")] == [b"one", b"two", b"three"]
