"""Handler parameters that use `Depends`."""

import asyncio
import threading
from collections.abc import AsyncIterator, Iterator
from typing import Annotated, Any

import fastapi
import pytest

from ottla.app.handlers.dependencies import Dependencies, Depends
from ottla.app.handlers.errors import AppError
from ottla.app.handlers.message import Message
from ottla.app.handlers.parameters import parameters

MESSAGE = Message("orders", 0, 7, b"ada", b"{}", (), 0, 1)


async def call(function: Any) -> Any:
    """Call a function with its dependencies, in the same way as a handler."""
    dependencies = Dependencies(parameters(function, "handler"), [Message])
    async with dependencies.resolved({Message: MESSAGE}) as made:
        return await function(**made)


class Journal:
    """Dependency factories that log what they do."""

    def __init__(self) -> None:
        self.lines: list[str] = []

    async def pool(self) -> AsyncIterator[str]:
        """A factory that logs a ValueError and raises it again."""
        self.lines.append("pool opens")
        try:
            yield "pool"
        except ValueError as error:
            self.lines.append(f"pool hears of {error}")
            raise
        finally:
            self.lines.append("pool closes")

    def file(self) -> Iterator[str]:
        """A synchronous factory, which runs in a thread."""
        assert threading.current_thread() is not threading.main_thread()
        self.lines.append("file opens")
        yield "file"
        self.lines.append("file closes")


def test_dependencies_are_created_once_and_closed_in_reverse_order() -> None:
    journal = Journal()

    async def connection(pool: Annotated[str, Depends(journal.pool)], message: Message) -> str:
        return f"{pool} for {message.offset}"

    def plain(pool: Annotated[str, Depends(journal.pool)], size: int = 3) -> str:
        return f"{pool} of {size}"

    async def handler(
        first: Annotated[str, Depends(connection)],
        second: Annotated[str, Depends(plain)],
        third: Annotated[str, fastapi.Depends(journal.file)],
    ) -> tuple[str, ...]:
        journal.lines.append("handler")
        return first, second, third

    assert asyncio.run(call(handler)) == ("pool for 7", "pool of 3", "file")
    assert journal.lines == [*("pool opens", "file opens", "handler", "file closes", "pool closes")]


def test_factories_hear_of_a_failure_and_cannot_hide_it() -> None:
    journal = Journal()

    async def careless(_: Annotated[str, Depends(journal.pool)]) -> AsyncIterator[str]:
        try:
            yield "value"
        except ValueError:
            journal.lines.append("caught")

    async def heard(pool: Annotated[str, Depends(journal.pool)]) -> None:
        raise ValueError(pool)

    async def hidden(_: Annotated[str, Depends(careless)]) -> None:
        raise ValueError("no money")

    with pytest.raises(ValueError, match="pool"):
        asyncio.run(call(heard))
    assert journal.lines == ["pool opens", "pool hears of pool", "pool closes"]
    journal.lines.clear()
    with pytest.raises(ValueError, match="no money"):
        asyncio.run(call(hidden))
    assert journal.lines == ["pool opens", "caught", "pool closes"]


def test_open_dependencies_are_closed_when_a_later_factory_fails() -> None:
    journal = Journal()

    async def failing(_: Annotated[str, Depends(journal.pool)]) -> str:
        raise ConnectionError("away")

    async def handler(_: Annotated[str, Depends(failing)]) -> None:
        journal.lines.append("handler")

    with pytest.raises(ConnectionError, match="away"):
        asyncio.run(call(handler))
    assert journal.lines == ["pool opens", "pool closes"]


def test_other_parameters_are_left_to_the_caller() -> None:
    async def handler(order: dict[str, Any], note: Annotated[str, "a note"], message: Message) -> None: ...

    assert Dependencies(parameters(handler, "handler"), [Message]).names == frozenset()


def test_a_factory_that_cannot_be_called_is_named_at_once() -> None:
    async def connect(url: str) -> str:
        return url

    async def handler(_: Annotated[str, Depends(connect)]) -> None: ...

    with pytest.raises(AppError, match=r"connect, parameter url: nothing provides it.*Message"):
        Dependencies(parameters(handler, "handler"), [Message])


async def egg(hen: Annotated[str, Depends(hen)]) -> str:
    """Needs a hen."""
    return hen


async def hen(egg: Annotated[str, Depends(egg)]) -> str:
    """Needs an egg."""
    return egg


def test_a_dependency_cycle_is_reported() -> None:
    with pytest.raises(AppError, match="egg depends on itself"):
        Dependencies(parameters(hen, "hen"), [])
