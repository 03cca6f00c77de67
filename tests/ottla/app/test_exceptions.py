"""Any exception in user code is one failed attempt of one record."""

import asyncio
import random
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass
from typing import Annotated, Any, cast

import pytest

from ottla import App, DeadLetter, Depends, Drop, Message, PartialFailure, Retry, RetryLater
from ottla.app.handlers.outcome import reason
from ottla.retries.core.dead_letter_records import MESSAGE_MAX, TRACE_MAX
from ottla.testing import TestApp

RETRY = Retry(attempts=2, outage_timeout="0s")


class AwkwardError(Exception):
    """`str()` and `repr()` fail on a missing attribute."""

    def __str__(self) -> str:
        return cast("str", self.answer.text)

    __repr__ = __str__


class NoTextError(Exception):
    """`__str__` does not return a string."""

    def __str__(self) -> str:
        return cast("str", None)


def recursion() -> BaseException:
    """Return a real RecursionError, with its thousand frames."""

    def deeper(level: int) -> int:
        return deeper(level + 1) + 1

    with pytest.raises(RecursionError) as found:
        deeper(0)
    return found.value


def cyclic() -> BaseException:
    first, second = ValueError("first"), KeyError("second")
    first.__cause__, second.__cause__ = second, first
    return first


EXCEPTIONS: list[Callable[[], BaseException]] = [
    *(AwkwardError, NoTextError, recursion, cyclic, AssertionError, MemoryError, NotImplementedError),
    *(StopIteration, StopAsyncIteration, GeneratorExit, SystemExit, asyncio.CancelledError, TimeoutError),
    lambda: ValueError("half an emoji: \ud83d, and \0"),
    lambda: ValueError("long" * 2_500_000),
    lambda: SystemExit("usage: ..."),
    lambda: SyntaxError("wrong", ("file", None, None, None)),
    lambda: UnicodeDecodeError("utf-8", b"\xff", 0, 1, "wrong"),
    lambda: OSError(5, "\udcff"),
    lambda: type("Odd", (Exception,), {"__module__": None})("of a strange class"),
]


def exceptions(seed: int) -> list[BaseException]:
    """Each exception alone, and random groups, causes and notes of them."""
    rng = random.Random(seed)
    found = [each() for each in EXCEPTIONS]
    for _ in range(10):
        parts = [rng.choice(EXCEPTIONS)() for _ in range(rng.randint(1, 3))]
        group: BaseException = BaseExceptionGroup("some \ud83d", parts)
        if rng.random() < 0.5:
            group = BaseExceptionGroup("nested", [group])
        group.__cause__ = rng.choice(EXCEPTIONS)()
        group.add_note("a note \udcff")
        found.append(group)
    return found


class Raising:
    """Raises the exception that the value of a record names."""

    def __init__(self) -> None:
        self.exceptions = exceptions(27)

    def __call__(self, value: bytes | None) -> None:
        number = int(value or b"-1")
        if number >= 0:
            raise self.exceptions[number]


def in_async_handler(app: App, check: Raising, handled: Callable[[Message], None]) -> None:
    @app.listen("orders", retry=RETRY)
    async def handle(message: Message) -> None:
        check(message.value)
        handled(message)


def in_plain_handler(app: App, check: Raising, handled: Callable[[Message], None]) -> None:
    @app.listen("orders", retry=RETRY)
    def handle(message: Message) -> None:
        check(message.value)
        handled(message)


def in_async_dependency(app: App, check: Raising, handled: Callable[[Message], None]) -> None:
    async def before(message: Message) -> AsyncIterator[int]:
        check(message.value)
        yield 1

    @app.listen("orders", retry=RETRY)
    async def handle(message: Message, _one: Annotated[int, Depends(before)]) -> None:
        handled(message)


def in_plain_dependency(app: App, check: Raising, handled: Callable[[Message], None]) -> None:
    def before(message: Message) -> Iterator[int]:
        check(message.value)
        yield 1

    @app.listen("orders", retry=RETRY)
    def handle(message: Message, _one: Annotated[int, Depends(before)]) -> None:
        handled(message)


def through_dependencies(app: App, check: Raising, handled: Callable[[Message], None]) -> None:
    async def around() -> AsyncIterator[int]:
        yield 1

    def around_too() -> Iterator[int]:
        yield 1

    @app.listen("orders", retry=RETRY)
    async def handle(
        message: Message, _one: Annotated[int, Depends(around)], _two: Annotated[int, Depends(around_too)]
    ) -> None:
        check(message.value)
        handled(message)


def in_filter(app: App, check: Raising, handled: Callable[[Message], None]) -> None:
    def accepts(message: Message) -> bool:
        check(message.value)
        return True

    @app.listen("orders", retry=RETRY, filter=accepts)
    async def handle(message: Message) -> None:
        handled(message)


def in_encoder(app: App, check: Raising, handled: Callable[[Message], None]) -> None:
    class Checking:
        async def encode(self, topic: str, value: Any) -> bytes:
            check(value)
            return b""

    cast("dict[str, Any]", app._encoders)["answers"] = Checking()

    @app.listen("orders", retry=RETRY, to="answers")
    async def handle(value: bytes, message: Message) -> bytes:
        if int(value) < 0:
            handled(message)
        return value


def in_decoder(app: App, check: Raising, handled: Callable[[Message], None]) -> None:
    @dataclass
    class Order:
        number: int

        def __post_init__(self) -> None:
            check(b"%d" % self.number)

    async def as_order(message: Message, call: Callable[[Message], Any]) -> Any:
        return await call(message._replace(value=b'{"number": %s}' % message.value))

    app._middleware = [as_order]

    @app.listen("orders", retry=RETRY)
    async def handle(_order: Order, message: Message) -> None:
        handled(message)


def in_middleware(app: App, check: Raising, handled: Callable[[Message], None]) -> None:
    async def around(message: Message, call: Callable[[Message], Any]) -> Any:
        check(message.value)
        return await call(message)

    app._middleware = [around]

    @app.listen("orders", retry=RETRY)
    async def handle(message: Message) -> None:
        handled(message)


PLACES = [
    *(in_async_handler, in_plain_handler, in_async_dependency, in_plain_dependency, through_dependencies),
    *(in_filter, in_encoder, in_decoder, in_middleware),
]


@pytest.mark.level("nightly")
@pytest.mark.parametrize("place", PLACES, ids=lambda place: place.__name__)
def test_an_exception_fails_one_record_and_no_other(place: Callable[..., None]) -> None:
    check, app, handled = Raising(), App("billing", encoders={}), list[bytes | None]()
    place(app, check, lambda message: handled.append(message.key))
    bad = len(check.exceptions)
    with TestApp(app) as test:
        test.send("orders", [each for n in range(bad) for each in ((f"bad{n}", str(n)), (f"good{n}", "-1"))])
        test.settle()
        dead = test.read("billing.dead-letters")
    assert sorted(map(str, handled)) == sorted(str(b"good%d" % n) for n in range(bad))
    assert sorted(each.key or b"" for each in dead if each.key) == sorted(b"bad%d" % n for n in range(bad))
    for each in dead:
        headers = dict(each.headers)
        assert (headers["kafka_dlt-exception-fqcn"] or b"").decode()


def test_an_exception_in_a_batch_fails_its_records_and_no_others() -> None:
    check, app, handled = Raising(), App("billing"), list[bytes | None]()

    @app.listen("orders", batch=10, retry=RETRY)
    def handle(messages: list[Message]) -> None:
        for each in messages:
            check(each.value)
        handled.extend(each.key for each in messages)

    bad = len(check.exceptions)
    with TestApp(app) as test:
        test.send("orders", [each for n in range(bad) for each in ((f"bad{n}", str(n)), (f"good{n}", "-1"))])
        test.settle()
        dead = [each.key for each in test.read("billing.dead-letters") if each.key]
    assert sorted(map(str, handled)) == sorted(str(b"good%d" % n) for n in range(bad))
    assert sorted(dead) == sorted(b"bad%d" % n for n in range(bad))


class VagueFailure(PartialFailure):
    """Does not call the constructor of its base class."""

    def __init__(self) -> None: ...


@pytest.mark.parametrize("keys", [20, 3])
@pytest.mark.parametrize(
    "error", [KeyError(), ValueError(), DeadLetter(), Drop(), PartialFailure(99), VagueFailure()], ids=repr
)
def test_an_exception_that_names_no_record_of_a_batch_gives_up_no_other(error: Exception, keys: int) -> None:
    app, handled = App("billing"), list[int]()

    @app.listen("orders", batch=20, retry=Retry(attempts=1, non_retryable=KeyError, outage_timeout="0s"))
    async def handle(numbers: list[int]) -> None:
        if 7 in numbers:
            raise error
        handled.extend(numbers)

    with TestApp(app) as test:
        test.send("orders", [(f"customer {number % keys}", number) for number in range(20)])
        test.settle()
        dead = [each.value for each in test.read("billing.dead-letters")]
    assert dead == ([] if isinstance(error, Drop) else [b"7"])
    for key in range(keys):
        assert [each for each in handled if each % keys == key] == [each for each in range(key, 20, keys) if each != 7]


def test_every_exception_has_a_readable_reason() -> None:
    for error in exceptions(4):
        found = reason(error, non_retryable=False)
        for text, limit in ((found.exception, MESSAGE_MAX), (found.message, MESSAGE_MAX), (found.trace, TRACE_MAX)):
            assert len(text) <= limit
            assert "\0" not in text
            text.encode()
        assert found.exception


def test_the_reason_of_a_single_exception_in_a_group_is_that_exception() -> None:
    """`asyncio.TaskGroup` wraps what its tasks raise."""
    app, calls = App("billing"), list[str]()

    async def refuse(error: Exception) -> None:
        raise error

    @app.listen("orders", retry=Retry(attempts=3, non_retryable=KeyError))
    async def handle(kind: str) -> None:
        calls.append(kind)
        errors = {"dead": DeadLetter("no"), "key": KeyError("ann"), "drop": Drop(), "later": RetryLater("1h")}
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(refuse(errors[kind]))

    with TestApp(app) as test:
        test.send("orders", [(kind, kind) for kind in ("dead", "key", "drop", "later")])
        test.advance("59m")
        dead = [
            dict(each.headers)["kafka_dlt-exception-fqcn"] for each in test.read("billing.dead-letters") if each.key
        ]
    assert calls == ["dead", "key", "drop", "later"]
    assert dead == [b"ottla.DeadLetter", b"KeyError"]


def test_a_wrapped_async_handler_is_awaited() -> None:
    """A synchronous decorator hides that the function is async."""
    app, seen = App("billing"), list[str]()

    async def handle(value: str) -> None:
        await asyncio.sleep(0)
        seen.append(value)

    @app.listen("orders")
    def wrapped(value: str) -> Any:
        return handle(value)

    with TestApp(app) as test:
        test.send("orders", ["one"])
        test.settle()
    assert seen == ["one"]


def test_a_partial_failure_needs_indexes() -> None:
    with pytest.raises(TypeError):
        PartialFailure(["first"])


def test_the_stack_of_an_exception_with_long_text_is_kept() -> None:
    with pytest.raises(SystemExit) as found:
        sys.exit("long" * 1_000_000)
    assert "sys.exit(" in reason(found.value, non_retryable=False).trace
