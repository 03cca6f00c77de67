"""Describes the cluster: brokers, quorum, partitions, log directories."""

from itertools import dropwhile

from ottla.cluster.event_loop.yield_budget import map_in_pieces, sort_in_pieces
from ottla.cluster.listeners.kafka.addresses import node_endpoints
from ottla.cluster.listeners.kafka.apis.metadata import cluster_operations
from ottla.cluster.listeners.kafka.apis.topic_metadata_cache import TOPIC_OPERATIONS, offline
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.membership.quorum_service import QuorumService
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.request_access import NOT_ASKED, RequestAccess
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
        wanted = {each.node_id for each in image.brokers.values() if request.include_fenced_brokers or not each.fenced}
        controller = self._quorum.leader_id()
        alive = {each.node_id for each in image.brokers.values() if not each.fenced}
        return DescribeClusterResponse(
            cluster_id=image.cluster_id,
            controller_id=controller if controller in alive else min(alive, default=-1),
            brokers=tuple(
                DescribeClusterBroker(
                    broker_id=each.node_id,
                    host=each.host,
                    port=each.port,
                    rack=each.rack,
                    is_fenced=image.brokers[each.node_id].fenced,
                )
                for each in node_endpoints(image, wanted, client.caller.listener)
            ),
            cluster_authorized_operations=cluster_operations(
                RequestAccess(self._authorizer, client.caller, "DescribeCluster")
            )
            if request.include_cluster_authorized_operations
            else NOT_ASKED,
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
            found = await self._quorum.describe()
        except OttlaError as error:
            return DescribeQuorumResponse(error_code=error.code, error_message=str(error))
        states = [
            (each.voter, ReplicaState(replica_id=each.node_id, log_end_offset=each.match_index))
            for each in found.replicas
        ]
        partition = ResponsePartitionData(
            leader_id=found.leader_id,
            leader_epoch=found.term,
            high_watermark=found.commit_index,
            current_voters=tuple(state for voter, state in states if voter),
            observers=tuple(state for voter, state in states if not voter),
        )
        return DescribeQuorumResponse(topics=(ResponseTopicData(topic_name=METADATA_TOPIC, partitions=(partition,)),))

    async def describe_topic_partitions(
        self, client: Client, request: DescribeTopicPartitionsRequest
    ) -> DescribeTopicPartitionsResponse:
        """Answer DescribeTopicPartitions (KIP-966): page by page, sorted by topic name."""
        image = self._admin.advertised_metadata.image
        asked = set(await map_in_pieces(request.topics, lambda each: each.name))
        access = RequestAccess(self._authorizer, client.caller, "DescribeTopicPartitions")
        names = await sort_in_pieces(asked or await access.visible_items(image.topics_by_name, lambda it: (TOPIC, it)))
        cursor = request.cursor
        if cursor is not None:
            names = dropwhile(cursor.topic_name.__gt__, names)
        room = min(max(request.response_partition_limit, 1), PARTITIONS_MAX)
        topics: list[DescribeTopicPartitionsResponseTopic] = []
        for name in names:
            first = 0
            if cursor is not None and name == cursor.topic_name:
                first = max(cursor.partition_index, 0)
            if room <= 0:
                return DescribeTopicPartitionsResponse(
                    topics=tuple(topics), next_cursor=ResponseCursor(topic_name=name, partition_index=first)
                )
            found = image.topics_by_name.get(name)
            denial = access.denial(TOPIC, name)
            if found is None or denial is not None:
                code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if denial is None else denial.code
                topics.append(DescribeTopicPartitionsResponseTopic(name=name, error_code=code))
                room -= 1
                continue
            numbers = [each for each in sorted(found.partitions) if each >= first]
            topics.append(_topic(image, found, numbers[:room]))
            topics[-1].topic_authorized_operations = access.operations(TOPIC, name, TOPIC_OPERATIONS)
            if len(numbers) > room:
                return DescribeTopicPartitionsResponse(
                    topics=tuple(topics), next_cursor=ResponseCursor(topic_name=name, partition_index=numbers[room])
                )
            room -= len(numbers)
        return DescribeTopicPartitionsResponse(topics=tuple(topics))

    async def describe_log_dirs(self, _client: Client, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse:
        """Answer DescribeLogDirs (KIP-113) for the only log directory of this broker."""
        named = None
        if request.topics is not None:
            named = {each.topic: each.partitions for each in request.topics}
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
            topics=tuple(DescribeLogDirsTopic(name=name, partitions=tuple(found)) for name, found in topics.items()),
            total_bytes=self._log_dir.total_bytes,
            usable_bytes=self._log_dir.usable_bytes,
        )
        return DescribeLogDirsResponse(results=(result,))


def _topic(image: MetadataImage, topic: TopicImage, numbers: list[int]) -> DescribeTopicPartitionsResponseTopic:
    partitions = []
    for number in numbers:
        found = topic.partitions[number]
        partitions.append(
            DescribeTopicPartitionsResponsePartition(
                error_code=ErrorCode.NONE if found.leader >= 0 else ErrorCode.LEADER_NOT_AVAILABLE,
                partition_index=number,
                leader_id=found.leader,
                leader_epoch=found.leader_epoch,
                replica_nodes=found.replicas,
                isr_nodes=found.isr,
                # This must not be null: Java's client fails on it.
                eligible_leader_replicas=found.elr,
                last_known_elr=found.last_known_elr,
                offline_replicas=offline(image, found),
            )
        )
    return DescribeTopicPartitionsResponseTopic(
        name=topic.name, topic_id=topic.topic_id, is_internal=topic.name.startswith("__"), partitions=tuple(partitions)
    )
