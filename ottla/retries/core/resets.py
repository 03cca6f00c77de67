"""What a reset of its offset does to a partition of a queue.

A *replay* commits no metadata, as every Kafka tool does. The next owner then runs all records from the new offset on,
finished or not, and starts the retries among them again. Earlier retries keep waiting.

A *skip* gives up the unfinished records before the new offset, and changes nothing else: its metadata keeps the
finished ranges, and all retries keep waiting. A prefix makes it a reset for `is_reset`, so that it ends all leases. An
earlier release takes it for a replay, which repeats jobs but loses none.
"""

from bisect import bisect_right
from collections.abc import Sequence
from operator import attrgetter
from typing import NamedTuple

from ottla.retries.core import retry_summary
from ottla.retries.core.finished_offsets import OffsetRange, decode, encode, is_reset

SKIP = "skip;"

Position = tuple[int, str]
"""A committed offset and its metadata."""


class ResetEffect(NamedTuple):
    """The jobs that a reset changes. They are counted by offsets, so markers and compacted records count, too."""

    skipped: int
    """Unfinished jobs that will never run."""
    repeated: int
    """Finished jobs and dead letters that will run again."""
    retries: int | None
    """Jobs that keep waiting in the retry log. If that is unknown, the other counts may include them."""


def continued(offset: int, metadata: str) -> str | None:
    """Return the metadata with which the next owner continues, or None if it replays."""
    metadata = metadata.removeprefix(SKIP)
    return None if is_reset(offset, metadata) else metadata


def skip_to(committed: Position, offset: int) -> Position:
    """Return the commit that skips to an offset, or behind the finished records that begin there."""
    assert offset >= committed[0]
    metadata = continued(*committed)
    if metadata is None:
        # No owner has seen the last replay, or the group is no queue.
        return offset, ""
    spans = decode(committed[0], metadata)
    offset = next((span.end for span in spans if span.start <= offset < span.end), offset)
    summary = retry_summary.read(metadata)._replace(is_outage=False)
    return offset, SKIP + encode(offset, (span for span in spans if span.start > offset)) + summary.text()


def effect(committed: Position, new: Position, log: range, waiting: Sequence[int] | None) -> ResetEffect:
    """Return what a new commit does. log: the partition's offsets. waiting: the records in its retry log, if known."""
    spans = [OffsetRange(0, committed[0]), *decode(committed[0], continued(*committed) or "")]
    passed = range(log.start, new[0])
    again = range(max(new[0], log.start), log.stop) if continued(*new) is None else range(0)
    skipped = len(passed) - _overlap(spans, passed)
    repeated, retries = _overlap(spans, again), 0
    for offset in waiting or ():
        # The commit does not tell a finished record from one that has moved to the retry log.
        is_in_commit = spans[bisect_right(spans, offset, key=attrgetter("start")) - 1].end > offset
        skipped -= offset in passed and not is_in_commit
        repeated -= offset in again and is_in_commit
        retries += offset not in again
    return ResetEffect(skipped, repeated, None if waiting is None else retries)


def _overlap(spans: Sequence[OffsetRange], offsets: range) -> int:
    return sum(len(range(max(span.start, offsets.start), min(span.end, offsets.stop))) for span in spans)
