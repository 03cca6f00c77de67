"""Cron expressions, for the schedules of handlers and for those that nodes keep."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta, tzinfo
from typing import NamedTuple, Protocol
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from ottla.errors import ErrorCode, OttlaError

TEXT_MAX = 255
_ANY_TIME = datetime(2000, 1, 1, tzinfo=UTC)


class CronError(OttlaError):
    """A cron expression or its time zone is invalid."""

    code = ErrorCode.INVALID_REQUEST


class Times(Protocol):
    """The due times of a schedule."""

    def next(self, last: datetime, /) -> datetime:
        """Return the first due time after another one."""
        ...

    def latest(self, last: datetime, now: datetime, /) -> datetime:
        """Return the last due time until now. `last` is an earlier one."""
        ...


class Cron(NamedTuple):
    """A cron expression in a time zone."""

    expression: str
    zone: tzinfo

    @classmethod
    def of(cls, expression: str, time_zone: str) -> Cron:
        """Check both. Raises CronError."""
        if max(len(expression), len(time_zone)) > TEXT_MAX:
            raise CronError(f"a cron expression and its time zone have at most {TEXT_MAX} characters each")
        try:
            cron = cls(expression, UTC if time_zone == "UTC" else ZoneInfo(time_zone))
        except KeyError, ValueError, OSError:
            raise CronError(
                f"cron({expression!r}): there is no time zone {time_zone!r}; write it as 'Europe/Berlin'"
            ) from None
        try:
            cron.next(_ANY_TIME)
        except CronSimError as error:
            raise CronError(
                f"cron({expression!r}): {error}; the fields are minute, hour, day of month, month and day of week, as "
                "in '0 6 * * MON-FRI'. There are no shortcuts such as @daily"
            ) from None
        return cron

    def __str__(self) -> str:
        return f"{self.expression} {self.zone}"

    def next(self, last: datetime) -> datetime:
        """Return the first due time after another one. Raises CronError if there is none."""
        times = CronSim(self.expression, last.astimezone(self.zone))
        # In the hour that occurs twice, cronsim also returns the times of its first occurrence.
        return self._first(time for time in times if time.timestamp() > last.timestamp())

    def latest(self, _last: datetime, now: datetime) -> datetime:
        """Return the last due time until now. Raises CronError if there is none."""
        after = now.replace(microsecond=0) + timedelta(seconds=1)
        return self._first(CronSim(self.expression, after.astimezone(self.zone), reverse=True))

    def _first(self, times: Iterator[datetime]) -> datetime:
        if (first := next(times, None)) is None:
            raise CronError(f"cron({self.expression!r}) is never due: check its days and months")
        return first


def next_run(times: Times, last: datetime, now: datetime) -> datetime:
    """Return when the run after `last` is due. Of several that were missed, only the last one is."""
    due = times.next(last)
    # Times of one zone are compared without their offsets, which is wrong in the hour that occurs twice.
    return due if due > now else max(due, times.latest(last, now), key=datetime.timestamp)
