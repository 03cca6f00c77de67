"""Decides which records of a partition with an object store have expired. Pure.

As in a log without a store, records expire in the order of their offsets: one that is not old keeps all later ones.
"""

from typing import NamedTuple

from ottla.kraft.metadata.remote_log import ManifestEntry, RemoteLog
from ottla.storage.log_config import LogConfig


class RetentionRules(NamedTuple):
    """Applies the retention to the state of one partition at one moment."""

    remote: RemoteLog
    config: LogConfig
    now_ms: int
    """The wall clock, or 0 if it cannot be trusted."""
    local_start_offset: int
    expired_by_time: int
    """Where retention.ms would let the local log start if it had no remote part."""
    expired_by_size: int
    """The same for retention.bytes."""
    later_bytes: int
    """The size of the local segments that begin after the uploaded end."""

    def start_offset(self) -> int:
        """Return an offset before which everything has expired, as far as that is known without the manifests."""
        start = self.remote.start_offset
        earlier = (chain for chain in self.remote.chains if max(chain.start_offset, start) < self.local_start_offset)
        by_time = self.expired_by_time if all(self._is_old(chain.root) for chain in earlier) else 0
        # Segments below the local start count as expired, but their records may still be remote.
        expired = max(by_time, self.expired_by_size)
        return max(start, expired if expired > self.local_start_offset else 0)

    def is_expired(self, entry: ManifestEntry) -> bool:
        """Return whether all records of an entry of the first chain may go, once those before it have."""
        chain, *later = self.remote.chains
        end_offset = min(entry.end_offset, chain.end_offset)
        if end_offset <= self.remote.start_offset:
            return True
        if not self.config.deletes or end_offset > max(self.local_start_offset, self.expired_by_time):
            return False
        # Each record counts at most once, and failed uploads and estimates not at all (KAFKA-17062).
        later_bytes = self.later_bytes + sum(other.size_bytes for other in later if other.is_whole)
        if chain.end_offset == chain.root.end_offset:
            later_bytes += chain.root.end_byte - entry.end_byte
        return self._is_old(entry) or 0 <= self.config.retention_bytes <= later_bytes

    def _is_old(self, entry: ManifestEntry) -> bool:
        remote = self.remote
        corrected_ms = min(entry.append_ms + remote.clock_lag_ms, remote.clock_set_ms)
        return 0 <= self.config.retention_ms < self.now_ms - max(entry.append_ms, corrected_ms, remote.restored_ms)
