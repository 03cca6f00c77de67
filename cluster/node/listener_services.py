"""Connects the handlers of the gRPC and Kafka listeners to the services of a broker."""

from ottla.cluster.counters import RequestDurations
from ottla.cluster.limits.request_memory import RequestMemory
from ottla.cluster.limits.send_budget import SendBudget
from ottla.cluster.limits.stream_limiter import StreamLimiter
from ottla.cluster.listeners.grpc.handlers.admin.access import GrpcAccess
from ottla.cluster.listeners.grpc.handlers.admin.backups import GrpcBackups
from ottla.cluster.listeners.grpc.handlers.admin.configs import GrpcConfigs
from ottla.cluster.listeners.grpc.handlers.admin.log_dirs import GrpcLogDirs
from ottla.cluster.listeners.grpc.handlers.admin.quorum import GrpcQuorum
from ottla.cluster.listeners.grpc.handlers.admin.topics import GrpcTopics
from ottla.cluster.listeners.grpc.handlers.admin.transactions import GrpcTransactions
from ottla.cluster.listeners.grpc.handlers.groups.controls import GrpcGroupControls
from ottla.cluster.listeners.grpc.handlers.groups.queues import GrpcQueues
from ottla.cluster.listeners.grpc.handlers.groups.service import GrpcGroups
from ottla.cluster.listeners.grpc.handlers.log.fetch import GrpcFetch
from ottla.cluster.listeners.grpc.handlers.log.partition_errors import PartitionErrors
from ottla.cluster.listeners.grpc.handlers.log.produce import GrpcProduce
from ottla.cluster.listeners.grpc.handlers.log.service import GrpcLog
from ottla.cluster.listeners.grpc.handlers.messaging.consume import GrpcConsume
from ottla.cluster.listeners.grpc.handlers.messaging.get import GrpcGet
from ottla.cluster.listeners.grpc.handlers.messaging.publish import GrpcPublish
from ottla.cluster.listeners.grpc.handlers.messaging.publish_atomic import GrpcPublishAtomic
from ottla.cluster.listeners.grpc.handlers.messaging.publish_conditional import GrpcPublishConditional
from ottla.cluster.listeners.grpc.handlers.messaging.pull import GrpcPull
from ottla.cluster.listeners.grpc.handlers.messaging.read import GrpcRead
from ottla.cluster.listeners.grpc.handlers.messaging.scheduled import GrpcScheduled
from ottla.cluster.listeners.grpc.handlers.messaging.service import GrpcMessaging
from ottla.cluster.listeners.grpc.server import GrpcServices
from ottla.cluster.listeners.kafka.apis.table import KafkaServices
from ottla.cluster.node.broker import Broker
from ottla.cluster.node.environment import BrokerEnvironment
from ottla.cluster.services.client_quotas import ClientQuotaService
from ottla.cluster.services.log_dirs import LogDirService
from ottla.cluster.settings.cgroup_limits import memory_share
from ottla.cluster.settings.endpoints import Endpoint


def grpc_services(
    broker: Broker,
    listener: str,
    requests: RequestDurations,
    log_dir: LogDirService,
    memory: RequestMemory,
    streams: StreamLimiter,
) -> GrpcServices:
    """Create the gRPC services of a broker for one listener."""
    errors, unsent = PartitionErrors(broker.metadata, listener), SendBudget.of(broker.config.for_listener(listener))
    admin, authorizer, traffic = broker.admin, broker.authorizer, broker.environment.counters.traffic
    log_service = GrpcLog(
        GrpcProduce(broker.produce, broker.transactions.service, errors, broker.clock, requests, memory),
        GrpcFetch(broker.fetch, errors, unsent, memory_share(broker.config)),
        broker.offsets,
        broker.producer_ids,
        broker.transactions.service,
        errors,
    )
    groups = GrpcGroups(
        listener,
        broker.groups,
        broker.shares.groups,
        broker.group_location,
        broker.transactions.service,
        broker.advertised_metadata,
        broker.group_admin,
        GrpcQueues(broker.survey, broker.messaging.queues, authorizer),
        GrpcGroupControls(broker.group_controls, admin, broker.clock),
    )
    publish = GrpcPublish(
        broker.messaging.publish, broker.clock, requests, broker.messaging.delays, memory, broker.lease
    )
    messaging = GrpcMessaging(
        publish,
        GrpcPublishAtomic(broker.messaging.atomic_publish, broker.clock, requests, broker.lease, admin),
        GrpcPublishConditional(publish, broker.messaging.conditional),
        GrpcGet(broker.messaging.gets, publish, requests, traffic),
        GrpcPull(broker.messaging.pulls, admin, authorizer, traffic, streams.waiting_pulls),
        GrpcConsume(broker.messaging.deliveries, admin, authorizer, traffic, unsent),
        GrpcRead(broker.messaging.reads, admin, authorizer, broker.quotas, traffic),
        GrpcScheduled(broker.messaging.schedules, publish),
        unsent,
    )
    return GrpcServices(
        GrpcTopics(listener, broker.node_id, admin, broker.quorum, broker.forwarded_deletes, authorizer),
        GrpcConfigs(admin, ClientQuotaService(admin)),
        GrpcAccess(broker.acls, broker.users),
        GrpcQuorum(admin, broker.quorum),
        GrpcLogDirs(
            broker.node_id,
            log_dir,
            broker.object_storage,
            authorizer,
            broker.shares.reached_limits,
            broker.shares.troubles,
            broker.clock,
        ),
        GrpcTransactions(broker.transactions.admin, broker.transactions.open_transactions, broker.clock),
        GrpcBackups(admin, broker.object_storage, authorizer),
        log_service,
        groups,
        messaging,
    )


def kafka_services(
    broker: Broker, environment: BrokerEnvironment, endpoints: dict[str, Endpoint], requests: RequestDurations
) -> KafkaServices:
    """Collect what the Kafka listeners of a broker need, given its advertised `endpoints`."""
    return KafkaServices(
        requests=requests,
        lease=broker.lease,
        produce=broker.produce,
        fetch=broker.fetch,
        offsets=broker.offsets,
        delete_records=broker.delete_records,
        admin=broker.admin,
        quorum=broker.quorum,
        producer_ids=broker.producer_ids,
        groups=broker.groups,
        group_location=broker.group_location,
        metadata=broker.metadata,
        partitions=broker.partitions,
        leader_liveness=broker.leader_liveness,
        recently_fenced=broker.recently_fenced,
        clock=broker.clock,
        rng=environment.rng,
        config=broker.config,
        advertised=endpoints,
        log_dir=LogDirService(broker.config.log_dir, broker.replicas, environment.disk, broker.repairs, broker.scrub),
        quotas=broker.quotas,
        authorizer=broker.authorizer,
        acls=broker.acls,
        users=broker.users,
        transactions=broker.transactions.service,
        markers=broker.transactions.markers,
        share_groups=broker.shares.groups,
        share_fetch=broker.shares.fetch,
    )
