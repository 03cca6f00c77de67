"""Names the metrics of backups and tiered storage."""

from collections.abc import Iterator

from ottla.cluster.metrics.node_snapshot import BackupFacts
from ottla.common.prometheus import Family, counter, gauge


def backup_families(facts: BackupFacts) -> Iterator[Family]:
    """Yield no metrics for a cluster that uses no object store. All nodes report the same gauges."""
    if facts.interval_ms:
        meaning = "The age of the newest complete restore point; without one, how long this node has waited for it."
        yield gauge("ottla_backup_age_seconds", meaning, facts.age_ms / 1000)
        yield gauge("ottla_backup_interval_seconds", "The setting backup.interval.ms.", facts.interval_ms / 1000)
        yield gauge("ottla_remote_bytes", "The topics' records in the cluster's object store.", facts.remote_bytes)
    if facts.interval_ms or facts.source_bytes or facts.losses:
        meaning = "Records left to copy from the source of a restore, or from the previous store."
        yield gauge("ottla_restore_remaining_bytes", meaning, facts.source_bytes)
        meaning = "This node's uploads, downloads and checks that have failed."
        yield counter("ottla_object_store_failed_requests_total", meaning, facts.failed_requests)
        meaning = "The ranges of offsets that are lost in the object store, and partitions that must search it."
        yield gauge("ottla_remote_losses", meaning, facts.losses)
        meaning = "This node's object storage jobs that have failed with an unexpected error."
        yield counter("ottla_object_store_job_errors_total", meaning, facts.unexpected_errors)
