"""What an operator has decided about one partition of a group: a pause, and which jobs are purged.

A purge finishes the records before an offset of the source, wherever they wait. One whose call has begun is finished
when that call ends. A dead letter is no waiting job, so it stays, and one that is redriven after the purge runs.
"""

from typing import NamedTuple


class PurgeMark(NamedTuple):
    """The ends of a partition and of its retry log when the jobs were counted. The default covers nothing."""

    topic_id: str = ""
    end: int = 0
    retry_log_end: int = 0

    def covers(self, offset: int, redriven_at: int | None) -> bool:
        """Return whether a record is purged. `redriven_at` is the offset of its redrive in the retry log, if any."""
        return offset < self.end and (redriven_at is None or redriven_at < self.retry_log_end)


class PartitionControl(NamedTuple):
    """A partition's owner applies this before it begins a call."""

    is_paused: bool = False
    purge: PurgeMark = PurgeMark()


NO_CONTROL = PartitionControl()
