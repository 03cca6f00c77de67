"""The requests and replies with which the node that serves a page asks the others."""

from typing import Annotated

from msgspec import Meta, Struct

from ottla.cluster.console.history.series import SeriesKey
from ottla.cluster.metrics.positions import HostedGroups
from ottla.cluster.metrics.reports import GroupState, SharePositions
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import RpcMethod

POINTS_MAX = 200
KEYS_MAX = 1000


class ReplicaState(Struct, frozen=True, array_like=True, gc=False):
    """A node's report of one of its replicas."""

    size_bytes: int
    log_start: int
    log_end: int
    high_watermark: int
    high_watermark_before: int = -1
    """The high watermark at `GetNodeState.before_s`, or -1 if it is unknown."""
    behind: dict[int, int] = {}
    """On the leader: how many records each follower lacks, if it has reported its position."""


class TrafficRates(Struct, frozen=True, array_like=True, gc=False):
    """Client traffic per second."""

    records_in: float = 0.0
    records_out: float = 0.0
    bytes_in: float = 0.0
    bytes_out: float = 0.0


class TopicState(Struct, frozen=True, array_like=True, gc=False):
    """A node's report of one topic."""

    replicas: dict[int, ReplicaState]
    """The node's replicas, by partition."""
    rates: TrafficRates = TrafficRates()
    dead_letters: int | None = None
    """How many dead letters wait, if the node has counted them."""
    grows_without_limit: bool = False
    """Whether it fills the node's disk for lack of a retention."""
    may_have_more_dead_letters: bool = False


class FollowerLag(Struct):
    """How far a follower is behind in all partitions of one leader. lag_ms: since it was last caught up, at most."""

    leader: int
    follower: int
    partitions: int = 0
    out_of_sync: int = 0
    lag: int = 0
    lag_ms: int = 0


class NodeVitals(Struct, frozen=True, kw_only=True):
    """The condition of one node.

    not_serving: the reason, or "". cpu: the share of one core. certificate_expiry_ms: of the first of its certificates
    and CAs to expire. certificates_invalid: the files have changed and cannot be loaded. lost_logs: after disk errors.
    """

    version: str = ""
    started_ms: int = 0
    not_serving: str = ""
    lease_left_ms: int = 0
    disk_free_bytes: int = 0
    disk_total_bytes: int = 0
    logs_bytes: int = 0
    cpu: float = 0.0
    memory_bytes: int = 0
    open_files: int = 0
    open_files_max: int = 0
    connections: int = 0
    certificate_expiry_ms: int | None = None
    certificates_invalid: bool = False
    lost_logs: int = 0
    stray_logs: int = 0
    damaged_replicas: int = 0


class NodeState(Struct, frozen=True):
    """One node's part of the cluster's state."""

    status: NodeVitals
    step_s: int = 5
    """The time between two samples in its history of topics and groups."""
    before_s: int = 0
    topics: dict[str, TopicState] = {}
    groups: list[GroupState] = []
    groups_left_out: int = 0
    """How many groups did not fit into the report."""
    followers: list[FollowerLag] = []
    group_partitions: int = 0
    """The number of partitions of `__consumer_offsets` whose groups it has loaded."""
    share_positions: SharePositions = {}
    hosted: HostedGroups = {}
    held_records: dict[str, int] = {}
    """By topic: the scheduled records that this node's coordinators hold back."""


class ClientConnections(Struct):
    """The connections of clients that look alike. software: name and version. hosts: the first few."""

    client_id: str
    software: str
    principal: str
    listener: str
    connections: int = 0
    hosts: list[str] = []


class ThrottledClient(Struct, frozen=True):
    """Clients that have exceeded a quota on a node. user, client_id: "" for all. delay_ms: the present delay."""

    node_id: int
    quota: str
    user: str
    client_id: str
    rate: float
    delay_ms: int
    last_throttled_ms: int


class TrafficAmounts(Struct, frozen=True):
    """bytes_in: from the client. errors: failed requests, or failed items of one."""

    requests: float = 0
    bytes_in: float = 0
    bytes_out: float = 0
    errors: float = 0


class ClientError(Struct, frozen=True):
    """topic: "" if the request has named none or several, or if the caller may not describe it."""

    time_ms: int
    code: str
    topic: str


class ClientLoad(Struct, frozen=True):
    """What one client has caused. name: its client id or user agent. total: since the nodes started. per_s: in the
    last five to ten seconds.
    """

    principal: str = ""
    host: str = ""
    name: str = ""
    listener: str = ""
    total: TrafficAmounts = TrafficAmounts()
    per_s: TrafficAmounts = TrafficAmounts()
    last_error: ClientError | None = None


class NodeClients(Struct, frozen=True):
    """The clients of one node."""

    clients: list[ClientConnections]
    unlisted: int
    """How many connections did not fit into `clients`."""
    throttled: list[ThrottledClient]
    errors: dict[str, int]
    """The errors of the last hour, by code."""
    traffic: list[ClientLoad] = []
    other_traffic: ClientLoad | None = None
    """The sum of the clients that are not in `traffic`; None from a release that does not count by client."""


class NodeSupportFiles(Struct, frozen=True):
    """One node's part of a support bundle. settings: without secrets. metrics: in Prometheus' text format."""

    settings: dict[str, str]
    metrics: str
    log_lines: list[str]


class SampleGrid(Struct, frozen=True):
    """Evenly spaced times, in seconds since the epoch."""

    last_s: int
    step_s: Annotated[int, Meta(ge=1)]
    points: Annotated[int, Meta(ge=1, le=POINTS_MAX)]

    @property
    def times_s(self) -> range:
        """The times, oldest first."""
        return range(self.last_s - (self.points - 1) * self.step_s, self.last_s + 1, self.step_s)


class GetNodeState(Struct, frozen=True, tag="state"):
    """Request a NodeState."""

    before_s: int
    """The time that trends compare with."""


class GetSamples(Struct, frozen=True, tag="samples"):
    """Request the samples of some series at the times of a grid."""

    keys: Annotated[list[SeriesKey], Meta(max_length=KEYS_MAX)]
    grid: SampleGrid


class GetNodeClients(Struct, frozen=True, tag="clients"):
    """Request NodeClients."""


class GetSupportFiles(Struct, frozen=True, tag="support"):
    """Request NodeSupportFiles."""


class StateReply(Struct, frozen=True):
    """A node's reply. Each field answers one kind of request."""

    state: NodeState | None = None
    samples: list[list[list[float]]] = []
    """One sample for each key and time; it is empty where the node has none."""
    clients: NodeClients | None = None
    support: NodeSupportFiles | None = None


StateQuery = GetNodeState | GetSamples | GetNodeClients | GetSupportFiles
ASK_STATE: RpcMethod[StateQuery, StateReply] = RpcMethod("ConsoleState", StateQuery, StateReply, TrafficClass.CLIENTS)
"""Sent to any node."""
