"""Keeps the finished records within what a commit can list, for clients whose acknowledgements are confirmed."""

from ottla.retries.core.key_queue import IN_MEMORY, PendingRecord
from ottla.retries.core.key_scheduler import KeyScheduler
from ottla.retries.core.source_progress import SourceProgress


class HeldRecords:
    """Holds records back that would begin another range of finished offsets, while there are too many ranges."""

    def __init__(self, progress: SourceProgress, scheduler: KeyScheduler) -> None:
        self._progress = progress
        self._scheduler = scheduler
        self._held: dict[int, PendingRecord] = {}  # By offset, in the order in which they were held.

    def __bool__(self) -> bool:
        return bool(self._held)

    def hold(self, record: PendingRecord) -> bool:
        """Hold a record that the scheduler has chosen, if necessary. Returns whether it is held."""
        if (
            not self._progress.is_full
            or record.stage is not IN_MEMORY
            or self._progress.follows_finished(record.offset)
        ):
            return False
        self._held[record.offset] = record
        return True

    def release_next(self) -> bool:
        """Return a held record that may begin now to the scheduler. Returns whether there was one."""
        offset = self._progress.first_unfinished if self._progress.is_full else next(iter(self._held), -1)
        record = self._held.pop(offset, None)
        # A redrive may have finished its key meanwhile.
        if record is not None and record.queue.records:
            self._scheduler.schedule(record.queue)
        return record is not None
