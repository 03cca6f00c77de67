"""Checks that a replica's log continues what a reader has read before, possibly at another node.

Two logs that have the same leader epoch at an offset have the same records up to there (KIP-101, KIP-320). So a reader
only has to remember the topic id and the epoch of its last record.

Any replica may serve a reader that passes. A failure is final only at a confirmed leader: other nodes may be behind.
"""

from uuid import UUID

import msgspec

from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.remote_part import is_remote
from ottla.errors import ErrorCode, OttlaError
from ottla.storage.leader_epochs import UNDEFINED_EPOCH, LeaderEpochs

START_AGAIN = "call Read again without a cursor or offset, and rebuild what you have derived from the topic"


class Continuation(msgspec.Struct, frozen=True):
    """Identifies the log that a reader has read up to its offset."""

    topic_id: UUID
    last_epoch: int = UNDEFINED_EPOCH
    age_ms: int = 0
    """How long ago the reader was last at the end; 0 if it accepts the loss of tombstones."""


class DiscontinuityError(OttlaError):
    """A reader cannot continue without missing records, or has read records that the log no longer has."""


class RecordsDeletedError(DiscontinuityError):
    """The log begins after the reader's offset, or may have lost tombstones after it."""

    code = ErrorCode.OFFSET_OUT_OF_RANGE


class PositionTruncatedError(DiscontinuityError):
    """The log does not have the reader's last record."""

    code = ErrorCode.POSITION_OUT_OF_RANGE


class TopicRecreatedError(DiscontinuityError):
    """The topic has another id than the one that was read."""

    code = ErrorCode.INCONSISTENT_TOPIC_ID

    def __init__(self, topic: str) -> None:
        super().__init__(
            f"the topic {topic} was deleted and created again, or the cursor is from another topic: call Get on this "
            f"topic, or {START_AGAIN}"
        )


def epoch_before(partition: Partition, offset: int) -> int:
    """Return the leader epoch of the record before `offset`, or -1 if the replica no longer knows it."""
    if offset <= partition.start_offset:
        return UNDEFINED_EPOCH
    if is_remote(partition, offset - 1):
        return LeaderEpochs(partition.remote.epochs).epoch_at(offset - 1)
    return partition.log.state.epochs.epoch_at(offset - 1)


def find_discontinuity(partition: Partition, offset: int, continuation: Continuation) -> DiscontinuityError | None:
    """Return why a reader cannot continue at `offset` in this replica, or None if it can."""
    if partition.identity.topic_id != continuation.topic_id:
        return TopicRecreatedError(partition.topic)
    if offset < partition.start_offset:
        return RecordsDeletedError(
            f"offset {offset} of {partition.name} was deleted before it was read, by retention or on request, and the "
            f"log now begins at {partition.start_offset}: {START_AGAIN}, or set skip_deleted"
        )
    if offset > partition.log.log_end_offset:
        return PositionTruncatedError(
            f"{partition.name} ends at {partition.log.log_end_offset}, so it was truncated below offset {offset}, or "
            f"has never reached it: {START_AGAIN}"
        )
    epochs = epoch_before(partition, offset), continuation.last_epoch
    if UNDEFINED_EPOCH not in epochs and epochs[0] != epochs[1]:
        return PositionTruncatedError(
            f"{partition.name} was truncated below offset {offset}, for example by an unclean election, and has other "
            f"records there now: {START_AGAIN}"
        )
    limit_ms = partition.log.config.delete_retention_ms
    if continuation.age_ms > limit_ms and offset < partition.log.state.purged_offset:
        return RecordsDeletedError(
            f"compaction may have removed tombstones of {partition.name} after offset {offset} before they were read, "
            f"because the reader has not reached the end within the topic's delete.retention.ms={limit_ms}: "
            f"{START_AGAIN}, or set skip_deleted. If that takes longer, too, raise delete.retention.ms"
        )
    return None
