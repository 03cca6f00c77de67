"""The responses of `GET /topics`, `/topics/{topic}` and `/topics/{topic}/history`.

A value is None if the node that knows it has not answered. Rates are averages over the last few seconds.
"""

from msgspec import Struct

from ottla.cluster.console.views.node_condition import NodeCondition

NO_RATE = 0.0
"""msgspec leaves a float out only if it is this very object."""


class TopicSummary(Struct, frozen=True, omit_defaults=True):
    """The figures of one topic. A field with its default value is left out.

    internal: the cluster or a group owns the topic (`__consumer_offsets`, retry logs, dead letters). size_bytes: of the
    leaders' logs. records: offsets between log start and high watermark. under_replicated, offline, reassigning:
    numbers of partitions. groups: how many read it or have committed offsets. lag: the largest lag of those groups, in
    records. is_outdated: no controller is known, so the numbers of partitions with faults may be too low.
    """

    name: str
    partitions: int
    replication_factor: int
    internal: bool = False
    size_bytes: int | None = 0
    records: int | None = 0
    records_in_per_s: float | None = NO_RATE
    records_out_per_s: float | None = NO_RATE
    bytes_in_per_s: float | None = NO_RATE
    bytes_out_per_s: float | None = NO_RATE
    under_replicated: int = 0
    offline: int = 0
    reassigning: int = 0
    groups: int | None = 0
    lag: int | None = 0
    is_outdated: bool = False


class TopicRetention(Struct, frozen=True):
    """The limits that are in force: None if one is not set, or does not apply under the topic's cleanup.policy."""

    age_ms: int | None
    partition_bytes: int | None
    finished_ms: int | None
    compacts: bool


class TopicList(Struct, frozen=True):
    """The topics that the caller may describe, by name. missing_nodes: their part of the figures is missing.

    default_retention: that of a new topic without settings.
    """

    topics: list[TopicSummary]
    missing_nodes: list[int]
    default_retention: TopicRetention


class ReplicaProgress(Struct, frozen=True):
    """One replica of a partition. lag: the records that the leader's log has and this one lacks."""

    node_id: int
    in_sync: bool
    size_bytes: int | None
    log_end_offset: int | None
    lag: int | None


class PartitionDetail(Struct, frozen=True):
    """One partition. leader: -1 for none. replicas: the preferred leader is first. adding, removing: the replicas that
    a reassignment adds and removes; `replicas` includes both.
    """

    partition: int
    leader: int
    leader_epoch: int
    replicas: list[ReplicaProgress]
    isr: list[int]
    adding: list[int]
    removing: list[int]
    log_start_offset: int | None
    high_watermark: int | None
    size_bytes: int | None


class TopicReader(Struct, frozen=True):
    """A group that reads a topic or has committed offsets in it, with its lag in this topic."""

    group: str
    members: int
    lag: int | None
    lag_s: float | None


class TopicDetail(Struct, frozen=True):
    """One topic. min_insync_replicas: the setting. min_insync_replicas_in_force: it is capped at the number of
    replicas. brokers: the ids of all registered nodes. conditions: of those nodes.
    """

    summary: TopicSummary
    min_insync_replicas: int
    min_insync_replicas_in_force: int
    is_compacted: bool
    retention: TopicRetention
    partitions: list[PartitionDetail]
    groups: list[TopicReader]
    brokers: list[int]
    conditions: dict[int, NodeCondition]
    missing_nodes: list[int]


class TopicHistory(Struct, frozen=True):
    """The last hour of a topic as columns of equal length, oldest first. None marks a time without samples."""

    times_ms: list[int]
    records_in_per_s: list[float | None]
    records_out_per_s: list[float | None]
    bytes_in_per_s: list[float | None]
    bytes_out_per_s: list[float | None]
    size_bytes: list[float | None]
    missing_nodes: list[int]
