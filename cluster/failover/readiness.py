"""Decides whether a node serves clients, and if not, why: one answer for /readyz, gRPC's health service and the log."""

from typing import NamedTuple

from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.failover.controller_locator import ControllerLocator
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.common.wording import counted
from ottla.kraft.driver import RaftDriver
from ottla.kraft.metadata.records import NO_LEADER
from ottla.kraft.metadata_cache import Metadata


class ReadinessCheck(NamedTuple):
    """One condition for readiness."""

    name: str
    reason: str
    """Why it is not met; empty when it is."""


class Readiness:
    """Checks the current state of a broker and its listeners.

    A node that cannot reach a controller loses its lease after a session (`broker.session.timeout.ms`), and with it
    the right to serve. From then on it is not ready.
    """

    def __init__(
        self,
        lease: BrokerLease,
        driver: RaftDriver,
        replicas: ReplicaManager,
        controller: ControllerLocator,
        metadata: Metadata,
    ) -> None:
        self._metadata = metadata
        self._has_started = False
        self._lease = lease
        self._driver = driver
        self._replicas = replicas
        self._controller = controller
        self._listeners_open = False
        self._stopping = False

    def opened(self) -> None:
        """Record that the client listeners are open."""
        self._listeners_open = True

    def stopping(self) -> None:
        """Record that the node is stopping, so that load balancers choose other nodes."""
        self._stopping = True

    @property
    def reason(self) -> str:
        """Return why the node does not serve clients; "" when it does."""
        return next((check.reason for check in self.checks() if check.reason), "")

    @property
    def is_disk_full(self) -> bool:
        """Whether the node's replicas accept no records. The node stays ready, because it serves reads."""
        return self._lease.is_disk_full

    def startup_reason(self) -> str:
        """Return why the node's start is not complete, so that no other node should stop yet. Once that is "", it stays
        so: a later lag must not make a supervisor restart the node.
        """
        reason = "" if self._has_started else self.reason or self._lag_reason()
        self._has_started = not reason
        return reason

    def _lag_reason(self) -> str:
        node_id = self._driver.node_id
        lagging = [
            (topic.name, number)
            for topic, number, partition in self._metadata.image.partitions()
            if node_id not in partition.isr
            and node_id in partition.replicas
            and node_id not in partition.adding
            and partition.leader != NO_LEADER
        ]
        if not lagging:
            return ""
        return f"replicas that are not in sync yet: {len(lagging)}, including {lagging[0][0]}-{lagging[0][1]}"

    def checks(self) -> list[ReadinessCheck]:
        """Return all checks; one that explains others comes first."""
        return [
            ReadinessCheck("stopping", "the node was asked to stop" if self._stopping else ""),
            ReadinessCheck("lease", self._lease_reason()),
            ReadinessCheck("unfenced", self._fenced_reason()),
            ReadinessCheck("listeners", "" if self._listeners_open else "the listeners for clients are not open yet"),
        ]

    def _lease_reason(self) -> str:
        if self._lease.holds:
            return ""
        if self._lease.registered.is_set():
            prefix = "the node's lease has expired, so other nodes may lead its partitions; "
        else:
            prefix = "not in the cluster yet: "
        leader_id = self._driver.node.leader_id
        if leader_id is None:
            return prefix + self._controller.why_missing
        return f"{prefix}node {leader_id} leads the metadata quorum and has not answered"

    def _fenced_reason(self) -> str:
        if self._lease.unfenced.is_set():
            return ""
        lost = [partition.name for partition in self._replicas.partitions.values() if partition.offline]
        if lost:
            return (
                f"fenced, other nodes lead: {counted(len(lost), 'log is', 'logs are')} lost here, including {lost[0]}"
            )
        if self._lease.is_disk_stalled:
            return "fenced, other nodes lead: the disk does not complete a sync"
        return "fenced: the controller lets this node serve once it has caught up with the metadata"
