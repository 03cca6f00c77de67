"""Append times of a log, by its leader's clock. Retention, `segment.ms` and the compaction lags are based on them.

Record timestamps are unsuitable: mirroring and backfills produce old ones. Closed segments store the time in their
time index, the checkpoint has that of the active segment, and a replica receives it with the records. If a crash has
lost it, the time of the start is used: a time that is too late wastes disk space, one that is too early loses
records.
"""

from collections.abc import Sequence
from typing import NamedTuple

from ottla.storage.log_checkpoint import LogCheckpoint
from ottla.storage.segment import Segment

CHECKPOINT_DELAY_MAX_MS = 3_600_000
"""An append time is written to the checkpoint at most this long after the append."""


class AppendTimes(NamedTuple):
    """Wall-clock times of a segment: its creation and its last append."""

    begun_ms: int
    last_ms: int


def last_append_after_rescan(segment: Segment, saved: LogCheckpoint | None, now_ms: int) -> int:
    """Return the last append time of a segment without index files."""
    if saved is None or saved.segment != (segment.name.sequence, segment.name.revision):
        return now_ms
    return saved.last_append_ms if segment.size <= saved.position else now_ms


def set_creation_times(segments: Sequence[Segment], saved: LogCheckpoint | None, now_ms: int) -> None:
    """Set the creation times of recovered segments."""
    before_ms = now_ms
    for segment in segments:
        if saved is not None and saved.segment[0] == segment.name.sequence:
            segment.created_ms = min(saved.created_ms, now_ms)
        else:
            # The segment was not created before the last append to the previous one.
            segment.created_ms = min(before_ms, segment.last_append_ms)
        before_ms = segment.last_append_ms


def needs_checkpoint(active: Segment, saved: LogCheckpoint | None, now_ms: int) -> bool:
    """Return whether the active segment's append time should be written to the checkpoint now."""
    if not active.size:
        return False
    if saved is None or saved.segment[0] != active.name.sequence:
        return now_ms - active.created_ms > CHECKPOINT_DELAY_MAX_MS
    quiet_ms = now_ms - active.last_append_ms
    return saved.last_append_ms != active.last_append_ms and quiet_ms > CHECKPOINT_DELAY_MAX_MS
