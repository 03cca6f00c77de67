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
    """One replica of this node. `replicas`, `in_sync` and `min_in_sync` are 0 unless the node leads the partition."""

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
    grows_without_limit: bool = False


class TransactionCounts(NamedTuple):
    """The transactions of a node's coordinators."""

    open: int = 0
    oldest_s: float = 0.0
    late_partitions: int = 0
    """Partitions that the node leads and that have a hanging transaction."""
    commits: int = 0
    aborts: int = 0
    timeouts: int = 0
    refusals: int = 0


class BackupFacts(NamedTuple):
    """The figures of `RestorePointAge` and `BackupStatus` that become metrics."""

    age_ms: int = 0
    interval_ms: int = 0
    """0 without an object store."""
    remote_bytes: int = 0
    source_bytes: int = 0
    failed_requests: int = 0
    losses: int = 0
    unexpected_errors: int = 0


class ReplicaCounts(NamedTuple):
    """Counts of the partitions that a node leads."""

    led: int = 0
    behind: int = 0
    """Those with a replica that is not in sync."""
    under_min: int = 0
    """Those with fewer in-sync replicas than min.insync.replicas."""
    at_min: int = 0
    """Those with exactly as many."""
    offline: int = 0
    """Replicas with a failed log, whether the node leads them or not."""


class QuorumFacts(NamedTuple):
    """The metadata quorum as this node sees it."""

    status: RaftStatus
    sent_bytes: int
    received_bytes: int
    commits: Durations
    """The durations of the node's own recent proposals."""
    records_s: float
    """Entries per second that were added to its log since the last survey."""


class RepairFacts(NamedTuple):
    """The damage and the scrubs of a node."""

    damaged_replicas: int = 0
    repaired_segments: int = 0
    scrubbed_bytes: int = 0
    scrub_completed_ms: int = 0
    """Wall clock; 0 before the first complete scrub."""


class NodeSnapshot(NamedTuple):
    """All facts about a node."""

    node_id: int
    image: MetadataImage
    ready: bool
    replicas: Sequence[ReplicaFacts]
    counts: ReplicaCounts
    is_controller: bool
    """Whether this node is the active controller."""
    controller_id: int
    """The active controller that it knows, or -1."""
    cluster: ClusterCounts
    quorum: QuorumFacts
    topics: Mapping[str, TopicCounters]
    total: TopicCounters
    isr_changes: IsrChanges
    requests: Mapping[str, Durations]
    recent: Mapping[str, Durations]
    """The durations of requests in the last minute or two."""
    writes: Durations
    """The durations of the writes that have succeeded."""
    loop_delays: Durations
    idle: float
    """The idle share of the event loop."""
    connections: Mapping[str, int]
    process: ProcessFacts
    disk_free_bytes: int
    disk_total_bytes: int
    clock_off_s: float
    stray_logs: tuple[int, int] = (0, 0)
    """Their number and their bytes."""
    tls: Sequence[tuple[str, TlsCounters]] = ()
    """The listeners that have certificates, with their names."""
    audit: AuditCounters | None = None
    expired_records: int = 0
    """This and `hot_keys` come from `ConsumerCounters`."""
    hot_keys: int = 0
    refused_calls: Sequence[tuple[tuple[str, str], int]] = ()
    """This comes from `GrpcQueueCounters`."""
    open_readers: int = 0
    share_sessions: int = 0
    over_delivery_limit: int = 0
    """This comes from `ShareCounters`."""
    given_up_ages_ms: Sequence[tuple[str, int]] = ()
    """By share group."""
    scheduled: Sequence[tuple[str, int, int]] = ()
    """By topic: the records that this node's coordinators keep, and how many of them are held back."""
    transactions: TransactionCounts = TransactionCounts()
    backup: BackupFacts = BackupFacts()
    degradations: Sequence[Degradation] = ()
    """The degradations of all brokers, not only of this one."""
    repair: RepairFacts = RepairFacts()
