"""What the optional parts of a broker may use of its centre. The centre uses none of them."""

from typing import Protocol

from ottla.cluster.clocks.cluster_clock import ClusterClock
from ottla.cluster.failover.advertised_metadata import AdvertisedMetadata
from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.failover.leader_liveness import LeaderLiveness
from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.groups.settings_source import GroupSettingsSource
from ottla.cluster.limits.quota_buckets import ClientQuotas
from ottla.cluster.node.environment import BrokerEnvironment
from ottla.cluster.peers.incarnation import Incarnation
from ottla.cluster.peers.rpc import PeerRpc
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.coordinator_locator import CoordinatorLocator
from ottla.cluster.services.delete_records import DeleteRecordsService
from ottla.cluster.services.fetch import FetchService
from ottla.cluster.services.groups import GroupService
from ottla.cluster.services.offsets import OffsetService
from ottla.cluster.services.produce import ProduceService
from ottla.cluster.services.producer_ids import ProducerIdManager
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.cluster.settings.node_config import NodeConfig
from ottla.kraft.metadata_cache import MetadataCache


class BrokerParts(Protocol):
    """The parts that a `Broker` has created before it assembles transactions, share groups and messaging."""

    config: NodeConfig
    node_id: int
    environment: BrokerEnvironment
    clock: ClusterClock
    metadata: MetadataCache
    authorizer: Authorizer
    incarnation: Incarnation
    rpc: PeerRpc
    lease: BrokerLease
    advertised_metadata: AdvertisedMetadata
    leader_liveness: LeaderLiveness
    replicas: ReplicaManager
    partitions: ServedPartitions
    group_settings: GroupSettingsSource
    coordinators: Coordinators
    produce: ProduceService
    fetch: FetchService
    offsets: OffsetService
    delete_records: DeleteRecordsService
    quotas: ClientQuotas
    admin: AdminService
    groups: GroupService
    group_location: CoordinatorLocator
    producer_ids: ProducerIdManager
