"""Wraps a function that processes batches of records."""

import typing
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from ottla.app.handlers.errors import AppError, Drop, PartialFailure
from ottla.app.handlers.function import Function
from ottla.app.handlers.handler import decoder
from ottla.app.handlers.message import Message
from ottla.app.handlers.outcome import drops, is_shutdown
from ottla.common.wording import counted
from ottla.payloads.aliases import unaliased
from ottla.payloads.decoding import Decoder
from ottla.payloads.schemas import Schemas

Inner = Callable[[Any], Awaitable[Any]]


class Untried(Exception):  # noqa: N818 - it is not an error
    """The handler did not get to this record of the batch."""


class WholeBatchError(Exception):
    """A call with several records has raised an exception that names none of them."""

    def __init__(self, error: BaseException) -> None:
        super().__init__()
        self.error = error


class BatchHandler:
    """Calls a function with lists: `orders: list[Order]`, `messages: list[Message]`, or both."""

    def __init__(self, function: Function, schemas: Schemas | None) -> None:
        """Raises AppError, with the name of the parameter, for an unsupported signature."""
        self._function = function
        self.name = function.name
        self._messages = self._payloads = ""
        self._decoder: Decoder | None = None
        for name, annotation in function.parameters:
            inner = typing.get_args(annotation)
            if typing.get_origin(annotation) is not list or len(inner) != 1:
                raise AppError(
                    f"{self.name} takes a batch, so parameter {name} must be a list: list[Order], list[ottla.Message]"
                )
            if unaliased(inner[0]) is Message:
                self._messages = name
            elif self._payloads:
                raise AppError(
                    f"{self.name} has two lists of payloads, {self._payloads} and {name}; annotate one of them with "
                    "list[ottla.Message], or leave it out"
                )
            else:
                self._payloads, self._decoder = name, decoder(self.name, name, inner[0], schemas)

    async def call(self, messages: Sequence[Message], wrap: Callable[[Inner], Inner]) -> Sequence[BaseException | None]:
        """Call the function.

        Returns the error of each record, or nothing if all have succeeded. Records that cannot be decoded are excluded
        from the call.

        Args:
            wrap: Adds the middleware.
        """
        undecodable: dict[int, BaseException] = {}

        async def inner(passed: Sequence[Message]) -> None:
            if len(passed) != len(messages):
                raise ValueError(
                    f"{self.name} has a batch of {counted(len(messages), 'message')}, and a middleware has passed on "
                    f"{len(passed)}"
                )
            undecodable.clear()
            await self._call(passed, undecodable)

        errors: Sequence[BaseException | None] = ()
        try:
            await wrap(inner)(list(messages))
        except BaseException as error:
            if is_shutdown(error):
                raise
            errors = spread(error, len(messages) - len(undecodable))
        if not errors and not undecodable:
            return ()
        others = iter(errors)
        return [undecodable[place] if place in undecodable else next(others, None) for place in range(len(messages))]

    async def _call(self, messages: Sequence[Message], undecodable: dict[int, BaseException]) -> None:
        """Call the function with all messages that can be decoded.

        Args:
            undecodable: Collects the errors of the others.
        """
        payloads = []
        for place, message in enumerate(messages):
            try:
                payloads.append(None if self._decoder is None else await self._decoder.decode(message.value))
            except BaseException as error:
                if is_shutdown(error):
                    raise
                undecodable[place] = error
        given: dict[str, Any] = {}
        if self._payloads:
            given[self._payloads] = payloads
        if self._messages:
            given[self._messages] = [message for place, message in enumerate(messages) if place not in undecodable]
        if payloads:
            await self._function.call(given, {}, _raise if len(payloads) > 1 else None)


def _raise(drop: Drop) -> None:
    """Fail the call: Drop does not say which of several records to discard."""
    raise drop


def spread(error: BaseException, count: int) -> Sequence[BaseException | None]:
    """Return the error of each record for an exception of the batch."""
    failed = error.failed if isinstance(error, PartialFailure) else None
    places = (failed,) if isinstance(failed, int) else failed
    if places is None or not all(0 <= place < count for place in places):
        if count > 1:
            return [WholeBatchError(error)] * count
        return [None if drops(error) else error] * count
    errors: list[BaseException | None] = [None] * count
    for place in places:
        errors[place] = error
    if isinstance(failed, int):
        errors[failed + 1 :] = [Untried()] * (count - failed - 1)
    return errors
