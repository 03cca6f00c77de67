"""Moves keys to the retry log that have not failed, but keep a node's clients from the jobs of other keys.

Unfinished records in memory can reach two limits. A commit lists only so many ranges of finished records between them,
and a partition reads only so far ahead. A copy in the retry log counts for neither, even while its record is running.

A busy partition with few keys is at one of these limits all the time, and copying its records would only cost. So keys
move only if a client is idle, and the partition has hardly advanced for a while. They stay in the retry log, with their
new records, until all of those are finished.
"""

from ottla.retries.core.first_attempts import FirstAttempts
from ottla.retries.core.key_scheduler import NEVER_MS
from ottla.retries.core.partition_work import QueueLimit
from ottla.retries.core.record_moves import RecordMoves
from ottla.retries.core.source_progress import SourceProgress

WATCH_MS, ADVANCE_MIN = 250, 250
"""A partition is blocked if its position advances by fewer offsets in this time. That also bounds what copies cost."""
REFUSED_PAUSE_MS = 10_000
"""After the cluster has refused a copy, as on a full disk, the limits hold for this long."""


class BlockingKeys:
    """Watches a partition that is at a limit, and moves the keys that keep it there."""

    def __init__(self, progress: SourceProgress, first_attempts: FirstAttempts, moves: RecordMoves) -> None:
        self._progress = progress
        self._first_attempts = first_attempts
        self._moves = moves
        self.check_ms = NEVER_MS
        """When the present watch ends."""
        self._watched_from = 0  # The position at its beginning.
        self._paused_until_ms = 0

    @property
    def is_watching(self) -> bool:
        """Whether the partition is at a limit that will not hold for long."""
        return self._paused_until_ms < self.check_ms < NEVER_MS

    def pause(self, now_ms: int) -> None:
        """Note that a copy was refused."""
        self._paused_until_ms = now_ms + REFUSED_PAUSE_MS

    def on_idle(self, limit: QueueLimit | None, now_ms: int) -> None:
        """Note that a client could take a record, and gets none. `limit` is the reason, if it is one."""
        if limit not in (QueueLimit.RANGES, QueueLimit.READ_AHEAD):
            self.check_ms = NEVER_MS
            return
        if now_ms < self._paused_until_ms <= now_ms + REFUSED_PAUSE_MS:
            self.check_ms = self._paused_until_ms
            return
        self._paused_until_ms = 0
        if self.check_ms != NEVER_MS and self.check_ms - WATCH_MS <= now_ms < self.check_ms:
            return
        if self.check_ms != NEVER_MS and self._progress.first_unfinished - self._watched_from < ADVANCE_MIN:
            self.move(limit)
        self.check_ms, self._watched_from = now_ms + WATCH_MS, self._progress.first_unfinished

    def move(self, limit: QueueLimit) -> None:
        """Move the keys that take up a limit."""
        self._first_attempts.move_all()
        if limit is QueueLimit.RANGES:
            end = self._progress.finished_to
            self._moves.store_keys(lambda queue: queue.records[0].offset < end)
        else:
            # A running record stays in memory anyway.
            self._moves.store_keys(lambda queue: not queue.records[-1].is_running)
