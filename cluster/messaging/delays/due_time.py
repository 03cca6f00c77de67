"""The due time of records, as specified by clients. Pure."""

from typing import NamedTuple, Self

from ottla.kraft.metadata.errors import InvalidRequestError

MAX_DELAY_MS = 366 * 24 * 3600 * 1000
"""A year: a longer delay is most likely a mistake in the unit."""
LONG_DELAY_ADVICE = "The delay_ms of Publish has 32 bits, which is 24 days: use deliver_at for a later time"
"""Some libraries turn a larger number into a negative one."""


class DueTime(NamedTuple):
    """A time in the future."""

    wall_ms: int
    """Since the Unix epoch."""
    delay_ms: int | None = None
    """The delay, if the client specified one instead of a time. The node that stores the records counts it from their
    arrival: its clock may differ, and of two records with the same delay, the first to arrive must be due first.
    """

    @classmethod
    def at(cls, at_ms: int, now_wall_ms: int) -> Self | None:
        """Return a time since the Unix epoch, or None if it has passed. Raises InvalidRequestError."""
        _check(at_ms - now_wall_ms, "deliver_at")
        return cls(at_ms) if at_ms > now_wall_ms else None

    @classmethod
    def after(cls, delay_ms: int, now_wall_ms: int) -> Self | None:
        """Return a time after a delay, or None without a delay. Raises InvalidRequestError."""
        if delay_ms < 0:
            raise InvalidRequestError(f"delay_ms is {delay_ms}: leave it out for now. {LONG_DELAY_ADVICE}")
        _check(delay_ms, "delay_ms")
        return cls(now_wall_ms + delay_ms, delay_ms) if delay_ms else None


def _check(delay_ms: int, what: str) -> None:
    if delay_ms > MAX_DELAY_MS:
        raise InvalidRequestError(
            f"{what} is {delay_ms // 86_400_000} days ahead; records are kept for 366 days at most until they are due"
        )
