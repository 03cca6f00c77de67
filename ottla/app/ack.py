"""Configures when offsets are committed."""

from dataclasses import dataclass

from ottla.durations import Duration, seconds


@dataclass(frozen=True)
class Ack:
    """Configures when the offsets of processed records are committed.

    Ack() commits twice a second, Ack(records=1) after each record, Ack(records=100) after a hundred, Ack(every="5s") at
    that interval. With Ack(manual=True) a record is processed when the handler settles its Acknowledgment. Offsets are
    always committed when a partition is revoked. After a crash, records that were processed since the last commit are
    processed again. Raises DurationError.
    """

    records: int = 0
    every: Duration = "500ms"
    manual: bool = False

    def __post_init__(self) -> None:
        """Check the duration where it is written."""
        seconds(self.every, "Ack(every)")

    @property
    def every_s(self) -> float:
        """Return the seconds between commits."""
        return seconds(self.every, "Ack(every)")
