"""Durations in the public API."""

import inspect
import math
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

import pytest

import ottla
from ottla.app.handlers.acknowledgment import Acknowledgment
from ottla.client.delayed.due import DeliveryTime
from ottla.common.durations import Duration, DurationError, milliseconds
from ottla.database import Inbox
from ottla.testing import TestApp

FIVE_MINUTES: list[Duration] = [300, 300.0, timedelta(minutes=5), "300s", "5m", " 5m ", "300000ms"]
NOT_DURATIONS: list[Any] = [
    *(Decimal(300), datetime.now(UTC), True, None, b"5m", [5]),
    *("", "5", "5 minutes", "-5m", "5M", "٥m", -1, timedelta(seconds=-1), math.nan, math.inf, "9" * 400 + "h"),
]
TAKERS: list[Callable[[Any], object]] = [
    ottla.RetryLater,
    lambda value: ottla.Ack(every=value),
    lambda value: ottla.Retry(in_memory_for=value),
    lambda value: ottla.Exponential(value, "24h"),
    lambda value: ottla.Exponential("1s", value),
    lambda value: DeliveryTime.of(None, value),
    lambda value: Inbox("billing", keep=value),
]


@pytest.mark.parametrize("value", FIVE_MINUTES, ids=repr)
def test_a_duration_may_be_a_number_of_seconds_a_timedelta_or_text(value: Duration) -> None:
    assert milliseconds(value, "delay") == 300_000
    for take in TAKERS:
        take(value)


def test_fractions_of_a_second_are_kept() -> None:
    assert [milliseconds(each, "delay") for each in (0.29, 1.001, "1.5s", "0.5ms", timedelta(microseconds=2500))] == [
        *(290, 1001, 1500, 0, 2)
    ]


@pytest.mark.parametrize("value", NOT_DURATIONS, ids=lambda value: repr(value)[:20])
def test_anything_else_raises_where_it_is_written(value: Any) -> None:
    with pytest.raises(DurationError, match=r"delay=.* is not a duration: use a number of seconds"):
        milliseconds(value, "delay")
    for take in TAKERS if value is not None else ():
        with pytest.raises(DurationError):
            take(value)


def test_a_handler_can_ask_for_a_retry_after_a_timedelta() -> None:
    for after in (timedelta(minutes=5), 300, "5m"):
        app, calls = ottla.App("billing"), list[int]()

        @app.listen("orders")
        async def charge(message: ottla.Message, after: Duration = after, calls: list[int] = calls) -> None:
            calls.append(message.attempt)
            if message.attempt == 1:
                raise ottla.RetryLater(after)

        with TestApp(app) as test:
            test.send("orders", ["one"])
            test.advance(timedelta(minutes=4, seconds=59))
            assert calls == [1]
            test.advance(2)
            assert calls == [1, 2]


def test_every_duration_of_the_public_api_accepts_the_same_types() -> None:
    """Parameters whose names end with a unit, `_ms` or `_s`, are numbers of that unit."""
    names = {"after", "delay", "duration", "every", "initial", "in_memory_for", "keep", "limit", "maximum", "timeout"}
    classes = [Acknowledgment, TestApp, Inbox, ottla.sync.Producer, ottla.sync.Consumer, ottla.sync.Admin]
    classes += [each for name in dir(ottla) if inspect.isclass(each := getattr(ottla, name))]
    found = 0
    for each in classes:
        for name, method in inspect.getmembers(each, inspect.isfunction):
            if name.startswith("_") and name != "__init__":
                continue
            for parameter in inspect.signature(method).parameters.values():
                if parameter.name in names:
                    found += 1
                    assert parameter.annotation in (Duration, Duration | None), f"{each.__name__}.{name}: {parameter}"
    assert found >= 12
