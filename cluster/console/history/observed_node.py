"""The parts of a node whose state the console shows."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple, Protocol

from ottla.cluster.clocks.cluster_clock import ClusterClock
from ottla.cluster.counters import NodeCounters
from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.failover.metadata_follower import MetadataFollower
from ottla.cluster.failover.readiness import Readiness
from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.limits.quota_buckets import ClientQuotas
from ottla.cluster.messaging.delays.delay_leader import DelayLeader
from ottla.cluster.metrics.reports import Reporter
from ottla.cluster.object_storage.service import ObjectStorageService
from ottla.cluster.repair.repairs import Repairs
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.cluster.security.caller import Caller
from ottla.cluster.settings.node_config import NodeConfig
from ottla.common.prometheus import MetricFamilies
from ottla.kraft.driver import RaftDriver
from ottla.kraft.metadata_cache import Metadata
from ottla.storage.disk import Disk


class ConnectedClients(Protocol):
    """Knows the clients of one or more listeners."""

    @property
    def connections(self) -> int:
        """The number of connections."""
        ...

    def list_clients(self) -> Iterable[tuple[Caller, str]]:
        """Return the caller and the software of each connection. Connections may change during the iteration."""
        ...


class ObservedNode(NamedTuple):
    """The parts of a node that the sampler and the views read. They change none of them."""

    config: NodeConfig
    metadata: Metadata
    clock: ClusterClock
    counters: NodeCounters
    disk: Disk
    driver: RaftDriver
    lease: BrokerLease
    readiness: Readiness
    replicas: ReplicaManager
    repairs: Repairs
    follower: MetadataFollower
    coordinators: Coordinators
    delay_leader: DelayLeader
    reporter: Reporter
    quotas: ClientQuotas
    object_storage: ObjectStorageService
    listeners: Sequence[ConnectedClients]
    metrics: MetricFamilies
