"""Exceptions that handlers raise, and errors of an app."""

from collections.abc import Sequence
from operator import index

from ottla.common.durations import Duration
from ottla.errors import ErrorCode, OttlaError
from ottla.retries.core.policy import delay_ms


class AppError(OttlaError):
    """The app is not defined correctly."""

    code = ErrorCode.INVALID_REQUEST


def check_option(what: str, value: object, solution: str, *, is_valid: bool) -> None:
    """Raise AppError for an invalid option.

    Args:
        what: The name in the error message.
        solution: The valid values.
    """
    if not is_valid:
        raise AppError(f"{what}={value!r} is invalid: use {solution}")


class NoReplyError(OttlaError, TimeoutError):
    """No reply arrived in time."""

    code = ErrorCode.REQUEST_TIMED_OUT


class ReplyError(OttlaError):
    """The handler of a request has given it up."""

    code = ErrorCode.UNKNOWN_SERVER_ERROR


class RetryLater(Exception):  # noqa: N818 - it is a request, not an error
    """Retries the record later: `raise RetryLater("30s")`.

    Args:
        after: Seconds, a timedelta, or text such as "30s"; at most 366 days. By default the backoff of the handler's
            `Retry` applies.

    Raises:
        DurationError: The delay is invalid.
    """

    after_ms: int | None = None
    """The default is for subclasses that do not call `__init__`."""

    def __init__(self, after: Duration | None = None) -> None:
        super().__init__("" if after is None else f"after {after}")
        self.after_ms = None if after is None else delay_ms(after, "RetryLater(after)")


class Drop(Exception):  # noqa: N818 - as above
    """Discards the record, without a dead letter."""


class DeadLetter(Exception):  # noqa: N818 - as above
    """Makes the record a dead letter, without further retries."""


class PartialFailure(Exception):  # noqa: N818 - as above
    """Reports that some records of a batch have failed. `raise PartialFailure(3)`: the fourth has failed, and those
    after it were not processed. `raise PartialFailure([1, 4])`: only these have failed. All others are processed.

    Args:
        failed: One index in the batch, from 0, or several.
        reason: A text for the log and the dead letters.

    Raises:
        TypeError: An index is not an integer.
    """

    failed: int | tuple[int, ...] | None = None
    """The default is for subclasses that do not call `__init__`: they name no record."""

    def __init__(self, failed: int | Sequence[int], reason: str = "") -> None:
        super().__init__(reason or f"{failed} of the batch")
        self.failed = failed if isinstance(failed, int) else tuple(map(index, failed))


# A dead letter stores the full name of its exception. That must be the public name, wherever this file is.
for _public in (RetryLater, Drop, DeadLetter, PartialFailure):
    _public.__module__ = "ottla"
