"""When scheduled functions run."""

from datetime import datetime, timedelta
from typing import NamedTuple

from ottla.app.handlers.errors import AppError
from ottla.common.cron import Cron, next_run
from ottla.common.durations import Duration, milliseconds

SECOND = timedelta(seconds=1)


class Interval(NamedTuple):
    """Regular intervals."""

    length: timedelta

    @classmethod
    def of(cls, length: Duration) -> Interval:
        """Create it from the argument of `App.every`. Raises DurationError, and AppError for less than a second."""
        interval = cls(timedelta(milliseconds=milliseconds(length, "every(interval)")))
        if interval.length < SECOND:
            raise AppError(f"every({length!r}): the shortest interval is a second")
        return interval

    def __str__(self) -> str:
        return f"every {self.length}"

    def next(self, last: datetime) -> datetime:
        """Return the first due time after another one."""
        return last + self.length

    def latest(self, last: datetime, now: datetime) -> datetime:
        """Return the last due time until now.

        Args:
            last: An earlier one.
        """
        return last + (now - last) // self.length * self.length


class Schedule(NamedTuple):
    """A scheduled function's name and its due times."""

    name: str
    times: Interval | Cron

    def next_run(self, last: datetime, now: datetime) -> datetime:
        """Return when the next run is due. Of several that were missed, only the last one is."""
        return next_run(self.times, last, now)
