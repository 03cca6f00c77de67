"""Makes a new leader continue after the uploaded records, which it may lack after a restore or an unclean election.

It needs only the metadata, so a failover never waits for the object store.
"""

from ottla.cluster.replication.partition import Partition
from ottla.kraft.metadata.image import PartitionRegistration
from ottla.kraft.metadata.topic_names import RESERVED_TOPICS
from ottla.records.batch import batch_without_records
from ottla.storage.append_times import AppendTimes


def skip_uploaded_offsets(partition: Partition, registration: PartitionRegistration, now_ms: int) -> None:
    """Call this before the leader epoch begins. now_ms: wall clock. Raises LogOfflineError."""
    log, remote = partition.log, partition.remote
    end = remote.start_offset if remote.is_downloading else remote.end_offset
    if partition.topic in RESERVED_TOPICS and end > remote.start_offset:
        # Coordinators read only the local log. After an unclean election, it replaces the backup.
        if log.log_end_offset < end:
            log.append_as_follower(
                batch_without_records(end - 1, registration.leader_epoch), AppendTimes(now_ms, now_ms)
            )
    elif log.log_end_offset < end or _has_diverged(partition, registration.unclean_epoch):
        partition.discard_log(end)
    # Only committed records are uploaded or deleted, but a log that stays local may differ from the uploaded one.
    partition.count_as_committed(remote.start_offset if partition.stays_local else end)


def _has_diverged(partition: Partition, unclean_epoch: int) -> bool:
    log, remote = partition.log, partition.remote
    return (
        bool(remote.chains)
        and remote.last_epoch >= 0
        # A replica that has copied a compacted log does not know exactly where its epochs begin.
        and not log.config.compacts
        and 0 <= log.epoch_at(log.log_end_offset - 1) < unclean_epoch
        and log.epoch_at(remote.end_offset - 1) not in (-1, remote.last_epoch)
    )
