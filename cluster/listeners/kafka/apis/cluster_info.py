"""Describes the cluster: brokers, quorum, partitions, log directories."""

from itertools import dropwhile

from ottla.cluster.event_loop.yield_budget import map_in_pieces, sort_in_pieces
from ottla.cluster.listeners.kafka.addresses import node_endpoints
from ottla.cluster.listeners.kafka.apis.metadata import cluster_operations
from ottla.cluster.listeners.kafka.apis.topic_metadata_cache import TOPIC_OPERATIONS, offline
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.membership.quorum_service import QuorumService
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.request_access import OPERATIONS_OMITTED, RequestAccess
from ottla.cluster.security.authorization.requirements import TOPIC
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.log_dirs import LogDirService, offset_lag
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata import requests
from ottla.kraft.metadata.image import MetadataImage, TopicImage
from ottla.kraft.metadata.topic_names import METADATA_TOPIC
from ottla.wire.messages.describe_cluster import DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse
from ottla.wire.messages.describe_log_dirs import (
    DescribeLogDirsPartition,
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
    DescribeLogDirsResult,
    DescribeLogDirsTopic,
)
from ottla.wire.messages.describe_quorum import (
    DescribeQuorumRequest,
    DescribeQuorumResponse,
    ReplicaState,
    ResponsePartitionData,
    ResponseTopicData,
)
from ottla.wire.messages.describe_topic_partitions import (
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
    ResponseCursor,
)
from ottla.wire.messages.unregister_broker import UnregisterBrokerRequest, UnregisterBrokerResponse

BROKERS = 1
PARTITIONS_MAX = 2000


class KafkaClusterInfo:
    """Answers the requests of Kafka's tools about the cluster."""

    def __init__(
        self, admin: AdminService, quorum: QuorumService, log_dir: LogDirService, authorizer: Authorizer
    ) -> None:
        self._authorizer = authorizer
        self._admin = admin
        self._quorum = quorum
        self._log_dir = log_dir

    async def describe_cluster(self, client: Client, request: DescribeClusterRequest) -> DescribeClusterResponse:
        """Answer DescribeCluster (KIP-700)."""
        if request.endpoint_type != BROKERS:
            return DescribeClusterResponse(
                error_code=ErrorCode.MISMATCHED_ENDPOINT_TYPE,
                error_message="this is a broker's listener; it describes brokers",
            )
        image = self._admin.image
        listed = {
            broker.node_id for broker in image.brokers.values() if request.include_fenced_brokers or not broker.fenced
        }
        controller = self._quorum.leader_id()
        alive = {broker.node_id for broker in image.brokers.values() if not broker.fenced}
        return DescribeClusterResponse(
            cluster_id=image.cluster_id,
            controller_id=controller if controller in alive else min(alive, default=-1),
            brokers=tuple(
                DescribeClusterBroker(
                    broker_id=endpoint.node_id,
                    host=endpoint.host,
                    port=endpoint.port,
                    rack=endpoint.rack,
                    is_fenced=image.brokers[endpoint.node_id].fenced,
                )
                for endpoint in node_endpoints(image, listed, client.caller.listener)
            ),
            cluster_authorized_operations=cluster_operations(
                RequestAccess(self._authorizer, client.caller, "DescribeCluster")
            )
            if request.include_cluster_authorized_operations
            else OPERATIONS_OMITTED,
        )

    async def unregister_broker(self, client: Client, request: UnregisterBrokerRequest) -> UnregisterBrokerResponse:
        """Answer UnregisterBroker (KIP-631). Unlike Kafka, this refuses the request if data would be lost."""
        try:
            await self._admin.change(client.caller, requests.UnregisterBrokerRequest(node_id=request.broker_id), None)
        except OttlaError as error:
            return UnregisterBrokerResponse(error_code=error.code, error_message=str(error))
        return UnregisterBrokerResponse()

    async def describe_quorum(self, _client: Client, _request: DescribeQuorumRequest) -> DescribeQuorumResponse:
        """Answer DescribeQuorum (KIP-595) with the state of the quorum's leader."""
        try:
            quorum = await self._quorum.describe()
        except OttlaError as error:
            return DescribeQuorumResponse(error_code=error.code, error_message=str(error))
        states = [
            (replica.voter, ReplicaState(replica_id=replica.node_id, log_end_offset=replica.match_index))
            for replica in quorum.replicas
        ]
        partition = ResponsePartitionData(
            leader_id=quorum.leader_id,
            leader_epoch=quorum.term,
            high_watermark=quorum.commit_index,
            current_voters=tuple(state for voter, state in states if voter),
            observers=tuple(state for voter, state in states if not voter),
        )
        return DescribeQuorumResponse(topics=(ResponseTopicData(topic_name=METADATA_TOPIC, partitions=(partition,)),))

    async def describe_topic_partitions(
        self, client: Client, request: DescribeTopicPartitionsRequest
    ) -> DescribeTopicPartitionsResponse:
        """Answer DescribeTopicPartitions (KIP-966): page by page, sorted by topic name."""
        image = self._admin.advertised_metadata.image
        requested = set(await map_in_pieces(request.topics, lambda entry: entry.name))
        access = RequestAccess(self._authorizer, client.caller, "DescribeTopicPartitions")
        names = await sort_in_pieces(
            requested or await access.visible_items(image.topics_by_name, lambda name: (TOPIC, name))
        )
        cursor = request.cursor
        if cursor is not None:
            names = dropwhile(cursor.topic_name.__gt__, names)
        partitions_left = min(max(request.response_partition_limit, 1), PARTITIONS_MAX)
        topics: list[DescribeTopicPartitionsResponseTopic] = []
        for name in names:
            first = 0
            if cursor is not None and name == cursor.topic_name:
                first = max(cursor.partition_index, 0)
            if partitions_left <= 0:
                return DescribeTopicPartitionsResponse(
                    topics=tuple(topics), next_cursor=ResponseCursor(topic_name=name, partition_index=first)
                )
            topic = image.topics_by_name.get(name)
            denial = access.denial(TOPIC, name)
            if topic is None or denial is not None:
                code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if denial is None else denial.code
                topics.append(DescribeTopicPartitionsResponseTopic(name=name, error_code=code))
                partitions_left -= 1
                continue
            numbers = [number for number in sorted(topic.partitions) if number >= first]
            topics.append(_topic(image, topic, numbers[:partitions_left]))
            topics[-1].topic_authorized_operations = access.operations(TOPIC, name, TOPIC_OPERATIONS)
            if len(numbers) > partitions_left:
                return DescribeTopicPartitionsResponse(
                    topics=tuple(topics),
                    next_cursor=ResponseCursor(topic_name=name, partition_index=numbers[partitions_left]),
                )
            partitions_left -= len(numbers)
        return DescribeTopicPartitionsResponse(topics=tuple(topics))

    async def describe_log_dirs(self, _client: Client, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse:
        """Answer DescribeLogDirs (KIP-113) for the only log directory of this broker."""
        named = None
        if request.topics is not None:
            named = {topic.topic: topic.partitions for topic in request.topics}
        topics: dict[str, list[DescribeLogDirsPartition]] = {}
        for partition in self._log_dir.replicas(named):
            number = partition.identity.partition
            if named is not None and number not in named[partition.topic]:
                continue
            topics.setdefault(partition.topic, []).append(
                DescribeLogDirsPartition(
                    partition_index=number, partition_size=partition.log.size_bytes, offset_lag=offset_lag(partition)
                )
            )
        result = DescribeLogDirsResult(
            log_dir=self._log_dir.path,
            topics=tuple(
                DescribeLogDirsTopic(name=name, partitions=tuple(partitions)) for name, partitions in topics.items()
            ),
            total_bytes=self._log_dir.total_bytes,
            usable_bytes=self._log_dir.usable_bytes,
        )
        return DescribeLogDirsResponse(results=(result,))


def _topic(image: MetadataImage, topic: TopicImage, numbers: list[int]) -> DescribeTopicPartitionsResponseTopic:
    partitions = []
    for number in numbers:
        partition = topic.partitions[number]
        partitions.append(
            DescribeTopicPartitionsResponsePartition(
                error_code=ErrorCode.NONE if partition.leader >= 0 else ErrorCode.LEADER_NOT_AVAILABLE,
                partition_index=number,
                leader_id=partition.leader,
                leader_epoch=partition.leader_epoch,
                replica_nodes=partition.replicas,
                isr_nodes=partition.isr,
                # This must not be null: Java's client fails on it.
                eligible_leader_replicas=partition.elr,
                last_known_elr=partition.last_known_elr,
                offline_replicas=offline(image, partition),
            )
        )
    return DescribeTopicPartitionsResponseTopic(
        name=topic.name, topic_id=topic.topic_id, is_internal=topic.name.startswith("__"), partitions=tuple(partitions)
    )
