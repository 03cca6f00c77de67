"""Observes and changes a real cluster over the Kafka protocol, through a node that responds."""

from collections.abc import Mapping, Sequence

from ottla.chaos.targets.ports import PartitionLayout
from ottla.client.errors import NoBrokerError
from ottla.client.kafka.admin import KafkaAdmin
from ottla.client.kafka.client import METADATA_VERSION, REQUEST_TIMEOUT_S, TRANSACTION_KEY, metadata_request
from ottla.client.kafka.errors import raise_for_code
from ottla.cluster.counters import BELOW_ACKS_ALL_KEY
from ottla.wire.messages import describe_quorum
from ottla.wire.messages.metadata import MetadataResponse

QUERY_TIMEOUT_S = 1.0


class KafkaTargetAdmin:
    """Implements TargetAdmin with requests that Apache Kafka has since 3.0."""

    def __init__(self, bootstrap: str = "") -> None:
        self.client = KafkaAdmin(bootstrap, timeout_s=QUERY_TIMEOUT_S)

    async def responds(self, node: int) -> bool:
        try:
            await self.client.metadata(node, ())
        except NoBrokerError:
            return False
        return True

    async def layouts(self, node: int, topic: str) -> dict[int, PartitionLayout]:
        return {
            state.partition_index: PartitionLayout(
                state.leader_id, state.leader_epoch, state.isr_nodes, state.replica_nodes
            )
            for described in (await self.client.metadata(node, [topic])).topics
            for state in described.partitions
        }

    async def under_replicated_partitions(self) -> set[str]:
        """Return the partitions of all topics that have a replica outside their ISR."""
        metadata = await self.client.ask(
            await self._responding_node(), metadata_request(None), MetadataResponse, METADATA_VERSION, "Metadata"
        )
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
        response = await self.client.call(node, request, describe_quorum.DescribeQuorumResponse, 0)
        raise_for_code(response.error_code, None, "the metadata quorum")
        quorum = response.topics[0].partitions[0]
        raise_for_code(quorum.error_code, None, "the metadata quorum")
        return quorum.leader_id, quorum.leader_epoch

    async def coordinator(self, node: int, group: str) -> int:
        return (await self.client.find_coordinator(node, group, subject=f"group {group}")).node_id

    async def transaction_coordinator(self, node: int, transactional_id: str) -> int:
        subject = f"transactional id {transactional_id}"
        return (await self.client.find_coordinator(node, transactional_id, TRANSACTION_KEY, subject=subject)).node_id

    async def delete_records(self, topic: str, partition: int, before_offset: int) -> None:
        layout = (await self.layouts(await self._responding_node(), topic)).get(partition)
        if layout is None or layout.leader not in self.client.addresses:
            raise NoBrokerError(f"{topic}-{partition} has no leader")
        await self.client.delete_records(layout.leader, topic, partition, before_offset)

    async def create_topic(self, topic: str, partitions: int, replicas: int, config: Mapping[str, str]) -> None:
        await self.client.create_topic(await self._responding_node(), topic, partitions, replicas, config)

    async def topic_config(self, topic: str) -> dict[str, str]:
        configs = await self.client.topic_configs(await self._responding_node(), [topic], None, REQUEST_TIMEOUT_S)
        return {entry.name: entry.value for entry in configs[topic] if entry.value is not None}

    async def produces_below_acks_all(self, node: int, topic: str) -> int | None:
        entries = (await self.client.topic_configs(node, [topic], (BELOW_ACKS_ALL_KEY,)))[topic]
        return next((int(entry.value) for entry in entries if entry.name == BELOW_ACKS_ALL_KEY and entry.value), None)

    async def delete_topic(self, topic: str) -> None:
        await self.client.delete_topic(await self._responding_node(), topic)

    async def delete_group(self, group: str) -> None:
        await self.client.delete_group(await self.coordinator(await self._responding_node(), group), group)

    async def reassign(self, topic: str, partition: int, replicas: Sequence[int]) -> None:
        await self.client.reassign(await self._responding_node(), topic, partition, replicas)

    async def _responding_node(self) -> int:
        for node in self.client.addresses:
            if await self.responds(node):
                return node
        raise NoBrokerError(f"no broker responds at {', '.join(self.client.addresses.values())}")
