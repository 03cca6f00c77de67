"""DeleteRecords: removes everything below an offset on all replicas (KIP-107)."""

from collections.abc import Callable
from typing import NamedTuple

from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.internal_topics import check_not_internal
from ottla.cluster.services.remote_tier import RemoteTier
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.common.callbacks import Callbacks
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import PolicyViolationError
from ottla.storage.errors import OffsetOutOfRangeError


class RecordDeletion(NamedTuple):
    """The outcome for one partition."""

    error: OttlaError | None
    log_start_offset: int = -1
    """The new log start offset; -1 after an error."""


class DeleteRecordsService:
    """Deletes the oldest records of partitions that this broker leads."""

    def __init__(self, partitions: ServedPartitions, remote: Callable[[], RemoteTier] | None = None) -> None:
        self._remote = remote
        self._find = partitions.find
        self.on_audit_event: Callbacks[AuditEvent] = Callbacks()

    async def delete(self, caller: Caller, topic: str, index: int, before_offset: int) -> RecordDeletion:
        """Delete the records before an offset; -1 means the high watermark. On return the deletion is durable on the
        leader, which then sends the new log start offset to the followers. With an object store, it is in the metadata.
        """
        try:
            check_not_internal(topic)
            partition = self._find(caller, "DeleteRecords", topic, index)
            epoch = partition.leader().leader_epoch
            if not partition.log.config.deletes:
                raise PolicyViolationError(
                    f"records of {topic} cannot be deleted: its cleanup.policy does not include delete; add it first"
                )
            high_watermark = partition.high_watermark
            start_offset = high_watermark if before_offset == -1 else before_offset
            if not 0 <= start_offset <= high_watermark:
                raise OffsetOutOfRangeError(
                    f"records of {partition.name} can be deleted up to the high watermark {high_watermark}, "
                    f"not {start_offset}"
                )
            if start_offset > partition.start_offset:
                detail = f"partition {index}, before offset {start_offset}"
                self.on_audit_event.run(
                    AuditEvent.of_caller(AuditKind.RECORDS_DELETED, caller, resource=f"topic:{topic}", detail=detail)
                )
                if self._remote is not None and partition.uses_object_store:
                    await self._remote().delete_before(partition, start_offset)
                else:
                    partition.advance_local_start(start_offset)
                    await partition.log.checkpoint()
                self._find(caller, "DeleteRecords", topic, index).leader_in(epoch)
        except OttlaError as error:
            return RecordDeletion(error)
        return RecordDeletion(None, partition.start_offset)
