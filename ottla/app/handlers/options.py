"""Checks the options of an app and its handlers where they are written, and not when the first record needs them."""

import inspect
import re
import sys
from collections.abc import Sequence
from types import UnionType

from ottla.app.handlers.errors import AppError, check_option
from ottla.app.handlers.parameters import called_function, is_kind

DRAIN_MAX_S = 24 * 86_400
"""The rebalance timeout is a 32-bit number of milliseconds."""


def check_type(what: str, value: object, expected: type | UnionType, solution: str) -> None:
    """Raise AppError if an option has another type.

    Args:
        what: The name in the error message.
        solution: The valid values.
    """
    check_option(what, value, solution, is_valid=isinstance(value, expected))


def check_topics(topics: Sequence[object]) -> None:
    """Raise AppError unless each topic is a name or a pattern."""
    for topic in topics:
        check_type("listen(topics)", topic, str | re.Pattern, "names or compiled patterns: @app.listen('a', 'b')")


def check_filter(function: object) -> None:
    """Raise AppError unless a filter returns its result when it is called."""
    is_plain = callable(function) and not is_generator(function) and not is_kind(inspect.iscoroutinefunction, function)
    solution = "a plain function that returns True or False; an async handler can `raise Drop` instead"
    check_option("listen(filter)", function, solution, is_valid=function is None or is_plain)


def check_app(auto_offset_reset: object, drain_s: float, middleware: object, lifespan: object) -> None:
    """Raise AppError for invalid options of an app."""
    is_known = auto_offset_reset in ("earliest", "latest")
    check_option("App(auto_offset_reset)", auto_offset_reset, '"earliest" or "latest"', is_valid=is_known)
    check_option("App(drain_timeout)", drain_s, "at most 24 days", is_valid=drain_s <= DRAIN_MAX_S)
    is_list = isinstance(middleware, Sequence) and all(
        callable(function) and not is_generator(function) for function in middleware
    )
    check_option("App(middleware)", middleware, "a list of async functions without `yield`", is_valid=is_list)
    assert isinstance(middleware, Sequence), "`check_option` has raised otherwise"
    for function in middleware:
        check_atomic(function, "a middleware")
    is_factory = lifespan is None or (callable(lifespan) and not is_generator(lifespan))
    check_option("App(lifespan)", lifespan, "a function with @contextlib.asynccontextmanager", is_valid=is_factory)


def check_atomic(function: object, name: str) -> None:
    """Raise AppError if Django's `transaction.atomic` decorates an async function: it would commit before that runs."""
    transaction = sys.modules.get("django.db.transaction")
    if transaction is None:
        return
    is_atomic = False
    function = called_function(function)
    while function is not None:
        if is_atomic and inspect.iscoroutinefunction(function):
            raise AppError(
                f"{name}: @transaction.atomic rolls nothing back in an async function. Remove `async`, or put the "
                "transaction into a plain function and call that with sync_to_async"
            )
        if not inspect.isfunction(function):
            # An object such as `async_to_sync` may run the function that it wraps to its end.
            return
        if hasattr(function, "__wrapped__"):
            variables = inspect.getclosurevars(function).nonlocals.values()
            is_atomic = is_atomic or any(isinstance(value, transaction.Atomic) for value in variables)
        function = getattr(function, "__wrapped__", None)


def is_generator(function: object) -> bool:
    """Return whether a call only creates a generator, and does not run the function's code."""
    return is_kind(inspect.isgeneratorfunction, function) or is_kind(inspect.isasyncgenfunction, function)
