"""Only a handler that declares it replies, only where it allows, and the caller learns of a final failure."""

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from fastapi import FastAPI
from fastapi.testclient import TestClient

from ottla import App, DeadLetter, Drop, NoReplyError, ReplyError, RetryTopics
from ottla.testing import TestApp


@pytest.mark.parametrize(
    ("reply", "topic", "replies", "dead_letters"),
    [
        (False, "web.replies", 0, 0),
        (True, "web.replies", 1, 0),
        (True, "payouts", 0, 1),
        ("java-replies", "java-replies", 1, 0),
        (re.compile("java-.*"), "web.replies", 0, 1),
    ],
)
def test_a_reply_goes_only_to_an_allowed_topic(
    reply: bool | str | re.Pattern[str], topic: str, replies: int, dead_letters: int
) -> None:
    app = App("pricing")

    @app.listen("quotes", reply=reply)
    async def quote(value: str) -> str:
        return value

    with TestApp(app) as test:
        test.run(app.send("quotes", "hostile", headers=[("kafka_replyTopic", topic.encode())]))
        test.settle()
        assert (len(test.read(topic)), len(test.read("pricing.dead-letters"))) == (replies, dead_letters)


@pytest.mark.parametrize("retry", [None, RetryTopics()])
def test_the_caller_gets_the_final_failure_without_a_traceback(retry: RetryTopics | None) -> None:
    web, pricing = App("web"), App("pricing")

    @pricing.listen("quotes", reply=True, retry=retry)
    async def quote() -> str:
        raise DeadLetter("sold out")

    with TestApp(pricing), TestApp(web) as test, pytest.raises(ReplyError) as raised:
        test.run(web.request("quotes", "apple", timeout="1h"))
    assert str(raised.value) == "the request to quotes has failed: ottla.DeadLetter: sold out"


def test_a_request_whose_caller_has_given_up_is_not_handled() -> None:
    web, pricing, handled = App("web"), App("pricing"), list[str]()

    @pricing.listen("quotes", reply=True)
    async def quote(value: str) -> None:
        handled.append(value)

    with TestApp(web) as test:
        with pytest.raises(NoReplyError):
            test.run(web.request("quotes", "late", timeout="10ms"))
        test.advance("1s")
        with TestApp(pricing):
            test.send("quotes", ["plain"])
            test.settle()
            assert (handled, pricing.report().handlers[0].expired) == (["plain"], 1)


def test_a_web_application_asks_the_app_of_a_test() -> None:
    app, pricing = App("web"), App("pricing")

    @pricing.listen("quotes", reply=True)
    async def quote(value: str) -> int:
        return len(value)

    @asynccontextmanager
    async def lifespan(_web: FastAPI) -> AsyncIterator[None]:
        async with app:
            yield

    web = FastAPI(lifespan=lifespan)

    @web.get("/{article}")
    async def price(article: str) -> int:
        return int(await app.request("quotes", article, int, timeout="1h"))

    with TestApp(pricing), TestClient(web) as client:
        assert client.get("/apple").json() == 5
    assert not app.health().ready


@pytest.mark.parametrize(("reply_type", "reply"), [(bytes, b""), (int | None, None), (None, None)])
def test_a_handler_that_returns_none_replies_without_a_value(reply_type: object, reply: object) -> None:
    app = App("jobs")

    @app.listen("jobs", reply=True, to="results")
    def run() -> None: ...

    with TestApp(app) as test:
        assert test.run(app.request("jobs", "", reply_type, timeout="5s")) == reply
        assert not test.read("results")


def test_a_dropped_request_gets_no_reply() -> None:
    """Another service may answer it."""
    app = App("jobs")

    @app.listen("jobs", reply=True)
    async def run() -> None:
        raise Drop

    with TestApp(app) as test:
        test.run(app.send("jobs", "", headers=[("kafka_replyTopic", b"web.replies")]))
        test.settle()
        assert (app.report().handlers[0].processed, test.read("web.replies")) == (1, [])
