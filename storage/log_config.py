"""The settings of a partition log, with Kafka's names for topics (`_` for `.`) and Kafka's defaults."""

from typing import Literal

import msgspec

CompressionType = Literal["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]
CleanupPolicy = Literal["delete", "compact", "compact,delete", ""]
HOUR_MS = 3_600_000
MAX_MESSAGE_BYTES = 16 << 20
"""The maximum of `max.message.bytes`. All listeners and the streams between nodes transfer a batch in one piece, and
while a node copies it, other requests wait.
"""
ABOVE_MAXIMUM_REMEDY = (
    f"no topic accepts more than {MAX_MESSAGE_BYTES} bytes, even if a larger limit was requested; send fewer records "
    "at a time, compress them, or keep large values in an object store (docs/python/clients.md#large-values)"
)
MAX_BATCH_BYTES = MAX_MESSAGE_BYTES + (64 << 10)
"""The largest record batch in any log. Records that a group retries or gives up are copied to another topic with some
additional headers: the copy of the largest record must fit there.
"""
INT64_MAX = 2**63 - 1


class LogConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a log. Times are in milliseconds, sizes in bytes; -1 means "no limit" where it does in Kafka."""

    segment_bytes: int = 1024 * 1024 * 1024
    """A new segment begins before the file would exceed this size."""
    segment_ms: int = 7 * 24 * HOUR_MS
    """A new segment begins when the active one is this old, so that old records can be deleted."""
    index_interval_bytes: int = 4096
    """There is about one index entry for this many bytes of records."""
    segment_index_bytes: int = 10 * 1024 * 1024
    """A new segment begins when the offset index of the active one has reached this size."""
    max_message_bytes: int = 1024 * 1024 + 12
    """The largest record batch, compressed, that a leader accepts (`max.message.bytes`)."""
    retention_ms: int = 7 * 24 * HOUR_MS
    """Segments whose last append was longer ago are deleted; -1: never."""
    retention_bytes: int = -1
    """The oldest segments are deleted while the log exceeds this size; -1: no limit."""
    retention_finished_ms: int = -1
    """Records are deleted this long after all groups have finished them; -1: never."""
    is_backed_up: bool = False
    """Whether the leader uploads the records to an object store."""
    local_retention_ms: int = -1
    """With tiered storage, uploaded segments are deleted after this time; otherwise -1."""
    local_retention_bytes: int = -1
    """With tiered storage, uploaded segments are deleted while the log exceeds this size; otherwise -1."""
    compression_type: CompressionType = "producer"
    """The codec in which batches are stored; `producer`: unchanged."""
    cleanup_policy: CleanupPolicy = "delete"
    """Whether old records are deleted by time and size, or when a newer record has the same key."""
    delete_retention_ms: int = 24 * HOUR_MS
    """How long a compacted log keeps tombstones, so that readers can see them."""
    min_cleanable_dirty_ratio: float = 0.5
    """A log is compacted when at least this share of it was never compacted."""
    min_compaction_lag_ms: int = 0
    """Records younger than this are not removed by compaction."""
    max_compaction_lag_ms: int = INT64_MAX
    """A log is compacted when a record that was never compacted has reached this age, whatever its dirty ratio."""
    message_timestamp_type: Literal["CreateTime", "LogAppendTime"] = "CreateTime"
    """The clock of record timestamps: the producer's or the leader's."""
    message_timestamp_after_max_ms: int = HOUR_MS
    """How far in the future a producer's timestamp may be; -1: any (KIP-937)."""
    message_timestamp_before_max_ms: int = INT64_MAX
    """How far in the past a producer's timestamp may be (KIP-937)."""
    records_check_enable: bool = False
    """Whether every record is decoded before it is accepted; the header is always checked."""
    producer_id_expiration_ms: int = 24 * HOUR_MS
    """The state of an idempotent producer is deleted when it has appended nothing for this long."""
    resumes_at_checkpoint: bool = True
    """Whether checkpoints let a start skip most of the active segment. Reads and the scrub then find its damage."""
    metadata_level: int = 0
    """The cluster's metadata level, which chooses the formats of the log's files; 0 while it is unknown."""
    flush: Literal["sync", "os"] = "sync"
    """sync: an acknowledged record was fsynced. os: it was passed to the operating system, as in Kafka."""

    @property
    def compacts(self) -> bool:
        """Whether the log is compacted."""
        return "compact" in self.cleanup_policy

    @property
    def deletes(self) -> bool:
        """Whether old segments are deleted by time and size."""
        return "delete" in self.cleanup_policy

    @property
    def keeps_everything(self) -> bool:
        """Whether every record stays only because no retention is set."""
        return (
            self.cleanup_policy == "delete"
            and max(self.retention_ms, self.retention_bytes, self.retention_finished_ms) < 0
        )

    @property
    def expires_finished(self) -> bool:
        """Whether finished records are deleted."""
        return self.cleanup_policy == "delete" and self.retention_finished_ms >= 0

    def __post_init__(self) -> None:
        """Validate the settings. Raises ValueError naming the setting."""
        for name, minimum in _MINIMUMS.items():
            value = getattr(self, name)
            if value < minimum:
                raise ValueError(f"{name} is {value}; the minimum is {minimum}")
        if not 0 <= self.min_cleanable_dirty_ratio <= 1:
            raise ValueError(
                f"min_cleanable_dirty_ratio is {self.min_cleanable_dirty_ratio}; it must be between 0 and 1"
            )


_MINIMUMS = {
    "segment_bytes": 64,
    "segment_ms": 1,
    "index_interval_bytes": 0,
    "segment_index_bytes": 8,
    "max_message_bytes": 62,
    "retention_ms": -1,
    "retention_bytes": -1,
    "delete_retention_ms": 0,
    "min_compaction_lag_ms": 0,
    "max_compaction_lag_ms": 1,
    "message_timestamp_after_max_ms": -1,
    "message_timestamp_before_max_ms": 0,
    "producer_id_expiration_ms": 1,
}
