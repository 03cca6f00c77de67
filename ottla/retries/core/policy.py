"""The retry policy: when a record is tried again, and when it is given up."""

from collections.abc import Iterable
from enum import StrEnum
from types import UnionType
from typing import NamedTuple

from ottla.common.durations import Duration, DurationError, milliseconds
from ottla.errors import ErrorCode, OttlaError

DELAY_MAX_MS = 366 * 86_400_000
MULTIPLIER_MAX = 1000

ExceptionTypes = type[BaseException] | UnionType | Iterable[type[BaseException]]


class RetryError(OttlaError, ValueError):
    """Invalid retry settings."""

    code = ErrorCode.INVALID_CONFIG


def delay_ms(delay: Duration, what: str) -> int:
    """Convert the delay before a retry to milliseconds. Raises DurationError. `what` names the parameter."""
    length_ms = milliseconds(delay, what)
    if length_ms > DELAY_MAX_MS:
        raise DurationError(f"{what}={delay!r} is too long: use a delay of at most 366 days, not a point in time")
    return length_ms


def attempt_count(count: object, what: str) -> int:
    """Check a number of attempts. Raises RetryError. `what` names the parameter."""
    if not isinstance(count, int) or count < 1:
        raise RetryError(f"{what}={count!r} is invalid: at least one attempt is required, so use a whole number from 1")
    return count


def exception_types(given: object, what: str) -> tuple[type[BaseException], ...]:
    """Convert one exception class or several to a tuple. Raises RetryError. `what` names the parameter."""
    if isinstance(given, UnionType):
        given = given.__args__
    classes = tuple(given) if isinstance(given, Iterable) else (given,)
    if not all(isinstance(kind, type) and issubclass(kind, BaseException) for kind in classes):
        raise RetryError(f"{what}={given!r} is invalid: use exception classes, such as KeyError or [KeyError, OSError]")
    return classes


class AfterExhaustion(StrEnum):
    """Determines what happens to a key after one of its records was given up."""

    SKIP = "skip"
    """The record goes to the dead letters, and the key continues."""
    FOLLOW = "follow"
    """Later records of the key also go to the dead letters, untried, until these are redriven or discarded."""
    BLOCK = "block"
    """The key waits until a user redrives or discards the dead letter."""


class Exponential:
    """Exponential backoff with a limit: `Exponential("200ms", "1m")`.

    Args:
        initial: The delay after the first failure.
        maximum: The longest delay.
        multiplier: The factor from one delay to the next.

    Raises:
        DurationError: A duration is invalid.
        RetryError: The delays would decrease, or the multiplier is above 1000.
    """

    def __init__(self, initial: Duration = "1s", maximum: Duration = "1m", multiplier: float = 2.0) -> None:
        self.initial_ms = delay_ms(initial, "Exponential(initial)")
        self.maximum_ms = delay_ms(maximum, "Exponential(maximum)")
        self.multiplier = multiplier
        if not multiplier <= MULTIPLIER_MAX:
            raise RetryError(f"Exponential(multiplier)={multiplier!r} is invalid: use 1 to {MULTIPLIER_MAX}")
        if multiplier < 1 or self.maximum_ms < self.initial_ms:
            raise RetryError(
                f"Exponential({initial!r}, {maximum!r}, {multiplier:g}) would have decreasing delays: "
                "use a maximum of at least the initial delay, and a multiplier of at least 1"
            )

    def __repr__(self) -> str:
        return f"Exponential({self.initial_ms}ms, {self.maximum_ms}ms, {self.multiplier:g})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Exponential) and vars(self) == vars(other)

    __hash__ = None  # type: ignore[assignment]

    def after(self, attempts: int) -> int:
        """Return the delay before the next attempt, in milliseconds.

        Args:
            attempts: The number of failures so far.
        """
        # Larger exponents overflow a float.
        steps = min(attempts - 1, 64)
        return int(min(self.initial_ms * self.multiplier**steps, self.maximum_ms))


def as_backoff(backoff: Exponential | Duration, what: str) -> Exponential:
    """Convert a duration to a fixed backoff. Raises DurationError. `what` names the parameter."""
    if isinstance(backoff, Exponential):
        return backoff
    fixed_s = delay_ms(backoff, what) / 1000
    return Exponential(fixed_s, fixed_s, 1)


class Retry:
    """Configures how often a record is tried, how long to wait between attempts, and what happens after the last.

    Args:
        attempts: The total number of calls of the handler. Calls during an outage do not count.
        backoff: The delays between attempts, by default `Exponential()`. A duration such as "5s" is a fixed delay.
        after_exhaustion: What happens to a key after one of its records became a dead letter. With "skip" it continues,
            with "follow" its later records become dead letters, too, and with "block" it waits for a redrive or
            discard.
        non_retryable: Exceptions after which a record is given up at once.
        outage_timeout: How long a record without attempts left is retried while no other key succeeds. After a success
            it gets its attempts once more. With "0s" it is always given up after its last attempt.
        in_memory: The number of attempts before a record is copied to the retry log.
        in_memory_for: How long these attempts may take.

    Raises:
        RetryError: An option is invalid.
        DurationError: A duration is invalid.
    """

    def __init__(
        self,
        attempts: int = 10,
        backoff: Exponential | Duration | None = None,
        *,
        after_exhaustion: AfterExhaustion | str = AfterExhaustion.SKIP,
        non_retryable: ExceptionTypes = (),
        outage_timeout: Duration = "24h",
        in_memory: int = 3,
        in_memory_for: Duration = "5s",
    ) -> None:
        self.attempts = attempt_count(attempts, "Retry(attempts)")
        self.backoff = Exponential() if backoff is None else as_backoff(backoff, "Retry(backoff)")
        self.non_retryable = exception_types(non_retryable, "Retry(non_retryable)")
        self.outage_timeout_ms = milliseconds(outage_timeout, "Retry(outage_timeout)")
        self.in_memory = attempt_count(in_memory, "Retry(in_memory)")
        self.in_memory_ms = milliseconds(in_memory_for, "Retry(in_memory_for)")
        try:
            self.after_exhaustion = AfterExhaustion(after_exhaustion)
        except ValueError:
            raise RetryError(
                f"Retry(after_exhaustion={after_exhaustion!r}) must be one of {', '.join(AfterExhaustion)}"
            ) from None

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Retry) and vars(self) == vars(other)

    __hash__ = None  # type: ignore[assignment]


class Failure(NamedTuple):
    """How a call failed."""

    non_retryable: bool = False
    """The record is given up at once."""
    after_ms: int | None = None
    """The delay that the handler asked for."""
    must_log: bool = False
    """The attempt is logged, so that it also counts after the partition has moved to another member."""
    undecodable: bool = False
    """More attempts are useless, unless this is an outage: a deployment may be unable to decode any record."""
    reason: str = ""
    """The text that users see."""
    in_batch: bool = False
    """Another record of the call may be the cause, so this one is not given up before it was tried alone."""
    expires_ms: int | None = None
    """When the record expires. It does not delay its key beyond that."""
    store_outage: bool = False
    """The store for large values was unreachable, so the call is no attempt."""
    max_attempts: int = 0
    """If not 0, it replaces `Retry.attempts` for this call."""
    is_postponed: bool = False
    """The client has only asked for a delay, so the call is no attempt."""
