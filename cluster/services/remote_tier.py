"""What the services need from `cluster/object_storage`."""

from typing import Protocol

from ottla.cluster.replication.partition import LogRead, Partition
from ottla.object_store.store import ObjectStoreError
from ottla.records.transactions import AbortedTransaction
from ottla.storage.log_lookup import TimestampedOffset


class DownloadPendingError(ObjectStoreError):
    """Records are being downloaded. The partition's `on_commit` runs when the read should be repeated."""

    retry_after_ms = 20


class RemoteTier(Protocol):
    """The records of partitions between their start offset and the start of their local log."""

    def read(
        self, partition: Partition, offset: int, max_bytes: int, *, min_one_batch: bool
    ) -> tuple[LogRead, list[AbortedTransaction]]:
        """Read whole batches without waiting. Raises DownloadPendingError, ObjectStoreError."""

    async def offset_for_timestamp(self, partition: Partition, timestamp_ms: int | None) -> TimestampedOffset | None:
        """Return the first record at or after a time; None stands for the largest. Raises ObjectStoreError."""

    async def delete_before(self, partition: Partition, offset: int) -> None:
        """Commit a start offset to the metadata log. Raises NotLeaderOrFollowerError, ControllerUnavailableError."""
