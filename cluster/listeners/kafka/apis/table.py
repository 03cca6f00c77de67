"""Assigns a handler to each Kafka API. The advertised versions and the documentation are derived from this table."""

import random
from collections.abc import Mapping
from typing import NamedTuple

from ottla.cluster.counters import RequestDurations
from ottla.cluster.failover.broker_lease import BrokerLease
from ottla.cluster.failover.leader_liveness import LeaderLiveness
from ottla.cluster.failover.recently_fenced import RecentlyFenced
from ottla.cluster.limits.quota_buckets import ClientQuotas
from ottla.cluster.limits.send_budget import SendBudget
from ottla.cluster.listeners.kafka.apis.acls import KafkaAcls
from ottla.cluster.listeners.kafka.apis.client_quotas import KafkaQuotas
from ottla.cluster.listeners.kafka.apis.cluster_info import KafkaClusterInfo
from ottla.cluster.listeners.kafka.apis.configs import KafkaConfigs
from ottla.cluster.listeners.kafka.apis.consumer_group_describe import KafkaConsumerGroupDescribe
from ottla.cluster.listeners.kafka.apis.dispatcher import ApiDispatcher
from ottla.cluster.listeners.kafka.apis.fetch import KafkaFetch
from ottla.cluster.listeners.kafka.apis.group_admin import KafkaGroupAdmin
from ottla.cluster.listeners.kafka.apis.group_offsets import KafkaGroupOffsets
from ottla.cluster.listeners.kafka.apis.groups import KafkaGroups
from ottla.cluster.listeners.kafka.apis.leadership import KafkaLeadership
from ottla.cluster.listeners.kafka.apis.metadata import KafkaMetadata
from ottla.cluster.listeners.kafka.apis.offsets import KafkaOffsets
from ottla.cluster.listeners.kafka.apis.produce import KafkaProduce
from ottla.cluster.listeners.kafka.apis.producers import KafkaProducers
from ottla.cluster.listeners.kafka.apis.scram_users import KafkaScramUsers
from ottla.cluster.listeners.kafka.apis.security import sasl_authenticate, sasl_handshake
from ottla.cluster.listeners.kafka.apis.share_fetch import KafkaShareFetch
from ottla.cluster.listeners.kafka.apis.share_groups import KafkaShareGroups
from ottla.cluster.listeners.kafka.apis.topics import KafkaTopics
from ottla.cluster.listeners.kafka.apis.transactions import KafkaTransactions
from ottla.cluster.listeners.kafka.error_counts import counting_errors
from ottla.cluster.listeners.kafka.fetch_sessions import FetchSessions
from ottla.cluster.listeners.kafka.guards.table import guarded_apis
from ottla.cluster.listeners.kafka.racks import Racks
from ottla.cluster.listeners.kafka.request import KafkaApi, api
from ottla.cluster.membership.quorum_service import QuorumService
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.services.acls import AclService
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.client_quotas import ClientQuotaService
from ottla.cluster.services.coordinator_locator import CoordinatorLocator
from ottla.cluster.services.delete_records import DeleteRecordsService
from ottla.cluster.services.fetch import FetchService
from ottla.cluster.services.groups import GroupService
from ottla.cluster.services.log_dirs import LogDirService
from ottla.cluster.services.offsets import OffsetService
from ottla.cluster.services.produce import ProduceService
from ottla.cluster.services.producer_ids import ProducerIdManager
from ottla.cluster.services.scram_users import ScramUserService
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.cluster.settings.endpoints import Endpoint
from ottla.cluster.settings.node_config import NodeConfig
from ottla.cluster.shares.fetch import ShareFetchService
from ottla.cluster.shares.groups import ShareGroupService
from ottla.cluster.transactions.markers import MarkerWriter
from ottla.cluster.transactions.service import TransactionService
from ottla.common.clock import Clock
from ottla.kraft.metadata_cache import Metadata
from ottla.wire.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from ottla.wire.messages.add_partitions_to_txn import AddPartitionsToTxnRequest
from ottla.wire.messages.alter_client_quotas import AlterClientQuotasRequest
from ottla.wire.messages.alter_configs import AlterConfigsRequest
from ottla.wire.messages.alter_partition_reassignments import AlterPartitionReassignmentsRequest
from ottla.wire.messages.alter_share_group_offsets import AlterShareGroupOffsetsRequest
from ottla.wire.messages.alter_user_scram_credentials import AlterUserScramCredentialsRequest
from ottla.wire.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from ottla.wire.messages.create_acls import CreateAclsRequest
from ottla.wire.messages.create_partitions import CreatePartitionsRequest
from ottla.wire.messages.create_topics import CreateTopicsRequest
from ottla.wire.messages.delete_acls import DeleteAclsRequest
from ottla.wire.messages.delete_groups import DeleteGroupsRequest
from ottla.wire.messages.delete_records import DeleteRecordsRequest
from ottla.wire.messages.delete_share_group_offsets import DeleteShareGroupOffsetsRequest
from ottla.wire.messages.delete_topics import DeleteTopicsRequest
from ottla.wire.messages.describe_acls import DescribeAclsRequest
from ottla.wire.messages.describe_client_quotas import DescribeClientQuotasRequest
from ottla.wire.messages.describe_cluster import DescribeClusterRequest
from ottla.wire.messages.describe_configs import DescribeConfigsRequest
from ottla.wire.messages.describe_groups import DescribeGroupsRequest
from ottla.wire.messages.describe_log_dirs import DescribeLogDirsRequest
from ottla.wire.messages.describe_producers import DescribeProducersRequest
from ottla.wire.messages.describe_quorum import DescribeQuorumRequest
from ottla.wire.messages.describe_share_group_offsets import DescribeShareGroupOffsetsRequest
from ottla.wire.messages.describe_topic_partitions import DescribeTopicPartitionsRequest
from ottla.wire.messages.describe_transactions import DescribeTransactionsRequest
from ottla.wire.messages.describe_user_scram_credentials import DescribeUserScramCredentialsRequest
from ottla.wire.messages.elect_leaders import ElectLeadersRequest
from ottla.wire.messages.end_txn import EndTxnRequest
from ottla.wire.messages.find_coordinator import FindCoordinatorRequest
from ottla.wire.messages.heartbeat import HeartbeatRequest
from ottla.wire.messages.incremental_alter_configs import IncrementalAlterConfigsRequest
from ottla.wire.messages.init_producer_id import InitProducerIdRequest
from ottla.wire.messages.join_group import JoinGroupRequest
from ottla.wire.messages.leave_group import LeaveGroupRequest
from ottla.wire.messages.list_config_resources import ListConfigResourcesRequest
from ottla.wire.messages.list_groups import ListGroupsRequest
from ottla.wire.messages.list_offsets import ListOffsetsRequest
from ottla.wire.messages.list_partition_reassignments import ListPartitionReassignmentsRequest
from ottla.wire.messages.list_transactions import ListTransactionsRequest
from ottla.wire.messages.metadata import MetadataRequest
from ottla.wire.messages.offset_commit import OffsetCommitRequest
from ottla.wire.messages.offset_delete import OffsetDeleteRequest
from ottla.wire.messages.offset_fetch import OffsetFetchRequest
from ottla.wire.messages.offset_for_leader_epoch import OffsetForLeaderEpochRequest
from ottla.wire.messages.sasl_authenticate import SaslAuthenticateRequest
from ottla.wire.messages.sasl_handshake import SaslHandshakeRequest
from ottla.wire.messages.share_acknowledge import ShareAcknowledgeRequest
from ottla.wire.messages.share_fetch import ShareFetchRequest
from ottla.wire.messages.share_group_describe import ShareGroupDescribeRequest
from ottla.wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from ottla.wire.messages.sync_group import SyncGroupRequest
from ottla.wire.messages.txn_offset_commit import TxnOffsetCommitRequest
from ottla.wire.messages.unregister_broker import UnregisterBrokerRequest
from ottla.wire.messages.write_txn_markers import WriteTxnMarkersRequest


class KafkaServices(NamedTuple):
    """The services of a broker that the Kafka listener uses."""

    produce: ProduceService
    fetch: FetchService
    offsets: OffsetService
    delete_records: DeleteRecordsService
    admin: AdminService
    quorum: QuorumService
    producer_ids: ProducerIdManager
    groups: GroupService
    group_location: CoordinatorLocator
    metadata: Metadata
    partitions: ServedPartitions
    leader_liveness: LeaderLiveness
    recently_fenced: RecentlyFenced
    clock: Clock
    rng: random.Random
    config: NodeConfig
    advertised: Mapping[str, Endpoint]
    log_dir: LogDirService
    quotas: ClientQuotas
    authorizer: Authorizer
    acls: AclService
    users: ScramUserService
    transactions: TransactionService
    markers: MarkerWriter
    lease: BrokerLease
    share_groups: ShareGroupService
    share_fetch: ShareFetchService
    requests: RequestDurations


def dispatcher(services: KafkaServices, unsent: SendBudget) -> ApiDispatcher:
    """Return the handlers of all Kafka APIs. `unsent` is the listener's budget for responses."""
    produce = KafkaProduce(
        services.produce, services.metadata, services.quotas, services.transactions, services.requests
    )
    racks = Racks(
        services.config.node_id,
        services.metadata,
        services.config.static,
        services.admin.advertised_metadata.is_healthy,
    )
    fetch = KafkaFetch(
        services.fetch, FetchSessions(services.rng, services.clock), services.metadata, racks, services.quotas, unsent
    )
    groups = KafkaGroups(services.groups, services.clock)
    groups.on_connection_lost.add(services.share_fetch.sessions.connection_lost)
    handlers = {**_apis(services, groups), **dict(_share_apis(services, groups, unsent))}
    apis = guarded_apis(handlers, services.authorizer, services.metadata)
    traffic = services.produce.traffic
    counted = {key: counting_errors(handler, traffic) for key, handler in apis.items()}
    return ApiDispatcher(
        produce, fetch, counted, services.metadata, groups, lambda: services.lease.expired_ms / 1000, traffic.clients
    )


def _apis(services: KafkaServices, groups: KafkaGroups) -> Mapping[int, KafkaApi]:
    metadata = KafkaMetadata(
        services.admin, services.quorum, services.leader_liveness, services.recently_fenced, services.authorizer
    )
    offsets = KafkaOffsets(services.offsets, services.delete_records, services.partitions)
    topics = KafkaTopics(services.admin)
    producers = KafkaProducers(services.producer_ids, services.partitions, services.transactions)
    configs = KafkaConfigs(services.admin, services.config.node_id, _own_config(services), services.produce.traffic)
    leadership = KafkaLeadership(services.admin)
    info = KafkaClusterInfo(services.admin, services.quorum, services.log_dir, services.authorizer)
    acls, users = KafkaAcls(services.acls), KafkaScramUsers(services.users)
    quotas = KafkaQuotas(ClientQuotaService(services.admin))
    consumer_describe = KafkaConsumerGroupDescribe(services.groups, services.metadata)
    group_offsets = KafkaGroupOffsets(services.groups, services.metadata)
    group_admin = KafkaGroupAdmin(services.groups, services.group_location, services.metadata, services.transactions)
    return dict(
        (
            api(FindCoordinatorRequest, group_admin.find),
            api(DescribeGroupsRequest, group_admin.describe),
            api(ListGroupsRequest, group_admin.list_all),
            api(DeleteGroupsRequest, group_admin.delete),
            api(JoinGroupRequest, groups.join),
            api(SyncGroupRequest, groups.sync),
            api(HeartbeatRequest, groups.heartbeat),
            api(LeaveGroupRequest, groups.leave),
            api(ConsumerGroupHeartbeatRequest, groups.consumer_heartbeat),
            api(ConsumerGroupDescribeRequest, consumer_describe.answer),
            api(OffsetCommitRequest, group_offsets.commit),
            api(OffsetFetchRequest, group_offsets.fetch),
            api(OffsetDeleteRequest, group_offsets.delete),
            api(MetadataRequest, metadata.answer),
            api(ListOffsetsRequest, offsets.list_offsets),
            api(OffsetForLeaderEpochRequest, offsets.for_leader_epoch),
            api(DeleteRecordsRequest, offsets.delete_records),
            api(CreateTopicsRequest, topics.create),
            api(DeleteTopicsRequest, topics.delete),
            api(CreatePartitionsRequest, topics.create_partitions),
            api(InitProducerIdRequest, producers.init),
            api(DescribeProducersRequest, producers.describe),
            api(DescribeConfigsRequest, configs.describe),
            api(AlterConfigsRequest, configs.alter),
            api(IncrementalAlterConfigsRequest, configs.alter_incrementally),
            api(ListConfigResourcesRequest, configs.list_resources),
            api(DescribeClientQuotasRequest, quotas.describe),
            api(AlterClientQuotasRequest, quotas.alter),
            api(DescribeUserScramCredentialsRequest, users.describe_users),
            api(AlterUserScramCredentialsRequest, users.alter_users),
            api(SaslHandshakeRequest, sasl_handshake),
            api(SaslAuthenticateRequest, sasl_authenticate),
            *_transaction_apis(services),
            api(DescribeAclsRequest, acls.describe_acls),
            api(DeleteAclsRequest, acls.delete_acls),
            api(CreateAclsRequest, acls.create_acls),
            api(ElectLeadersRequest, leadership.elect),
            api(AlterPartitionReassignmentsRequest, leadership.reassign),
            api(ListPartitionReassignmentsRequest, leadership.list_reassignments),
            api(DescribeClusterRequest, info.describe_cluster),
            api(UnregisterBrokerRequest, info.unregister_broker),
            api(DescribeQuorumRequest, info.describe_quorum),
            api(DescribeTopicPartitionsRequest, info.describe_topic_partitions),
            api(DescribeLogDirsRequest, info.describe_log_dirs),
        )
    )


def _transaction_apis(services: KafkaServices) -> list[tuple[int, KafkaApi]]:
    transactions = KafkaTransactions(services.transactions, services.groups, services.markers, services.clock)
    return [
        api(AddPartitionsToTxnRequest, transactions.add_partitions),
        api(AddOffsetsToTxnRequest, transactions.add_offsets),
        api(TxnOffsetCommitRequest, transactions.commit_offsets),
        api(EndTxnRequest, transactions.end),
        api(WriteTxnMarkersRequest, transactions.write_markers),
        api(ListTransactionsRequest, transactions.list_transactions),
        api(DescribeTransactionsRequest, transactions.describe_transactions),
    ]


def _share_apis(services: KafkaServices, members: KafkaGroups, unsent: SendBudget) -> list[tuple[int, KafkaApi]]:
    groups = KafkaShareGroups(services.share_groups, members, services.metadata)
    records = KafkaShareFetch(services.share_fetch, services.metadata, services.quotas, unsent)
    return [
        api(ShareGroupHeartbeatRequest, groups.heartbeat),
        api(ShareGroupDescribeRequest, groups.describe),
        api(ShareFetchRequest, records.fetch),
        api(ShareAcknowledgeRequest, records.acknowledge),
        api(DescribeShareGroupOffsetsRequest, groups.describe_offsets),
        api(AlterShareGroupOffsetsRequest, groups.alter_offsets),
        api(DeleteShareGroupOffsetsRequest, groups.delete_offsets),
    ]


def _own_config(services: KafkaServices) -> Mapping[str, str]:
    """Return the startup configuration with Kafka's keys."""
    config = services.config
    advertised = ",".join(
        f"{endpoint.name}://{endpoint.address}" for endpoint in services.advertised.values() if endpoint.is_kafka
    )
    grpc = ",".join(
        f"{endpoint.name}://{endpoint.address}" for endpoint in services.advertised.values() if endpoint.is_grpc
    )
    return config.public_settings() | {
        "ottla.grpc.advertised.listeners": grpc,
        "broker.id": str(config.node_id),
        "advertised.listeners": advertised,
        "log.dirs": config.log_dir,
    }
