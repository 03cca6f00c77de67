"""Counts the jobs of a group that uses Consume, Pull or handlers. Every view of a queue gets its figures from here."""

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from ottla.retries.core.partition_work import PartitionWork


class QueueFigures(Struct, frozen=True):
    """The jobs of a group or of one of its partitions. Each unfinished job is in one count. None is unknown.

    ready: waits for a worker, or for an earlier job of its key. in_progress: a worker has it. retries: it has failed
    and its next delivery is not due yet. oldest_job_s: the time since the oldest unfinished job was published;
    0 if there is none.
    """

    ready: int | None = None
    in_progress: int | None = None
    retries: int | None = None
    oldest_job_s: float | None = None


def without_owner(committed: PartitionWork, now_ms: int) -> PartitionWork:
    """Return the work of a partition that nobody reads, given its last commit."""
    if committed.leased_until_ms > now_ms:
        # Workers may still have leases, which only the next owner reads from the retry log.
        return replace(committed, in_progress=None, retrying=None)
    return replace(committed, in_progress=0, retrying=None if committed.in_retry_log else 0, has_owner=False)


def with_stored_retries(work: PartitionWork, stored: PartitionWork) -> PartitionWork:
    """Return the work of a partition without an owner, given what its retry log has now."""
    if stored.retrying is None:
        return replace(work, retrying=None)
    oldest = work.offset if stored.oldest is None else min(stored.oldest, work.offset)
    # A job that the commit has not passed is part of the lag. After a replay, it will start again.
    in_retry_log = min(stored.in_retry_log, work.offset - oldest + work.passed)
    return replace(work, in_retry_log=in_retry_log, retrying=min(stored.retrying, in_retry_log), oldest=oldest)


def count_jobs(work: PartitionWork, lag: int | None, oldest_job_s: float | None) -> QueueFigures:
    """Return the figures of a partition. `lag` counts its unfinished records outside of the retry log."""
    ready = None
    if lag is not None and work.in_progress is not None and work.retrying is not None:
        # The owner and the leader report at slightly different times.
        ready = max(lag + work.in_retry_log - work.in_progress - work.retrying, 0)
    return QueueFigures(ready, work.in_progress, work.retrying, oldest_job_s)


def total_figures(partitions: Iterable[QueueFigures]) -> QueueFigures:
    """Return the figures of several partitions. One that is unknown in any of them is unknown."""
    total = QueueFigures(0, 0, 0, 0.0)
    for part in partitions:
        ages_s = total.oldest_job_s, part.oldest_job_s
        total = QueueFigures(
            _sum(total.ready, part.ready),
            _sum(total.in_progress, part.in_progress),
            _sum(total.retries, part.retries),
            None if ages_s[0] is None or ages_s[1] is None else max(ages_s[0], ages_s[1]),
        )
    return total


def _sum(first: int | None, second: int | None) -> int | None:
    return None if first is None or second is None else first + second
