"""Calls user functions with their arguments."""

import asyncio
import inspect
import logging
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import AbstractAsyncContextManager
from types import AsyncGeneratorType, GeneratorType
from typing import Any

from ottla.app.handlers import call_scopes
from ottla.app.handlers.dependencies import Dependencies
from ottla.app.handlers.errors import AppError, Drop
from ottla.app.handlers.handler_threads import run_in_handler_thread
from ottla.app.handlers.options import check_atomic, is_generator
from ottla.app.handlers.parameters import is_kind, parameters
from ottla.errors import ErrorCode, OttlaError

WhenDropped = Callable[[Drop], None]
log = logging.getLogger("ottla")


class Function:
    """Calls a plain or async function and creates its `Depends` parameters."""

    def __init__(
        self, function: Callable[..., Any], provided: Collection[type], timeout_s: float | None = None
    ) -> None:
        """Raises AppError with the name of an invalid parameter.

        Args:
            provided: Types whose values `call` gets, for dependencies.
            timeout_s: The limit for a call.
        """
        self._timeout_s = timeout_s
        self._function = function
        self._is_async = is_kind(inspect.iscoroutinefunction, function)
        self.name = getattr(function, "__qualname__", repr(function))
        if is_generator(function):
            raise self._generator_error()
        check_atomic(function, self.name)
        declared = parameters(function, self.name)
        self._dependencies = Dependencies(declared, provided)
        self.parameters = [
            (each.name, each.annotation)
            for each in declared
            if not each.has_default and each.name not in self._dependencies.names
        ]
        """The names and annotations of the parameters that the caller supplies."""

    def call(
        self, given: Mapping[str, Any], provided: Mapping[type, Any], dropped: WhenDropped | None = None
    ) -> Awaitable[Any]:
        """Call the function and return its result, or None if it raises Drop. A plain function runs in a thread.

        Args:
            dropped: Gets the Drop before the dependencies end.
        """
        work = self._call(given, provided, dropped) if self._dependencies.names else self._result(given, dropped)
        if call_scopes.in_task is not None and (self._is_async or self._dependencies.names):
            work = _within(call_scopes.in_task(), work)
        if self._timeout_s is None:
            return work
        return limited(self.name, work, self._timeout_s, in_thread=not self._is_async)

    async def _call(self, given: Mapping[str, Any], provided: Mapping[type, Any], dropped: WhenDropped | None) -> Any:
        async with self._dependencies.resolved(provided) as injected:
            return await self._result({**given, **injected}, dropped)

    async def _result(self, given: Mapping[str, Any], dropped: WhenDropped | None) -> Any:
        try:
            if self._is_async:
                return await self._function(**given)
            result = await run_in_handler_thread(self._function, **given)
        except Drop as drop:
            if dropped is not None:
                dropped(drop)
            return None
        if result is not None and isinstance(result, GeneratorType | AsyncGeneratorType):
            # A decorator has hidden the kind of the function.
            raise self._generator_error()
        return result

    def _generator_error(self) -> AppError:
        return AppError(
            f"{self.name} is a generator, so a call does not run its code: remove `yield`, and return a value or call "
            "app.send"
        )


async def _within(scope: AbstractAsyncContextManager[object], work: Awaitable[Any]) -> Any:
    async with scope:
        return await work


class HandlerTimeoutError(OttlaError, TimeoutError):
    """A handler did not finish within its `timeout`."""

    code = ErrorCode.REQUEST_TIMED_OUT


async def limited(name: str, work: Awaitable[Any], limit_s: float, *, in_thread: bool) -> Any:
    """Return the result of a handler's call. A coroutine is cancelled after `limit_s`, and HandlerTimeoutError raised.

    Args:
        in_thread: The handler runs in a thread, which cannot be cancelled. Then a warning is logged, and it may finish.
    """
    if in_thread:
        report = asyncio.get_running_loop().call_later(
            limit_s,
            log.warning,
            "%s has been running for %g s, its timeout. It runs in a thread, so it cannot be cancelled",
            name,
            limit_s,
        )
        try:
            return await work
        finally:
            report.cancel()
    limit = asyncio.timeout(limit_s)
    try:
        async with limit:
            return await work
    except TimeoutError:
        if not limit.expired():
            raise
        raise HandlerTimeoutError(f"{name} did not finish within {limit_s:g} s and was cancelled") from None
