"""Assembles the parts of a broker with which it produces and consumes for clients without an SDK."""

from ottla.cluster.clocks.cluster_clock import EarliestClock
from ottla.cluster.event_loop.coarse_timers import CoarseTimers
from ottla.cluster.limits.join_limiter import JoinLimiter
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.messaging.atomic.atomic_publish import AtomicPublishService
from ottla.cluster.messaging.conditional.conditional_leader import ConditionalLeader
from ottla.cluster.messaging.conditional.conditional_service import ConditionalPublishService
from ottla.cluster.messaging.consumers.commit_rounds import CommitRounds
from ottla.cluster.messaging.consumers.consumer_registry import ConsumerRegistry
from ottla.cluster.messaging.consumers.dependencies import ConsumerDependencies
from ottla.cluster.messaging.consumers.group_coordinator_client import GroupCoordinatorClient
from ottla.cluster.messaging.consumers.group_topics import GroupTopics
from ottla.cluster.messaging.consumers.hosted_queues import HostedQueues
from ottla.cluster.messaging.consumers.member_notifier import MemberNotifier
from ottla.cluster.messaging.consumers.pull_client import PullClient
from ottla.cluster.messaging.consumers.pull_messages import PULL
from ottla.cluster.messaging.consumers.pull_service import PullService
from ottla.cluster.messaging.consumers.retry_log_deleter import RetryLogDeleter
from ottla.cluster.messaging.consumers.service_epoch import ServiceEpoch
from ottla.cluster.messaging.delays.delay_leader import DelayLeader
from ottla.cluster.messaging.delays.delay_service import DelayService
from ottla.cluster.messaging.delays.delivery_rules import DeliveryRules
from ottla.cluster.messaging.delays.schedule_leader import ScheduleLeader
from ottla.cluster.messaging.delays.schedule_service import ScheduleService
from ottla.cluster.messaging.keys.get_leader import GetLeader
from ottla.cluster.messaging.keys.get_service import GetService
from ottla.cluster.messaging.keys.node_indexes import NodeIndexes
from ottla.cluster.messaging.log_access.partition_leader_client import PartitionLeaderClient
from ottla.cluster.messaging.publishing.publish_leader import PublishLeader
from ottla.cluster.messaging.publishing.publish_service import PublishService
from ottla.cluster.messaging.reading.read_service import ReadService
from ottla.cluster.node.broker_parts import BrokerParts
from ottla.cluster.node.transaction_services import TransactionServices
from ottla.cluster.settings.cgroup_limits import read_shares
from ottla.cluster.settings.log_settings import TopicSettings
from ottla.common.node_log import get_logger
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC


class MessagingServices:
    """Holds the services behind Publish, Read, Consume and Pull, which any node serves for any partition."""

    def __init__(self, broker: BrokerParts, transactions: TransactionServices) -> None:
        admin, rpc, partitions, authorizer = broker.admin, broker.rpc, broker.partitions, broker.authorizer
        settings, clock = TopicSettings(broker.node_id, broker.config.static), EarliestClock(broker.clock)
        leader = PublishLeader(broker.produce, transactions.service, broker.replicas.pace)
        self.publish = PublishService(leader, admin, rpc, authorizer, settings, broker.lease)
        self.delay_leader = DelayLeader(broker.replicas, partitions, clock, broker.metadata, transactions.service)
        transactions.markers.coordinators[DELAYS_TOPIC] = self.delay_leader.runtime.shard_at
        rules = DeliveryRules(settings, admin, authorizer, clock)
        self.delays = DelayService(self.delay_leader, self.publish, admin, rpc, clock, rules, partitions)
        schedule_leader = ScheduleLeader(self.delay_leader, clock)
        self.schedules = ScheduleService(schedule_leader, self.delays, admin, rpc, broker.environment.rng)

        self.leaders = PartitionLeaderClient(
            admin, partitions, broker.fetch, broker.offsets, broker.delete_records, rpc
        )
        conditional_leader = ConditionalLeader(
            broker.produce, leader, self.leaders, authorizer, broker.quotas, admin, transactions.service
        )
        self.conditional = ConditionalPublishService(conditional_leader, self.publish.rounds, rpc, admin)
        self.atomic_publish = AtomicPublishService(
            self.publish, self.conditional, self.delays, transactions.coordinators, transactions.location, rpc
        )
        shares = read_shares(broker.config)
        self.key_indexes = NodeIndexes(broker.node_id, shares.key_indexes_bytes)
        self.get_leader = GetLeader(partitions, admin, self.key_indexes)
        self.gets = GetService(self.get_leader, rpc, admin, clock, broker.lease)
        dependencies = ConsumerDependencies(
            incarnation=broker.incarnation,
            lease=broker.lease,
            metadata_view=admin,
            side_topics=GroupTopics(admin),
            groups=GroupCoordinatorClient(broker.groups, broker.group_location, broker.metadata, rpc),
            leaders=self.leaders,
            fetch=broker.fetch,
            publish=self.publish,
            clock=EarliestClock(broker.clock),
            rng=broker.environment.rng,
            join_limiter=JoinLimiter(),
            commit_rounds=CommitRounds(),
            service_epoch=ServiceEpoch(admin),
            timetable=CoarseTimers(),
            limited_log=RateLimitedLogger(get_logger("consumers"), LASTING_S),
            authorizer=authorizer,
            counters=broker.environment.counters.consumers,
        )
        self.deliveries = ConsumerRegistry(dependencies, shares.consumer_records_bytes)
        self.reads = ReadService(dependencies, self.deliveries)
        self.pull_service = PullService(self.deliveries, broker.coordinators, broker.groups, admin, authorizer)
        coordinators = rpc.register(PULL, self.pull_service, broker.group_location)
        self.pulls = PullClient(self.deliveries, broker.group_location, coordinators)
        self.queues = HostedQueues(dependencies, self.deliveries, self.pull_service)
        self.retry_log_deleter = RetryLogDeleter(dependencies, broker.coordinators, admin)
        self.member_notifier = MemberNotifier(broker.coordinators, self.deliveries, rpc)
        broker.coordinators.on_heartbeats_needed.add(self.member_notifier.wake_members)
