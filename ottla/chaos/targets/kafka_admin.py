"""Observes a real cluster over the Kafka protocol.

A client library does not let its caller choose the broker, and would wait for one that is paused.
"""

from collections.abc import Mapping, Sequence
from typing import TypeVar

from ottla.chaos.kafka_connections import TRANSACTION_KEY, KafkaConnectionPool
from ottla.chaos.targets.ports import PartitionLayout
from ottla.client.errors import NoBrokerError
from ottla.lab.outside.brokers import check
from ottla.wire.messages import alter_partition_reassignments as moves
from ottla.wire.messages import create_topics, delete_records, describe_quorum
from ottla.wire.messages.delete_groups import DeleteGroupsRequest, DeleteGroupsResponse
from ottla.wire.messages.delete_topics import DeleteTopicsRequest, DeleteTopicsResponse
from ottla.wire.messages.find_coordinator import FindCoordinatorRequest, FindCoordinatorResponse
from ottla.wire.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse
from ottla.wire.schema import Request, Response

CHANGE_TIMEOUT_MS = 15_000

R = TypeVar("R", bound=Response)


class KafkaTargetAdmin(KafkaConnectionPool):
    """Implements TargetAdmin with requests that Apache Kafka has since 3.0."""

    async def responds(self, node: int) -> bool:
        try:
            await self.call(node, MetadataRequest(topics=()), MetadataResponse, 7)
        except NoBrokerError:
            return False
        return True

    async def layouts(self, node: int, topic: str) -> dict[int, PartitionLayout]:
        request = MetadataRequest(topics=(MetadataRequestTopic(name=topic),), allow_auto_topic_creation=False)
        found = await self.call(node, request, MetadataResponse, 7)
        return {
            each.partition_index: PartitionLayout(each.leader_id, each.leader_epoch, each.isr_nodes, each.replica_nodes)
            for described in found.topics
            for each in described.partitions
        }

    async def under_replicated_partitions(self) -> set[str]:
        """Return the partitions of all topics that have a replica outside their ISR."""
        found = await self._call_any(MetadataRequest(topics=None), MetadataResponse, 7)
        return {
            f"{topic.name}-{each.partition_index}"
            for topic in found.topics
            for each in topic.partitions
            if set(each.replica_nodes) - set(each.isr_nodes)
        }

    async def controller(self, node: int) -> tuple[int, int]:
        # The controller in Apache Kafka's Metadata response is a random broker.
        log = describe_quorum.TopicData(topic_name="__cluster_metadata", partitions=(describe_quorum.PartitionData(),))
        request = describe_quorum.DescribeQuorumRequest(topics=(log,))
        found = await self.call(node, request, describe_quorum.DescribeQuorumResponse, 0)
        check(found.error_code, None, "the metadata quorum")
        quorum = found.topics[0].partitions[0]
        check(quorum.error_code, None, "the metadata quorum")
        return quorum.leader_id, quorum.leader_epoch

    async def coordinator(self, node: int, group: str) -> int:
        found = await self.call(node, FindCoordinatorRequest(key=group), FindCoordinatorResponse, 2)
        check(found.error_code, found.error_message, f"group {group}")
        return found.node_id

    async def transaction_coordinator(self, node: int, transactional_id: str) -> int:
        request = FindCoordinatorRequest(key=transactional_id, key_type=TRANSACTION_KEY)
        response = await self.call(node, request, FindCoordinatorResponse, 2)
        check(response.error_code, response.error_message, f"transactional id {transactional_id}")
        return response.node_id

    async def delete_records(self, topic: str, partition: int, before_offset: int) -> None:
        layout = (await self.layouts(await self._responding_node(), topic)).get(partition)
        if layout is None or layout.leader not in self.addresses:
            raise NoBrokerError(f"{topic}-{partition} has no leader")
        records = delete_records.DeleteRecordsPartition(partition_index=partition, offset=before_offset)
        request = delete_records.DeleteRecordsRequest(
            topics=(delete_records.DeleteRecordsTopic(name=topic, partitions=(records,)),), timeout_ms=CHANGE_TIMEOUT_MS
        )
        response = await self.call(layout.leader, request, delete_records.DeleteRecordsResponse, 1)
        check(response.topics[0].partitions[0].error_code, None, f"{topic}-{partition}")

    async def create_topic(self, topic: str, partitions: int, replicas: int, config: Mapping[str, str]) -> None:
        configs = tuple(create_topics.CreatableTopicConfig(name=key, value=value) for key, value in config.items())
        new = create_topics.CreatableTopic(
            name=topic, num_partitions=partitions, replication_factor=replicas, configs=configs
        )
        request = create_topics.CreateTopicsRequest(topics=(new,), timeout_ms=CHANGE_TIMEOUT_MS)
        (found,) = (await self._call_any(request, create_topics.CreateTopicsResponse, 4)).topics
        check(found.error_code, found.error_message, f"topic {topic}")

    async def delete_topic(self, topic: str) -> None:
        request = DeleteTopicsRequest(topic_names=(topic,), timeout_ms=CHANGE_TIMEOUT_MS)
        (found,) = (await self._call_any(request, DeleteTopicsResponse, 3)).responses
        check(found.error_code, None, f"topic {topic}")

    async def delete_group(self, group: str) -> None:
        node = await self.coordinator(await self._responding_node(), group)
        (found,) = (await self.call(node, DeleteGroupsRequest(groups_names=(group,)), DeleteGroupsResponse, 1)).results
        check(found.error_code, None, f"group {group}")

    async def reassign(self, topic: str, partition: int, replicas: Sequence[int]) -> None:
        move = moves.ReassignablePartition(partition_index=partition, replicas=tuple(replicas))
        request = moves.AlterPartitionReassignmentsRequest(
            timeout_ms=CHANGE_TIMEOUT_MS, topics=(moves.ReassignableTopic(name=topic, partitions=(move,)),)
        )
        found = await self._call_any(request, moves.AlterPartitionReassignmentsResponse, 0)
        check(found.error_code, found.error_message, f"{topic}-{partition}")
        moved = found.responses[0].partitions[0]
        check(moved.error_code, moved.error_message, f"{topic}-{partition}")

    async def _responding_node(self) -> int:
        for node in self.addresses:
            if await self.responds(node):
                return node
        raise NoBrokerError(f"no broker responds at {', '.join(self.addresses.values())}")

    async def _call_any(self, request: Request, response: type[R], version: int) -> R:
        return await self.call(await self._responding_node(), request, response, version, CHANGE_TIMEOUT_MS / 1000)
