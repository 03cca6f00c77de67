"""Observes a real cluster over the Kafka protocol.

A client library does not let its caller choose the broker, and would wait for one that is paused.
"""

from collections.abc import Mapping, Sequence
from typing import TypeVar

from ottla.chaos.targets.ports import PartitionLayout
from ottla.client.errors import NoBrokerError
from ottla.client.kafka.client import METADATA_VERSION, TRANSACTION_KEY, KafkaClient, metadata_request
from ottla.client.kafka.errors import raise_for_code
from ottla.cluster.counters import BELOW_ACKS_ALL_KEY
from ottla.wire.messages import create_topics, delete_records, describe_configs, describe_quorum
from ottla.wire.messages.delete_groups import DeleteGroupsRequest, DeleteGroupsResponse
from ottla.wire.messages.delete_topics import DeleteTopicsRequest, DeleteTopicsResponse
from ottla.wire.messages.metadata import MetadataResponse
from ottla.wire.schema import Request, Response

QUERY_TIMEOUT_S = 1.0
CHANGE_TIMEOUT_MS = 15_000
TOPIC_RESOURCE = 2

R = TypeVar("R", bound=Response)


class KafkaTargetAdmin(KafkaClient):
    """Implements TargetAdmin with requests that Apache Kafka has since 3.0."""

    def __init__(self, bootstrap: str = "") -> None:
        super().__init__(bootstrap, timeout_s=QUERY_TIMEOUT_S)

    async def responds(self, node: int) -> bool:
        try:
            await self.metadata(node, ())
        except NoBrokerError:
            return False
        return True

    async def layouts(self, node: int, topic: str) -> dict[int, PartitionLayout]:
        return {
            state.partition_index: PartitionLayout(
                state.leader_id, state.leader_epoch, state.isr_nodes, state.replica_nodes
            )
            for described in (await self.metadata(node, [topic])).topics
            for state in described.partitions
        }

    async def under_replicated_partitions(self) -> set[str]:
        """Return the partitions of all topics that have a replica outside their ISR."""
        metadata = await self._call_any(metadata_request(None), MetadataResponse, METADATA_VERSION)
        return {
            f"{topic.name}-{partition.partition_index}"
            for topic in metadata.topics
            for partition in topic.partitions
            if set(partition.replica_nodes) - set(partition.isr_nodes)
        }

    async def controller(self, node: int) -> tuple[int, int]:
        # The controller in Apache Kafka's Metadata response is a random broker.
        log = describe_quorum.TopicData(topic_name="__cluster_metadata", partitions=(describe_quorum.PartitionData(),))
        request = describe_quorum.DescribeQuorumRequest(topics=(log,))
        response = await self.call(node, request, describe_quorum.DescribeQuorumResponse, 0)
        raise_for_code(response.error_code, None, "the metadata quorum")
        quorum = response.topics[0].partitions[0]
        raise_for_code(quorum.error_code, None, "the metadata quorum")
        return quorum.leader_id, quorum.leader_epoch

    async def coordinator(self, node: int, group: str) -> int:
        return (await self.find_coordinator(node, group, subject=f"group {group}")).node_id

    async def transaction_coordinator(self, node: int, transactional_id: str) -> int:
        subject = f"transactional id {transactional_id}"
        return (await self.find_coordinator(node, transactional_id, TRANSACTION_KEY, subject=subject)).node_id

    async def delete_records(self, topic: str, partition: int, before_offset: int) -> None:
        layout = (await self.layouts(await self._responding_node(), topic)).get(partition)
        if layout is None or layout.leader not in self.addresses:
            raise NoBrokerError(f"{topic}-{partition} has no leader")
        records = delete_records.DeleteRecordsPartition(partition_index=partition, offset=before_offset)
        request = delete_records.DeleteRecordsRequest(
            topics=(delete_records.DeleteRecordsTopic(name=topic, partitions=(records,)),), timeout_ms=CHANGE_TIMEOUT_MS
        )
        response = await self.call(layout.leader, request, delete_records.DeleteRecordsResponse, 1)
        raise_for_code(response.topics[0].partitions[0].error_code, None, f"{topic}-{partition}")

    async def create_topic(self, topic: str, partitions: int, replicas: int, config: Mapping[str, str]) -> None:
        configs = tuple(create_topics.CreatableTopicConfig(name=key, value=value) for key, value in config.items())
        new = create_topics.CreatableTopic(
            name=topic, num_partitions=partitions, replication_factor=replicas, configs=configs
        )
        request = create_topics.CreateTopicsRequest(topics=(new,), timeout_ms=CHANGE_TIMEOUT_MS)
        (result,) = (await self._call_any(request, create_topics.CreateTopicsResponse, 4)).topics
        raise_for_code(result.error_code, result.error_message, f"topic {topic}")

    async def topic_config(self, topic: str) -> dict[str, str]:
        return await self._describe_topic(await self._responding_node(), topic, None, CHANGE_TIMEOUT_MS / 1000)

    async def produces_below_acks_all(self, node: int, topic: str) -> int | None:
        values = await self._describe_topic(node, topic, (BELOW_ACKS_ALL_KEY,), QUERY_TIMEOUT_S)
        return int(values[BELOW_ACKS_ALL_KEY]) if BELOW_ACKS_ALL_KEY in values else None

    async def _describe_topic(
        self, node: int, topic: str, keys: tuple[str, ...] | None, timeout_s: float
    ) -> dict[str, str]:
        resource = describe_configs.DescribeConfigsResource(
            resource_type=TOPIC_RESOURCE, resource_name=topic, configuration_keys=keys
        )
        request = describe_configs.DescribeConfigsRequest(resources=(resource,))
        (result,) = (await self.call(node, request, describe_configs.DescribeConfigsResponse, 2, timeout_s)).results
        raise_for_code(result.error_code, result.error_message, f"topic {topic}")
        return {entry.name: entry.value for entry in result.configs if entry.value is not None}

    async def delete_topic(self, topic: str) -> None:
        request = DeleteTopicsRequest(topic_names=(topic,), timeout_ms=CHANGE_TIMEOUT_MS)
        (result,) = (await self._call_any(request, DeleteTopicsResponse, 3)).responses
        raise_for_code(result.error_code, None, f"topic {topic}")

    async def delete_group(self, group: str) -> None:
        node = await self.coordinator(await self._responding_node(), group)
        (result,) = (await self.call(node, DeleteGroupsRequest(groups_names=(group,)), DeleteGroupsResponse, 1)).results
        raise_for_code(result.error_code, None, f"group {group}")

    async def reassign(self, topic: str, partition: int, replicas: Sequence[int]) -> None:
        await self.alter_reassignment(await self._responding_node(), topic, partition, replicas)

    async def _responding_node(self) -> int:
        for node in self.addresses:
            if await self.responds(node):
                return node
        raise NoBrokerError(f"no broker responds at {', '.join(self.addresses.values())}")

    async def _call_any(self, request: Request, response_type: type[R], version: int) -> R:
        return await self.call(await self._responding_node(), request, response_type, version, CHANGE_TIMEOUT_MS / 1000)
