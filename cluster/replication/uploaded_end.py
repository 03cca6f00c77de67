"""Makes a new leader continue after the uploaded records, which it may lack after a restore or an unclean election.

It needs only the metadata, so a failover never waits for the object store.
"""

from ottla.cluster.replication.partition import Partition
from ottla.kraft.metadata.image import PartitionRegistration
from ottla.records.batch import MAGIC, BatchHeader, empty_batch
from ottla.storage.append_times import AppendTimes


def skip_uploaded_offsets(partition: Partition, registration: PartitionRegistration, now_ms: int) -> None:
    """Call this before the leader epoch begins. now_ms: wall clock. Raises LogOfflineError."""
    log, remote = partition.log, partition.remote
    end = remote.start_offset if remote.is_downloading else remote.end_offset
    if partition.stays_local and end > remote.start_offset:
        # Coordinators and compaction need the local records. The next upload replaces the backup with them.
        if log.log_end_offset < end:
            header = BatchHeader(end - 1, 0, registration.leader_epoch, MAGIC, 0, 0, 0, -1, -1, -1, -1, -1, 0)
            log.append_as_follower(empty_batch(header), AppendTimes(now_ms, now_ms))
        end = remote.start_offset
    elif log.log_end_offset < end or _has_diverged(partition, registration.unclean_epoch):
        log.truncate_fully_and_start_at(end)
        partition.role.high_watermark = end
    # Only committed records are uploaded or deleted.
    partition.role.high_watermark = max(partition.high_watermark, end)


def _has_diverged(partition: Partition, unclean_epoch: int) -> bool:
    log, remote = partition.log, partition.remote
    return (
        bool(remote.chains)
        and remote.last_epoch >= 0
        and 0 <= log.epoch_at(log.log_end_offset - 1) < unclean_epoch
        and log.epoch_at(remote.end_offset - 1) not in (-1, remote.last_epoch)
    )
