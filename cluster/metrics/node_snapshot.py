"""The facts about one node at the time of the request: its counters, its partitions and its load."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from ottla.cluster.counters import AuditCounters, IsrChanges, TlsCounters, TopicCounters
from ottla.cluster.metrics.cluster_counts import ClusterCounts
from ottla.cluster.metrics.process import ProcessFacts
from ottla.common.histogram import Durations
from ottla.kraft.metadata.degradation import Degradation
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.raft.status import RaftStatus


class ReplicaFacts(NamedTuple):
    """One replica of this node. in_sync, replicas, min_in_sync: 0 unless the node leads the partition."""

    topic: str
    partition: int
    leads: bool
    offline: bool
    size_bytes: int
    log_start: int
    log_end: int
    replicas: int
    in_sync: int
    min_in_sync: int
    last_stable_offset_lag: int = 0


class TransactionCounts(NamedTuple):
    """The transactions of a node's coordinators. late_partitions: those that it leads with a hanging transaction."""

    open: int = 0
    oldest_s: float = 0.0
    late_partitions: int = 0
    commits: int = 0
    aborts: int = 0
    timeouts: int = 0
    refusals: int = 0


class BackupFacts(NamedTuple):
    """See `RestorePointAge` and `BackupStatus`. interval_ms: 0 without an object store."""

    age_ms: int = 0
    interval_ms: int = 0
    remote_bytes: int = 0
    source_bytes: int = 0
    failed_requests: int = 0
    losses: int = 0
    unexpected_errors: int = 0


class ReplicaCounts(NamedTuple):
    """Counts of the partitions that a node leads.

    led: all of them. behind: with a replica that is not in sync. under_min, at_min: with fewer in-sync replicas than
    min.insync.replicas, or exactly as many. offline: replicas with a failed log, led or not.
    """

    led: int = 0
    behind: int = 0
    under_min: int = 0
    at_min: int = 0
    offline: int = 0


class QuorumFacts(NamedTuple):
    """The metadata quorum as this node sees it.

    commits: durations of its own recent proposals. records_s: entries per second added to its log since the last
    survey.
    """

    status: RaftStatus
    sent_bytes: int
    received_bytes: int
    commits: Durations
    records_s: float


class RepairFacts(NamedTuple):
    """The damage and the scrubs of a node."""

    damaged_replicas: int = 0
    repaired_segments: int = 0
    scrubbed_bytes: int = 0
    scrub_completed_ms: int = 0
    """Wall clock; 0 before the first complete scrub."""


class NodeSnapshot(NamedTuple):
    """All facts about a node.

    is_controller: whether this node is the active controller. controller_id: the active controller it knows, -1 for
    none. recent: durations of the last minute or two. idle: the idle share of the event loop. stray_logs: their
    number and their bytes. tls: the listeners with certificates, with their names. expired_records, hot_keys: see
    `ConsumerCounters`.
    """

    node_id: int
    image: MetadataImage
    ready: bool
    replicas: Sequence[ReplicaFacts]
    counts: ReplicaCounts
    is_controller: bool
    controller_id: int
    cluster: ClusterCounts
    quorum: QuorumFacts
    topics: Mapping[str, TopicCounters]
    total: TopicCounters
    isr_changes: IsrChanges
    requests: Mapping[str, Durations]
    recent: Mapping[str, Durations]
    loop_delays: Durations
    idle: float
    connections: Mapping[str, int]
    process: ProcessFacts
    disk_free_bytes: int
    disk_total_bytes: int
    clock_off_s: float
    stray_logs: tuple[int, int] = (0, 0)
    tls: Sequence[tuple[str, TlsCounters]] = ()
    audit: AuditCounters | None = None
    expired_records: int = 0
    hot_keys: int = 0
    transactions: TransactionCounts = TransactionCounts()
    backup: BackupFacts = BackupFacts()
    degradations: Sequence[Degradation] = ()
    """Of all brokers."""
    repair: RepairFacts = RepairFacts()
