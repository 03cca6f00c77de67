"""Describes the groups of an external cluster: members and committed offsets, with the offsets of the partitions."""

import time
from collections.abc import Iterable

from confluent_kafka import ConsumerGroupState, ConsumerGroupTopicPartitions, ConsumerGroupType
from confluent_kafka.admin import AdminClient, MemberAssignment  # type: ignore[attr-defined]
from confluent_kafka.admin import MemberDescription as KafkaMemberDescription  # type: ignore[attr-defined]

from ottla.client.group_description import GroupDescription, MemberDescription, PartitionDescription
from ottla.client.kafka.errors import retry_while_unavailable
from ottla.client.records import TopicPartition
from ottla.test_cluster.outside.partitions import EARLIEST, LATEST, Partitions, completed

ATTEMPT_TIMEOUT_S = 3.0
"""How long one attempt may take. While a new cluster has no coordinators yet, librdkafka 2.16 asks for one three times
within a fraction of a second, and then only waits for its timeout.
"""
STATES = {
    ConsumerGroupState.PREPARING_REBALANCING: "PreparingRebalance",
    ConsumerGroupState.COMPLETING_REBALANCING: "CompletingRebalance",
    ConsumerGroupState.STABLE: "Stable",
    ConsumerGroupState.EMPTY: "Empty",
    # librdkafka does not know the states that only KIP-848 groups have: this one and, for a moment, "Assigning".
    ConsumerGroupState.UNKNOWN: "Reconciling",
}
"""Kafka's names of the states."""


class Groups:
    """Describes groups of both protocols. Raises BrokerError if a broker refuses a request."""

    def __init__(self, admin: AdminClient, partitions: Partitions) -> None:
        self._admin = admin
        self._partitions = partitions

    async def facts(self, group_id: str) -> GroupDescription | None:
        """Describe a group. Returns None when it does not exist. The epochs of KIP-848 groups are unknown."""

        async def attempt() -> GroupDescription | None:
            subject = f"group {group_id}"
            groups = self._admin.describe_consumer_groups([group_id], request_timeout=ATTEMPT_TIMEOUT_S)
            description = await completed(groups[group_id], subject)
            if description.state is ConsumerGroupState.DEAD:
                return None
            groups_to_list = [ConsumerGroupTopicPartitions(group_id)]
            offsets = self._admin.list_consumer_group_offsets(groups_to_list, request_timeout=ATTEMPT_TIMEOUT_S)
            positions = (await completed(offsets[group_id], subject)).topic_partitions
            committed = {TopicPartition(position.topic, position.partition): position.offset for position in positions}
            kind = "consumer" if description.type is ConsumerGroupType.CONSUMER else "classic"
            members = tuple(_member(kind, position) for position in description.members)
            return GroupDescription(
                group_id,
                STATES[description.state],
                kind,
                description.partition_assignor,
                description.coordinator.id,
                members,
                await self._facts(committed, members),
                -1,
                time.time_ns() // 1_000_000,
            )

        return await retry_while_unavailable(attempt)

    async def _facts(
        self, committed: dict[TopicPartition, int], members: Iterable[MemberDescription]
    ) -> tuple[PartitionDescription, ...]:
        readers = {topic_partition: member for member in members for topic_partition in member.partitions}
        partitions = sorted({*committed, *readers})
        leaders = await self._partitions.known({key.topic for key in partitions})
        led = [key for key in partitions if key in leaders and leaders[key].leader >= 0]
        begins = await self._partitions.offsets(led, EARLIEST)
        ends = await self._partitions.offsets(led, LATEST)
        return tuple(
            PartitionDescription(
                topic_partition,
                committed.get(topic_partition, -1),
                -1,
                begins.get(topic_partition, -1),
                ends.get(topic_partition, -1),
                leaders[topic_partition].leader if topic_partition in leaders else -1,
                topic_partition in leaders,
                readers.get(topic_partition),
            )
            for topic_partition in partitions
        )


def _member(kind: str, member: KafkaMemberDescription) -> MemberDescription:
    return MemberDescription(
        member.member_id,
        member.group_instance_id or "",
        member.client_id,
        member.host,
        _assigned(member.assignment),
        kind,
        target=_assigned(member.target_assignment) if member.target_assignment else None,
    )


def _assigned(assignment: MemberAssignment) -> tuple[TopicPartition, ...]:
    return tuple(TopicPartition(partition.topic, partition.partition) for partition in assignment.topic_partitions)
