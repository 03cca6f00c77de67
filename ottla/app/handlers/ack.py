"""Configures when offsets are committed."""

from dataclasses import dataclass

from ottla.app.handlers.errors import check_option
from ottla.common.durations import Duration, seconds


@dataclass(frozen=True)
class Ack:
    """Configures when the offsets of processed records are committed.

    Offsets are always committed when a partition is revoked. After a crash, records that were processed since the last
    commit are processed again.

    Args:
        records: Commit after this many records; 0 commits only by time.
        every: The longest time between two commits.
        manual: A record counts as processed only when the handler settles its `Acknowledgment`.

    Raises:
        AppError: An option is invalid.
        DurationError: `every` is not a duration.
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
