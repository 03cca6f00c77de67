"""The delivery time of delayed records."""

from datetime import datetime, timedelta
from typing import NamedTuple

from ottla.client.errors import ClientError
from ottla.common.durations import Duration, seconds

MAX_DELAY_S = 366 * 86_400
"""The same limit as on the nodes."""


class DeliveryTime(NamedTuple):
    """Either a time in ms since the epoch, or a delay in seconds from when the cluster accepts the record."""

    at_ms: int | None = None
    delay_s: float | None = None

    @classmethod
    def of(cls, deliver_at: datetime | None, delay: Duration | None) -> DeliveryTime | None:
        """Create it from the arguments of `send`; None for immediate delivery. Raises ClientError and
        DurationError for invalid ones.
        """
        if deliver_at is None and delay is None:
            return None
        if deliver_at is None:
            assert delay is not None
            delay_s = seconds(delay, "delay")
            if delay_s > MAX_DELAY_S:
                raise ClientError(f"delay={delay!r} is invalid: the longest delay is 366 days")
            return cls(delay_s=delay_s)
        if delay is not None:
            raise ClientError("a record has both deliver_at and delay: use only one of them")
        if deliver_at.tzinfo is None:
            raise ClientError(
                f"deliver_at={deliver_at!r} has no time zone: `deliver_at.astimezone()` adds the local one"
            )
        # Round up, so that no record is delivered before its time.
        return cls(at_ms=-((_EPOCH - deliver_at) // _MILLISECOND))

    @property
    def deliver_at(self) -> datetime | None:
        """The time as an argument of `Producer.send`, None for a delay."""
        return None if self.at_ms is None else _EPOCH + self.at_ms * _MILLISECOND

    def wall_ms(self, now_ms: int) -> int:
        """Return the delivery time in ms since the epoch."""
        if self.at_ms is not None:
            return self.at_ms
        assert self.delay_s is not None
        return now_ms + int(self.delay_s * 1000)


_EPOCH = datetime.fromisoformat("1970-01-01T00:00:00+00:00")
_MILLISECOND = timedelta(milliseconds=1)
