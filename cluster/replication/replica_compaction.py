"""What replication must know about the compaction of a replica's log.

Compaction removes a record in favour of a later, *superseding* one. The log's *superseding end* lies beyond all of
these. A *partial copy* ends before it: it lacks old values, and does not have the new ones yet.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from ottla.cluster.replication.partition_state import LeaderState
from ottla.storage.partition_log import PartitionLog


class ReplicaCompaction:
    """A part of `Partition`. `unclean_epoch` is always that of the partition, and `epoch` its leader epoch."""

    def __init__(self, log: PartitionLog) -> None:
        self._log = log
        self._pauses = 0  # The copies in progress.

    @contextmanager
    def pause(self) -> Iterator[None]:
        """Begin no compaction while the log is copied: the copy could get a record but miss its tombstone."""
        self._pauses += 1
        try:
            yield
        finally:
            self._pauses -= 1

    @property
    def is_paused(self) -> bool:
        """Whether `pause` is in effect."""
        return self._pauses > 0

    def predates_unclean_election(self, unclean_epoch: int) -> bool:
        """Return whether the log has got nothing from a leader since the last unclean election."""
        return unclean_epoch > max(self._log.state.epochs.latest_epoch, self._log.state.superseding_end.epoch, 0)

    def may_have_lost_superseding_records(self, unclean_epoch: int) -> bool:
        """Return whether an unclean election may have lost records for which this log or its leader's lacks older ones.

        That is so for a partial copy, and for every compacted log whose superseding end is unknown.
        """
        log = self._log
        if (
            log.config.compacts
            and not log.state.knows_superseding_end
            and self.predates_unclean_election(unclean_epoch)
        ):
            return log.local_start_offset < log.log_end_offset
        epoch, end_offset = log.state.superseding_end
        return log.log_end_offset < end_offset and epoch < unclean_epoch

    def assume_superseding_end(self, high_watermark: int, epoch: int) -> None:
        """Take an unknown superseding end as the leader's high watermark: compaction reads only committed records.

        A new leader's high watermark may be too low. It is reliable once it covers the records of earlier epochs.
        """
        log = self._log
        if log.state.knows_superseding_end:
            return
        log.state.assume_superseding_end(high_watermark, epoch)
        has_epoch = log.state.epochs.latest_epoch >= epoch
        epoch_start = log.end_offset_for_epoch(epoch - 1).end_offset if has_epoch else log.log_end_offset
        if high_watermark >= epoch_start:
            log.state.confirm_superseding_end()

    def superseding_offset_for(self, state: LeaderState, follower: int, next_offset: int) -> int:
        """Return the superseding end that the leader gives to a follower before the batches from `next_offset` on."""
        log = self._log
        is_complete = follower in state.isr and next_offset >= state.high_watermark
        if log.state.knows_superseding_end or is_complete or not log.config.compacts:
            return log.state.superseding_end.end_offset
        # Any record of an earlier epoch may be committed. An in-sync replica is not told so: if such a record is lost
        # in a clean failover, it would make the other replicas copy their logs again.
        return max(log.state.superseding_end.end_offset, state.epoch_start_offset)
