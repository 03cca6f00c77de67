"""The responses of `GET /overview` and `/history`. `ottla top` reads them, too."""

from msgspec import Struct

from ottla.cluster.console.views.group_responses import GroupHistory, GroupSummary
from ottla.cluster.console.views.node_condition import NodeCondition
from ottla.cluster.console.views.problems import ClusterHealth, Problem


class OverviewNode(Struct, frozen=True):
    """One node. leads: partitions. cpu: the share of one core. disk_used: the share of its volume."""

    node_id: int
    condition: NodeCondition
    leads: int | None
    cpu: float | None
    disk_used: float | None


class OverviewTopic(Struct, frozen=True):
    """The traffic of one topic."""

    name: str
    records_in_per_s: float
    records_out_per_s: float


class Overview(Struct, frozen=True):
    """The present state of the cluster. Rates and latencies cover the last five seconds.

    problems: the most serious first. controller: the leader of the metadata quorum, if this node has reached one.
    lag: of all groups, in records. connections: Kafka connections, and gRPC connections with an open stream.
    has_all_groups: all coordinators have answered. has_all_lags: if not, `lag` is a lower bound or None.
    has_backup: the cluster has an object store. restore_point_age_ms: of the newest one there, if any.
    """

    health: ClusterHealth
    problems: list[Problem]
    problems_left_out: int
    cluster_id: str
    controller: int | None
    term: int
    nodes: list[OverviewNode]
    topics: int
    partitions: int
    groups: int
    records_in_per_s: float | None
    records_out_per_s: float | None
    bytes_in_per_s: float | None
    bytes_out_per_s: float | None
    ack_p50_ms: float | None
    ack_p99_ms: float | None
    connections: float | None
    disk_used: float | None
    lag: int | None
    busiest_topics: list[OverviewTopic]
    slowest_groups: list[GroupSummary]
    missing_nodes: list[int]
    has_all_groups: bool = True
    has_all_lags: bool = True
    has_backup: bool = False
    restore_point_age_ms: int | None = None


class OverviewHistory(Struct, frozen=True):
    """The last hour of the cluster as columns of equal length, oldest first. None marks a time without samples.

    A node keeps its samples in memory, so the share of a node that is down or was restarted is missing. disk_used: of
    the fullest volume. groups: the totals of all groups, with their own times.
    """

    times_ms: list[int]
    records_in_per_s: list[float | None]
    records_out_per_s: list[float | None]
    bytes_in_per_s: list[float | None]
    bytes_out_per_s: list[float | None]
    ack_p50_ms: list[float | None]
    ack_p99_ms: list[float | None]
    connections: list[float | None]
    disk_used: list[float | None]
    groups: GroupHistory
    missing_nodes: list[int]
