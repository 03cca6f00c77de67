"""An option either works, or raises an error where it is written."""

import math
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from typing import Any

import pytest

from ottla import Ack, App, AppError, Exponential, Message, OttlaError, Retry, RetryLater, RetryTopics
from ottla.testing import TestApp


def generator() -> Iterator[int]:
    yield 1


async def async_generator() -> AsyncIterator[int]:
    yield 1


def hides_async_generator() -> object:
    return async_generator()


async def refuses(_message: Message) -> bool:
    return False


class Refuses:
    """A filter that is an object."""

    async def __call__(self, _message: Message) -> bool:
        return False


def listen(**options: Any) -> object:
    return App("billing").listen("orders", **options)


INVALID: list[tuple[Callable[..., object], str, Any]] = [
    *((Retry, "attempts", each) for each in (0, "3", 2.5)),
    *((kind, "backoff", each) for kind in (Retry, RetryTopics) for each in ("soon", [1, 2], Exponential, "400d")),
    *((kind, "non_retryable", each) for kind in (Retry, RetryTopics) for each in ("KeyError", KeyError(), [int], None)),
    (Retry, "in_memory", None),
    (RetryTopics, "attempts", 2.5),
    (RetryLater, "after", 1.8e12),
    (Exponential, "maximum", 1.8e12),
    *((Exponential, "multiplier", each) for each in (1e10, math.nan)),
    *((Ack, "records", each) for each in ("100", -1)),
    (Ack, "every", 0),
    *((listen, "retry", each) for each in (5, Retry, Exponential())),
    *((listen, "filter", each) for each in ("gift", refuses, Refuses(), partial(refuses), generator)),
    (listen, "ack", "manual"),
    (listen, "concurrency", 2.5),
    (listen, "batch", 2.5),
    (listen, "to", ["receipts"]),
    (partial(App("billing").every, "5m"), "retry", RetryTopics()),
    (lambda topics: App("billing").listen(topics), "topics", ["orders"]),
    (partial(App, "billing"), "auto_offset_reset", "oldest"),
    (partial(App, "billing"), "drain_timeout", "30d"),
    (partial(App, "billing"), "lifespan", async_generator),
    (partial(App, "billing"), "max_buffer_bytes", "64MB"),
    *((partial(App, "billing"), "middleware", each) for each in (refuses, [None], [async_generator])),
]


@pytest.mark.parametrize(("make", "name", "value"), INVALID, ids=[name for _, name, _ in INVALID])
def test_an_invalid_option_raises_where_it_is_written(make: Callable[..., object], name: str, value: Any) -> None:
    with pytest.raises(OttlaError, match=rf"{name}\)?=.* use "):
        make(**{name: value})


class Busy(RetryLater):
    """Does not call the constructor of its base class."""

    def __init__(self) -> None: ...


@pytest.mark.parametrize("kind", [Retry, RetryTopics])
@pytest.mark.parametrize("error", [ValueError, Busy])
def test_a_duration_is_a_fixed_backoff_and_a_list_names_exceptions(
    kind: type[Retry | RetryTopics], error: type[Exception]
) -> None:
    app, calls = App("billing"), list[str]()

    @app.listen("orders", retry=kind(5, "5s", non_retryable=[KeyError]))
    async def charge(value: str) -> None:
        calls.append(value)
        raise KeyError if value == "wrong" else error

    with TestApp(app) as test:
        test.send("orders", [("ann", "wrong"), ("bob", "later")])
        test.advance("14s")
        assert calls.count("later") == 3
        test.advance("1s")
    assert (calls.count("wrong"), calls.count("later")) == (1, 4)


@pytest.mark.parametrize("function", [generator, async_generator])
def test_a_generator_is_refused_as_a_handler(function: Callable[[], object]) -> None:
    app = App("billing")
    for register in (app.listen("orders"), app.listen("orders", batch=5), app.every("5m")):
        with pytest.raises(AppError, match="generator is a generator"):
            register(function)


@pytest.mark.parametrize(
    ("function", "options"),
    [
        (lambda: (each for each in "ab"), {}),
        (hides_async_generator, {}),
        (lambda: None, {"filter": lambda message: message.value and refuses(message)}),
    ],
    ids=["generator", "async generator", "filter"],
)
@pytest.mark.level("nightly")
def test_a_wrapper_that_hides_a_generator_or_an_async_filter_fails_the_record(
    function: Callable[[], object], options: dict[str, Any]
) -> None:
    app = App("billing")
    app.listen("orders", retry=Retry(non_retryable=AppError), **options)(function)
    with TestApp(app) as test:
        test.send("orders", ["one"])
        test.settle()
        assert len(test.read("billing.dead-letters")) == 1


def test_non_retryable_accepts_a_union() -> None:
    assert Retry(non_retryable=KeyError | OSError).non_retryable == (KeyError, OSError)


def test_headers_from_a_generator_are_refused_instead_of_lost() -> None:
    app = App("billing")
    app.listen("orders")(lambda: None)
    headers: Any = (each for each in [("kind", b"gift")])
    with TestApp(app) as test, pytest.raises(TypeError, match=r"pass list\(headers\)"):
        test.run(app.send("paid", "apple", headers=headers))
