"""Configures when offsets are committed."""

from dataclasses import dataclass

from ottla.app.handlers.errors import check_option
from ottla.common.durations import Duration, seconds


@dataclass(frozen=True)
class Ack:
    """Configures when the offsets of processed records are committed.

    Ack() commits twice a second, Ack(records=1) after each record, Ack(records=100) after a hundred, Ack(every="5s") at
    that interval. With Ack(manual=True) a record is processed when the handler settles its Acknowledgment. Offsets are
    always committed when a partition is revoked. After a crash, records that were processed since the last commit are
    processed again. Raises AppError and DurationError.
    """

    records: int = 0
    every: Duration = "500ms"
    manual: bool = False

    def __post_init__(self) -> None:
        """Check the options where they are written."""
        is_count = isinstance(self.records, int) and self.records >= 0
        check_option("Ack(records)", self.records, "a whole number, such as 100", is_valid=is_count)
        check_option("Ack(every)", self.every, 'at least "1ms", or Ack(records=1)', is_valid=self.every_s > 0)

    @property
    def every_s(self) -> float:
        """Return the seconds between commits."""
        return seconds(self.every, "Ack(every)")
