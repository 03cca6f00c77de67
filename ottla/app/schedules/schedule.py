"""When scheduled functions run."""

from datetime import UTC, datetime, timedelta, tzinfo
from typing import NamedTuple
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from ottla.app.handlers.errors import AppError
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


class Cron(NamedTuple):
    """A cron expression in a time zone."""

    expression: str
    zone: tzinfo

    @classmethod
    def of(cls, expression: str, timezone: str) -> Cron:
        """Create it from the arguments of `App.cron`. Raises AppError."""
        try:
            # UTC works without an installed database of time zones.
            cron = cls(expression, UTC if timezone == "UTC" else ZoneInfo(timezone))
        except KeyError, ValueError, OSError:
            raise AppError(
                f"cron({expression!r}): there is no time zone {timezone!r}; write it as 'Europe/Berlin'. If this "
                "machine has no time zones, `pip install tzdata` adds them"
            ) from None
        try:
            CronSim(expression, datetime.now(cron.zone))
        except CronSimError as error:
            raise AppError(
                f"cron({expression!r}): {error}; the fields are minute, hour, day of month, month and day of week, as "
                "in '0 6 * * MON-FRI'"
            ) from None
        return cron

    def __str__(self) -> str:
        return f"{self.expression} {self.zone}"

    def next(self, last: datetime) -> datetime:
        """Return the first due time after another one."""
        return next(CronSim(self.expression, last.astimezone(self.zone)))

    def latest(self, last: datetime, now: datetime) -> datetime:  # noqa: ARG002 - as for intervals
        """Return the last due time until now."""
        return next(CronSim(self.expression, (now + SECOND).astimezone(self.zone), reverse=True))


class Schedule(NamedTuple):
    """A scheduled function's name and its due times."""

    name: str
    times: Interval | Cron

    def next_run(self, last: datetime, now: datetime) -> datetime:
        """Return when the next run is due. Of several that were missed, only the last one is."""
        due = self.times.next(last)
        return due if due > now else max(due, self.times.latest(last, now))
