"""Makes a new leader continue after the uploaded records, which it may lack after a restore or an unclean election.

It keeps its own records, and fills the offsets that it lacks with empty batches. The metadata lists these gaps first,
so that readers get their records from the store. All this needs only the metadata, never the store.
In the same way, a partial copy of a compacted log continues after its superseding end (`replica_compaction` defines
both), and after its *purged offset*, before which tombstones may have been removed.
"""

from collections.abc import Sequence

from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.read_replica import ReplicaBehindError
from ottla.cluster.replication.remote_part import uploaded_offset
from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.remote_log import RemoteState
from ottla.kraft.metadata.topic_names import RESERVED_TOPICS
from ottla.records.batch import batch_without_records
from ottla.storage.append_times import AppendTimes
from ottla.storage.leader_epochs import UNDEFINED_EPOCH, LeaderEpochs

OFFSETS_PER_BATCH = 1 << 30


def continue_after_uploads(partition: Partition, registration: PartitionRegistration, now_ms: int) -> bool:
    """Prepare the log for a leader epoch. Raises LogOfflineError.

    Returns False if `object_storage/leaders/elections` must change the log or the metadata first.

    Args:
        now_ms: Wall clock.
    """
    log, remote, epoch = partition.log, partition.remote, registration.leader_epoch
    missing = range(log.log_end_offset, remote.start_offset if remote.is_downloading else remote.end_offset)
    is_restored = log.local_start_offset == log.log_end_offset and remote.restored_ms and not registration.unclean_epoch
    are_missing_deleted = missing.stop == remote.start_offset
    if remote.state is RemoteState.SEARCHING:
        return False
    if missing and (are_missing_deleted or is_restored):
        _discard_log(partition, missing.stop)
    elif partition.topic in RESERVED_TOPICS:
        # Coordinators read only the local log. After an unclean election, it replaces the backup.
        _fill(partition, missing, epoch, now_ms)
        _count_as_committed(partition, remote.start_offset)
    elif diverged_offset(partition, registration.unclean_epoch) is not None or (
        missing and (remote.leader_epoch != epoch or remote.without_gaps(missing))
    ):
        # The log contradicts the store, or the metadata does not list its gap for this epoch yet.
        return False
    else:
        _fill(partition, missing, epoch, now_ms)
        # Only committed records are uploaded or deleted.
        _count_as_committed(partition, min(missing.start, missing.stop))
    # An unclean election may choose a partial copy, which lacks records whose tombstones or newer values were beyond
    # its end. Replicas that still have such records must end before its purged offset, and those that have copied it
    # again must not. The empty batches raise that offset to the superseding end. A log that is being downloaded
    # gets both offsets from the store instead.
    if not remote.is_downloading:
        is_only_eligible = len(registration.isr) + len(registration.elr) == 1
        if partition.compaction.may_have_lost_superseding_records(partition.unclean_epoch) and is_only_eligible:
            # A winner that does not know its superseding end may be such a copy.
            log.state.assume_superseding_end(log.log_end_offset + 1, log.state.epochs.latest_epoch)
        end_offset = max(log.state.purged_offset, log.state.superseding_end.end_offset)
        _fill(partition, range(log.log_end_offset, end_offset), epoch, now_ms)
    return True


def _discard_log(partition: Partition, end_offset: int) -> None:
    """Continue with an empty log after the uploaded records. Raises LogOfflineError."""
    assert end_offset <= uploaded_offset(partition), f"{partition.name} would skip offsets that were never uploaded"
    assert partition.log.log_end_offset <= partition.local_start_offset, f"{partition.name} would delete records"
    partition.log.state.truncate_fully_and_start_at(end_offset)
    partition.role.high_watermark = end_offset


def _count_as_committed(partition: Partition, offset: int) -> None:
    """Raise the high watermark to an offset that was uploaded or deleted."""
    assert offset <= min(uploaded_offset(partition), partition.log.log_end_offset), (partition.log, offset)
    partition.role.high_watermark = max(partition.high_watermark, offset)


def _fill(partition: Partition, offsets: range, leader_epoch: int, now_ms: int) -> None:
    """The batches have the new epoch, so that a replica with other records there sets them aside."""
    for start in offsets[::OFFSETS_PER_BATCH]:
        batch = batch_without_records(start, leader_epoch, min(offsets.stop - start, OFFSETS_PER_BATCH))
        partition.log.append_as_follower(batch, AppendTimes(now_ms, now_ms))


def require_known_gaps(partition: Partition) -> None:
    """Raise ReplicaBehindError if a follower has the empty batches of a gap that its metadata does not list yet."""
    remote = partition.remote
    is_outdated = remote.chains and remote.leader_epoch < partition.unclean_epoch
    if is_outdated and partition.log.state.epochs.epoch_at(remote.end_offset - 1) >= partition.unclean_epoch:
        raise ReplicaBehindError(
            f"this replica of {partition.name} does not know its remote records yet: ask the leader"
        )


def diverged_offset(partition: Partition, unclean_epoch: int) -> int | None:
    """Return the first offset at which a log from before an unclean election differs from the uploaded records."""
    log, remote = partition.log, partition.remote
    if (
        remote.is_downloading
        or log.state.epochs.epoch_at(log.log_end_offset - 1) >= unclean_epoch
        or not log.damage.is_complete
    ):
        return None
    # Compacted records were committed, and a stored log may lack the first batch of an epoch among them.
    offsets = range(
        max(log.local_start_offset, log.compacted_offset, log.state.purged_offset),
        min(log.log_end_offset, remote.end_offset),
    )
    return first_difference(log.state.epochs.entries(), remote.epochs, offsets) if remote.chains else None


def first_difference(local: Sequence[tuple[int, int]], remote: Sequence[tuple[int, int]], offsets: range) -> int | None:
    """Return the first of these offsets at which two logs are known to have different leader epochs. Pure."""
    histories = LeaderEpochs(local), LeaderEpochs(remote)
    for offset in sorted({offsets.start, *(start for _, start in (*local, *remote))}):
        epochs = {history.epoch_at(offset) for history in histories}
        if offset in offsets and len(epochs - {UNDEFINED_EPOCH}) == 2:
            return offset
    return None
