"""Assembles a node's parts. Client listeners are not included, and `Lifecycle` starts and stops the parts.

The centre is the metadata quorum, the controller, the broker lease and the replicas. Groups and the services for client
requests build on it. Transactions, share groups, object storage and messaging are optional: the centre only calls
their callbacks. `_metadata_changed` and `_connect_events` show in which order the parts react.

Time comes from the event loop, and all other external dependencies come through `BrokerEnvironment`, so that the
simulator runs this same class (docs/design/tools.md#the-simulator).
"""

# The lambdas refer to parts that do not exist yet.
# ruff: noqa: PLW0108

import random
from collections.abc import Collection

from ottla.cluster.clocks.cluster_clock import ClusterClock
from ottla.cluster.coordination.runtime import CoordinatorService
from ottla.cluster.failover.advertised_metadata import AdvertisedMetadata
from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.failover.controller_client import ControllerClient
from ottla.cluster.failover.controller_locator import ControllerLocator
from ottla.cluster.failover.disk_stalls import DiskStallDetector
from ottla.cluster.failover.health_monitor import HealthMonitor
from ottla.cluster.failover.isr_channel import IsrChannel
from ottla.cluster.failover.leader_liveness import LeaderLiveness
from ottla.cluster.failover.leaderless_watch import LeaderlessWatch
from ottla.cluster.failover.log_replacement import LogReplacement
from ottla.cluster.failover.metadata_follower import MetadataFollower
from ottla.cluster.failover.readiness import Readiness
from ottla.cluster.failover.recently_fenced import RecentlyFenced
from ottla.cluster.failover.stop_permission import StopPermission
from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.groups.settings_source import GroupSettingsSource
from ottla.cluster.limits.quota_buckets import ClientQuotas
from ottla.cluster.listeners.grpc.handlers.groups.admin import GrpcGroupAdmin
from ottla.cluster.membership import directory_id
from ottla.cluster.membership.cluster_joiner import ClusterJoiner, Identity
from ottla.cluster.membership.foreign_voter_check import ForeignVoterCheck
from ottla.cluster.membership.lineage import lineage
from ottla.cluster.membership.quorum_port import QuorumPort
from ottla.cluster.membership.quorum_service import QuorumService
from ottla.cluster.messaging.control.control_client import ControlClient
from ottla.cluster.messaging.control.control_messages import CONTROL
from ottla.cluster.messaging.control.control_service import ControlService
from ottla.cluster.messaging.control.purge_members import PurgeMembers
from ottla.cluster.messaging.finished.retention import FinishedRetention
from ottla.cluster.messaging.finished.survey import GroupSurvey
from ottla.cluster.metrics.cluster_facts import ClusterCollector
from ottla.cluster.metrics.reports import Reporter
from ottla.cluster.node.environment import BrokerEnvironment
from ottla.cluster.node.messaging_services import MessagingServices
from ottla.cluster.node.opened_storage import open_storage
from ottla.cluster.node.share_services import ShareServices
from ottla.cluster.node.transaction_services import TransactionServices
from ottla.cluster.object_storage.dependencies import StorageDependencies
from ottla.cluster.object_storage.service import ObjectStorageService
from ottla.cluster.peers.address_book import AddressBook
from ottla.cluster.peers.incarnation import Incarnation
from ottla.cluster.peers.raft_links import RaftLinks
from ottla.cluster.peers.router import Router
from ottla.cluster.peers.rpc import PeerRpc
from ottla.cluster.repair.repairs import Repairs
from ottla.cluster.repair.replica_comparison import ReplicaComparison
from ottla.cluster.repair.replica_copies import ReplicaCopies
from ottla.cluster.repair.scrub import Scrub
from ottla.cluster.replication.housekeeping import Housekeeping
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.cluster.security.authorization.authorizer import AllowAll, Authorizer
from ottla.cluster.security.authorization.standard_authorizer import StandardAuthorizer
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.acls import AclService
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.coordinator_locator import CoordinatorLocator
from ottla.cluster.services.delete_records import DeleteRecordsForwarder, DeleteRecordsService
from ottla.cluster.services.fetch import FetchService
from ottla.cluster.services.groups import GroupService
from ottla.cluster.services.leader_locator import PartitionLeaderLocator
from ottla.cluster.services.offsets import OffsetService
from ottla.cluster.services.produce import ProduceService
from ottla.cluster.services.producer_ids import ProducerIdManager
from ottla.cluster.services.remote_tier import RemoteTier
from ottla.cluster.services.scram_users import ScramUserService
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.cluster.services.startup_topic_creation import StartupTopicCreation
from ottla.cluster.settings.dynamic_config import DynamicConfig
from ottla.cluster.settings.endpoints import PEER, Endpoint, parse_voters
from ottla.cluster.settings.node_config import NodeConfig
from ottla.kraft.driver import RaftDriver
from ottla.kraft.health_watch import HealthWatch
from ottla.kraft.metadata.controller import Controller
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.requests import Bootstrap
from ottla.kraft.metadata.soft_state.broker_leases import BrokerLeases
from ottla.kraft.metadata_cache import MetadataCache
from ottla.kraft.quorum_controller import QuorumController
from ottla.kraft.raft.config import RaftConfig
from ottla.kraft.store import RaftStore
from ottla.migrations.lowest_level import outlast_older_nodes
from ottla.storage.log_directory import LogDirectory

MAX_DELAYED_ELECTION_MS = 1500
"""The longest time, including jitter, that a voter waits for a leader whose heartbeats are late."""


class Broker:
    """Creates and connects the parts of a node in order of their dependencies. Use `open`."""

    def __init__(
        self,
        config: NodeConfig,
        environment: BrokerEnvironment,
        advertised: dict[str, Endpoint],
        directory: LogDirectory,
        identity: directory_id.DirectoryIdentity,
        store: RaftStore,
    ) -> None:
        """Create all parts. Use `open` instead.

        Where two parts need each other, the earlier one gets a lambda, which it must not call in its constructor.
        """
        self.config = config
        self.node_id = config.node_id
        self.environment = environment
        self.directory = directory
        self.clock = ClusterClock(environment.wall_clock)
        self.metadata = MetadataCache()
        self.authorizer = self._make_authorizer()
        self.quotas = ClientQuotas(self.metadata, self.clock)
        self.incarnation = Incarnation(config, advertised, directory, *identity, self.metadata, environment.rng)
        self._make_quorum(store)
        self._make_controller()
        self._make_membership(store, advertised[PEER].address)
        self._make_lease()
        self._make_replicas()
        self._make_groups()
        self._make_services()

        self.transactions = TransactionServices(self)
        self.shares = ShareServices(self)
        survey = GroupSurvey(self.coordinators, self.shares.coordinators.states, self.metadata, self.lease, self.rpc)
        self.finished = FinishedRetention(self.replicas, survey, self.delete_records, self.housekeeping, directory.disk)
        # Other nodes forward calls to it, even if this one has no gRPC listener.
        self.group_admin = GrpcGroupAdmin(
            self.groups, self.shares.groups, self.group_location.topic, self.advertised_metadata, self.rpc
        )
        self._make_object_storage()
        self.messaging = MessagingServices(self, self.transactions)
        self._make_reporting()
        self._make_group_controls()

        self.coordinator_services: list[CoordinatorService] = [
            self.coordinators,
            self.messaging.delays,
            self.transactions.coordinators,
            self.shares,
        ]
        self._connect_events()

    @classmethod
    async def open(cls, config: NodeConfig, environment: BrokerEnvironment, advertised: dict[str, Endpoint]) -> Broker:
        """Lock and load the data directory. Raises DataDirectoryError and the storage's errors for unreadable files."""
        return cls(config, environment, advertised, *await open_storage(config, environment))

    @property
    def image(self) -> MetadataImage:
        """Return the newest metadata that this node has applied."""
        return self.metadata.image

    def full_disks(self) -> Collection[int]:
        """Return the nodes whose disks are full."""
        return self.lease.full_brokers

    @property
    def lineage(self) -> str:
        """Return the cluster lineage that this node presents to its peers."""
        return lineage(self.incarnation.cluster_id, self.driver.node.membership)

    def _make_authorizer(self) -> Authorizer:
        config = self.config
        if not config.authorizer_class_name:
            return AllowAll()
        super_users = [user.strip() for user in config.super_users.split(";") if user.strip()]
        return StandardAuthorizer(
            self.metadata, self.clock, super_users, allow_if_no_acl=config.allow_everyone_if_no_acl_found
        )

    def _make_quorum(self, store: RaftStore) -> None:
        """Create this node's Raft driver and its connections to other nodes."""
        config, environment = self.config, self.environment
        election_ms = config.controller_quorum_election_timeout_ms
        self.voters = parse_voters(config.controller_quorum_voters)
        self.links: RaftLinks = RaftLinks(
            environment.network, self.node_id, environment.rng, lambda node_id: self.router.find_route(node_id)
        )
        self.driver = RaftDriver(
            RaftConfig(
                node_id=self.node_id,
                directory_id=store.metadata_directory_id,
                election_timeout_ms=election_ms,
                delayed_election_timeout_ms=MAX_DELAYED_ELECTION_MS - election_ms,
                heartbeat_interval_ms=config.controller_quorum_heartbeat_interval_ms,
            ),
            store,
            self.links,
            self.metadata,
            rng=environment.rng,
            snapshot_log_bytes=config.metadata_log_max_record_bytes_between_snapshots,
        )
        self.addresses = AddressBook(self.metadata, self.driver)
        self.router: Router = Router(
            self.node_id, environment.network, self.links, self.metadata, self.clock, lambda: self.lease.health
        )
        self.rpc = PeerRpc(self.node_id, environment.network, self.addresses, self.router.find_request_route)
        self.controller_location = ControllerLocator(self.driver, self.links)
        self.quorum_port = QuorumPort(self.driver, self.links)
        self.quorum = QuorumService(
            self.quorum_port, environment.network, self.rpc, self.controller_location, self.clock
        )

    @property
    def _suspect_ms(self) -> int:
        """The lease that a new controller grants to its predecessor, whose own lease must end by then.

        It grows with the session, so that a longer session lets the controller's node outlast longer stalls, too.
        """
        config = self.config
        election_ms = config.controller_quorum_heartbeat_interval_ms + config.controller_quorum_election_timeout_ms
        return max(config.broker_heartbeat_interval_ms, config.broker_session_timeout_ms - election_ms)

    def _make_controller(self) -> None:
        """Create this node's controller, and the client of the active controller."""
        config, environment = self.config, self.environment
        self.health_watch = HealthWatch(
            self.driver, self.clock, config.static, config.broker_heartbeat_interval_ms, lambda: self.lease.health
        )
        self.controller = QuorumController(
            controller=Controller(environment.rng, config.formation_defaults | config.static, random.SystemRandom()),
            leases=BrokerLeases(
                config.broker_session_timeout_ms,
                config.broker_heartbeat_interval_ms,
                self.driver.node,
                self._suspect_ms,
            ),
            health=self.health_watch,
            metadata=self.metadata,
            driver=self.driver,
            peers=self.links,
            clock=self.clock,
            disk=environment.disk,
            commits=environment.counters.commits,
            incarnation=self.incarnation.id,
            in_use=lambda node_id: self.replicas.in_use(node_id),
            compare_logs=lambda partitions: self.leaderless.compare_logs(partitions),
            outlast_older_nodes=lambda: outlast_older_nodes(
                self.image.brokers.values(), self.joiner.ask_members, config.broker_session_timeout_ms / 1000
            ),
        )
        self.controller.bootstrap = Bootstrap(metadata_level=config.initial_metadata_level, voters=len(self.voters))
        self.controller.findings = environment.findings
        self.controller_client = ControllerClient(self.rpc, self.controller_location, self.controller, self.metadata)

    def _make_membership(self, store: RaftStore, address: str) -> None:
        """Create the parts that make this node a member of its quorum."""
        config, network = self.config, self.environment.network
        self.joiner = ClusterJoiner(
            Identity(
                self.node_id,
                store.metadata_directory_id,
                address,
                self.voters,
                votes="controller" in config.process_roles and self.node_id in self.voters,
                findings=self.environment.findings,
            ),
            self.driver,
            self.links,
            network,
            self.quorum,
            self.incarnation,
            self.controller_location,
            max_wait_ms=2 * config.controller_quorum_election_timeout_ms,
        )
        self.foreign_voters = ForeignVoterCheck(self.voters, self.driver, self.links, network, self.incarnation)

    def _make_lease(self) -> None:
        """Create the broker lease and the parts that depend only on it."""
        config = self.config
        self.lease = BrokerLease(
            self.controller_client,
            self.incarnation,
            self.metadata,
            self.clock,
            heartbeat_interval_ms=config.broker_heartbeat_interval_ms,
            session_timeout_ms=config.broker_session_timeout_ms,
            suspect_ms=self._suspect_ms,
            unrivalled_until_ms=self.controller.unrivalled_until_ms,
            is_only_voter=self.controller.is_only_voter,
            has_damage=lambda: self.repairs.has_damage() or self.scrub.has_contested_batches(),
            measure=lambda: self.health_monitor.measurements(),
        )
        self.stop_permission = StopPermission(self.lease)
        self.advertised_metadata = AdvertisedMetadata(self.node_id, self.lease, self.metadata, self.clock)
        self.leader_liveness = LeaderLiveness(self.metadata, self.links)
        self.recently_fenced = RecentlyFenced(self.clock)

    def _make_replicas(self) -> None:
        """Create the replicas of this broker and the parts that maintain them."""
        self.replicas = ReplicaManager(
            self.directory,
            self.environment.network,
            self.clock,
            self.environment.rng,
            incarnation=self.incarnation,
            addresses=self.addresses,
            isr_changes=self.environment.counters.isr_changes,
            controller=IsrChannel(self.controller_client, self.incarnation, self.metadata),
        )
        self.incarnation.lost_logs = self.replicas.find_lost_logs()
        self.follower = MetadataFollower(self.node_id, self.replicas, self.config.static, self.clock)
        self.leaderless = LeaderlessWatch(
            self.controller,
            self.metadata,
            self.rpc,
            self.directory,
            self.follower,
            self.incarnation,
            self.config.static,
        )
        self.log_replacement = LogReplacement(
            self.follower, self.replicas, self.metadata, self.controller_client, self.incarnation
        )
        self.partitions = ServedPartitions(
            self.node_id, self.metadata, self.lease, self.replicas, self.follower.pending_logs, self.authorizer
        )
        self.readiness = Readiness(self.lease, self.driver, self.replicas, self.controller_location, self.metadata)
        self.health_monitor = HealthMonitor(
            disk=self.environment.disk,
            router=self.router,
            links=self.links,
            addresses=self.addresses,
            metadata=self.metadata,
            driver=self.driver,
            replicas=self.replicas,
            lease=self.lease,
            clock=self.clock,
        )
        self.disk_stalls = DiskStallDetector(self.driver, self.replicas.group_commit, self.lease, self.health_monitor)
        config = DynamicConfig(self.node_id, self.metadata, self.config.static)
        copies = ReplicaCopies(self.replicas, self.metadata, self.rpc)
        self.repairs = Repairs(self.replicas, self.directory, self.follower, self.metadata, copies)
        comparison = ReplicaComparison(self.replicas, copies, self.metadata)
        self.scrub = Scrub(self.directory, self.replicas, comparison, config, self.clock, self.lease.unfenced)
        self.housekeeping = Housekeeping(
            self.replicas,
            self.clock,
            config,
            self.metadata,
            self.config.log_retention_check_interval_ms,
            self.directory.loaded_ms,
        )

    def _make_groups(self) -> None:
        self.group_settings = GroupSettingsSource(self.metadata, self.config.static)
        self.coordinators = Coordinators(
            self.replicas, self.partitions, self.metadata, self.clock, self.group_settings, self.environment.rng
        )

    def _make_services(self) -> None:
        """Create the services for client requests, which all listeners share."""
        traffic = self.environment.counters.traffic
        self.produce = ProduceService(self.partitions, self.clock, traffic)
        self.fetch = FetchService(self.partitions, traffic, self._remote_tier)
        self.offsets = OffsetService(self.partitions, self._remote_tier)
        self.delete_records = DeleteRecordsService(self.partitions, self._remote_tier)
        self.admin = AdminService(
            self.node_id,
            StartupTopicCreation(self.controller_client, self.voters, self.metadata),
            self.metadata,
            self.config.static,
            self.follower,
            self.advertised_metadata,
            self.quotas,
            authorizer=self.authorizer,
            check_store=lambda url: self.object_storage.check_store(url),
        )
        self.forwarded_deletes = DeleteRecordsForwarder(
            self.delete_records,
            self.rpc,
            PartitionLeaderLocator(self.admin),
            lambda: self.finished.survey.for_one_request(),
        )
        self.acls = AclService(self.admin, self.authorizer)
        self.users = ScramUserService(self.admin, self.authorizer)
        self.groups = GroupService(
            self.coordinators,
            self.metadata,
            self.group_settings,
            self.clock,
            self.authorizer,
            self.lease,
            delete_share_states=lambda group: self.shares.states.delete_all(group),
            retry_logs=lambda: self.messaging.retry_log_deleter,
            clear_control=lambda request, timeout_s: self.admin.change(THIS_BROKER, request, timeout_s),
        )
        self.group_location = CoordinatorLocator(
            self.admin, self.advertised_metadata, self.leader_liveness, self.authorizer
        )
        self.producer_ids = ProducerIdManager(self.controller_client, self.incarnation)

    def _make_object_storage(self) -> None:
        dependencies = StorageDependencies(
            config=self.config,
            metadata=self.metadata,
            replicas=self.replicas,
            housekeeping=self.housekeeping,
            driver=self.driver,
            controller=self.controller,
            controller_client=self.controller_client,
            transactions=self.transactions.coordinators,
            clock=self.clock,
            rng=self.environment.rng,
            disk=self.environment.disk,
            open_store=self.environment.open_store,
        )
        self.object_storage = ObjectStorageService(dependencies, self.rpc, self.controller_location)

    def _remote_tier(self) -> RemoteTier:
        return self.object_storage.runtime

    def _make_reporting(self) -> None:
        """Create the parts that report measurements of this node and the cluster."""
        self.reporter = Reporter(
            self.node_id,
            self.replicas,
            self.coordinators,
            self.shares.coordinators.runtime,
            self.metadata,
            self.messaging.queues,
            self.clock,
        )
        self.survey = ClusterCollector(self.reporter, self.rpc, self.metadata, self.clock)

    def _make_group_controls(self) -> None:
        """Create the parts that pause and purge groups."""
        members = PurgeMembers(self.messaging.deliveries)
        self.control_service = ControlService(self.coordinators, self.admin, members, self.clock)
        coordinators = self.rpc.register(CONTROL, self.control_service, self.group_location)
        self.group_controls = ControlClient(
            coordinators, self.admin, self.messaging.leaders, self.survey, self.authorizer
        )
        self.admin.check_limited_group = self.group_controls.check_limits

    def _metadata_changed(self, old: MetadataImage, new: MetadataImage) -> None:
        """React to each new metadata image, as Kafka's `BrokerMetadataPublisher` does."""
        self.controller.metadata_changed(old, new)
        self.leaderless.metadata_changed()
        self.messaging.leaders.end_outdated_reads(old, new)
        self.messaging.reads.metadata_changed(old, new)
        self.messaging.deliveries.metadata_changed(old, new)
        self.recently_fenced.metadata_changed(old, new)
        # Replicas become leaders and followers here, and `follower.on_roles` runs.
        self.follower.metadata_changed(old, new)
        # Only then are the requests woken that wait for a new leader, which may be this node.
        self.leader_liveness.metadata_changed(old, new)
        self.messaging.publish.rounds.metadata_changed(old, new)

    def _connect_events(self) -> None:
        """Connect events to their handlers, which run in this order.

        Coordinators open and close their shards before `pulls` asks for them, and before the replicas fail the appends
        that the shards wait for.
        """
        self.metadata.on_change.add(self._metadata_changed)
        self.controller.on_deposed.add(self.lease.deposed)
        self.links.on_death.add(self.router.peer_unreachable)
        self.links.on_death.add(self.driver.peer_unreachable)
        self.links.on_death.add(self.controller.peer_unreachable)
        self.links.on_change.add(self.leader_liveness.wake_waiters)
        self.links.on_change.add(self.messaging.publish.rounds.retry_soon)
        self.lease.on_begin.add(self.messaging.publish.rounds.retry_soon)
        for service in self.coordinator_services:
            self.follower.on_roles.add(service.roles_changed)
            self.lease.on_end.add(service.lease_ended)
        self.follower.on_roles.add(self.object_storage.roles_changed)
        self.follower.on_roles.add(self.messaging.pull_service.roles_changed)
        self.clock.on_compared.add(self.housekeeping.correct_times)
        self.lease.on_registration.add(self.replicas.registered_again)
        self.lease.on_begin.add(self.follower.lease_began)
        self.lease.on_lapse.add(self.replicas.lease_lapsed)
        self.lease.on_end.add(self.replicas.lease_ended)
        self.lease.on_service.add(self.messaging.deliveries.service_changed)
        self.lease.on_health.add(self.replicas.health_changed)
        self.lease.on_health.add(lambda health: self.driver.avoid_as_leaders(health.present().affected()))
        self.driver.on_shortage.add(self.lease.cannot_follow)
        self.replicas.on_log_lost.add(self.lease.give_up)
        self.replicas.disk_guard.on_change.add(self.lease.disk_full)
