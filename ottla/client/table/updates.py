"""The checks and errors that the updates of `Table` and `State` have in common."""

import inspect

from ottla.client.errors import ClientError, UnknownOutcomeError


def check_timeout(timeout_s: float) -> None:
    """Raise ClientError unless it is positive."""
    if not timeout_s > 0:
        raise ClientError(f"timeout_s is {timeout_s!r}: use a positive number of seconds")


def checked_key(key: object) -> bytes:
    """Return a key, or raise TypeError."""
    if not isinstance(key, bytes):
        raise TypeError(f"the key {key!r:.60} is {type(key).__name__}, but keys are bytes, such as b'12A'")
    return key


def check_function(function: object) -> None:
    """Raise TypeError unless an update can call it."""
    if not callable(function) or inspect.iscoroutinefunction(function):
        raise TypeError(
            f"update cannot call {function!r:.60}: pass a plain function (not `async def`) that takes the old "
            "value and returns the new one, such as `lambda old: b'new'`"
        )


def unknown_outcome(topic: str, key: bytes, cause: Exception) -> UnknownOutcomeError:
    """Return the error for an update that has failed while an attempt was in doubt."""
    return UnknownOutcomeError(
        f"the update of the key {key!r:.60} in {topic} may or may not be stored, now or later, so "
        f"repeating it may apply it twice: {cause}"
    )
