"""Administers a cluster of Ottla or Apache Kafka over the Kafka protocol.

A client library does not let its caller choose the broker, and would wait for one that is paused.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

from ottla.client.consumer_protocol import read_partitions
from ottla.client.group_description import GroupDescription, MemberDescription
from ottla.client.kafka.client import REQUEST_TIMEOUT_S, KafkaClient
from ottla.client.kafka.errors import raise_for_code
from ottla.client.records import TopicPartition
from ottla.common.clock import wall_ms
from ottla.errors import ErrorCode
from ottla.wire.messages import alter_partition_reassignments as reassignments
from ottla.wire.messages import create_topics, delete_records, describe_configs, elect_leaders, list_offsets
from ottla.wire.messages.api_versions import ApiVersionsRequest, ApiVersionsResponse
from ottla.wire.messages.consumer_group_describe import (
    Assignment,
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
)
from ottla.wire.messages.delete_groups import DeleteGroupsRequest, DeleteGroupsResponse
from ottla.wire.messages.delete_topics import DeleteTopicsRequest, DeleteTopicsResponse
from ottla.wire.messages.describe_groups import DescribeGroupsRequest, DescribeGroupsResponse
from ottla.wire.messages.offset_fetch import OffsetFetchRequest, OffsetFetchResponse
from ottla.wire.schema import Request, Response

EARLIEST, LATEST = -2, -1
"""The timestamps with which ListOffsets asks for the two ends of a log."""
_TIMEOUT_MS = int(REQUEST_TIMEOUT_S * 1000)
_TOPIC_RESOURCE = 2


class KafkaAdmin(KafkaClient):
    """Sends each request once. An error in the response raises BrokerError, whose message names the subject."""

    async def ask[R: Response](
        self, node: int, request: Request, response_type: type[R], version: int, subject: str
    ) -> R:
        """Send a request that may take long. Raises the error of the whole response, but not those of its parts."""
        response = await self.call(node, request, response_type, version, REQUEST_TIMEOUT_S)
        _check(response, subject)
        return response

    async def create_topic(
        self, controller: int, topic: str, partitions: int, replicas: int, config: Mapping[str, str]
    ) -> None:
        """Create a topic. Other brokers than this one may not know it yet."""
        configs = tuple(create_topics.CreatableTopicConfig(name=key, value=value) for key, value in config.items())
        new = create_topics.CreatableTopic(
            name=topic, num_partitions=partitions, replication_factor=replicas, configs=configs
        )
        request = create_topics.CreateTopicsRequest(topics=(new,), timeout_ms=_TIMEOUT_MS)
        subject = f"topic {topic}"
        _check((await self.ask(controller, request, create_topics.CreateTopicsResponse, 4, subject)).topics[0], subject)

    async def delete_topic(self, controller: int, topic: str) -> None:
        """Delete a topic."""
        request, subject = DeleteTopicsRequest(topic_names=(topic,), timeout_ms=_TIMEOUT_MS), f"topic {topic}"
        _check((await self.ask(controller, request, DeleteTopicsResponse, 3, subject)).responses[0], subject)

    async def topic_configs(
        self, node: int, topics: Sequence[str], keys: tuple[str, ...] | None = None, timeout_s: float | None = None
    ) -> dict[str, Sequence[describe_configs.DescribeConfigsResourceResult]]:
        """Return the settings of each topic, also the inherited ones. Without `keys`, these are all."""
        resources = tuple(
            describe_configs.DescribeConfigsResource(
                resource_type=_TOPIC_RESOURCE, resource_name=topic, configuration_keys=keys
            )
            for topic in topics
        )
        request = describe_configs.DescribeConfigsRequest(resources=resources)
        response = await self.call(node, request, describe_configs.DescribeConfigsResponse, 2, timeout_s)
        for result in response.results:
            _check(result, f"the settings of topic {result.resource_name}")
        return {result.resource_name: result.configs for result in response.results}

    async def reassign(self, controller: int, topic: str, partition: int, replicas: Sequence[int]) -> None:
        """Start moving a partition to these replicas."""
        target = reassignments.ReassignablePartition(partition_index=partition, replicas=tuple(replicas))
        request = reassignments.AlterPartitionReassignmentsRequest(
            timeout_ms=_TIMEOUT_MS, topics=(reassignments.ReassignableTopic(name=topic, partitions=(target,)),)
        )
        subject = f"{topic}-{partition}"
        response = await self.ask(controller, request, reassignments.AlterPartitionReassignmentsResponse, 0, subject)
        _check(response.responses[0].partitions[0], subject)

    async def elect_preferred_leader(self, controller: int, topic: str, partition: int) -> None:
        """Make the first replica the leader, unless it already is."""
        named = (elect_leaders.TopicPartitions(topic=topic, partitions=(partition,)),)
        request, subject = elect_leaders.ElectLeadersRequest(topic_partitions=named), f"{topic}-{partition}"
        response = await self.ask(controller, request, elect_leaders.ElectLeadersResponse, 1, subject)
        result = response.replica_election_results[0].partition_result[0]
        if result.error_code != ErrorCode.ELECTION_NOT_NEEDED:
            _check(result, subject)

    async def delete_records(self, leader: int, topic: str, partition: int, before_offset: int) -> None:
        """Delete the oldest records of a partition."""
        records = delete_records.DeleteRecordsPartition(partition_index=partition, offset=before_offset)
        request = delete_records.DeleteRecordsRequest(
            topics=(delete_records.DeleteRecordsTopic(name=topic, partitions=(records,)),), timeout_ms=_TIMEOUT_MS
        )
        response = await self.call(leader, request, delete_records.DeleteRecordsResponse, 1)
        _check(response.topics[0].partitions[0], f"{topic}-{partition}")

    async def offsets(self, leaders: Mapping[TopicPartition, int], timestamp: int) -> dict[TopicPartition, int]:
        """Ask the leaders of partitions for their EARLIEST or LATEST offsets, with one request for each topic."""
        asked: defaultdict[tuple[int, str], list[list_offsets.ListOffsetsPartition]] = defaultdict(list)
        for (topic, number), leader in leaders.items():
            asked[leader, topic].append(list_offsets.ListOffsetsPartition(partition_index=number, timestamp=timestamp))
        offsets = {}
        for (leader, topic), partitions in asked.items():
            topics = (list_offsets.ListOffsetsTopic(name=topic, partitions=tuple(partitions)),)
            request = list_offsets.ListOffsetsRequest(replica_id=-1, topics=topics)
            for found in (await self.call(leader, request, list_offsets.ListOffsetsResponse, 2)).topics[0].partitions:
                _check(found, f"{topic}-{found.partition_index}")
                offsets[TopicPartition(topic, found.partition_index)] = found.offset
        return offsets

    async def delete_group(self, coordinator: int, group: str) -> None:
        """Delete a group that has no members."""
        response = await self.call(coordinator, DeleteGroupsRequest(groups_names=(group,)), DeleteGroupsResponse, 1)
        _check(response.results[0], f"group {group}")

    async def committed(self, coordinator: int, group: str) -> dict[TopicPartition, int]:
        """Return all offsets that a group has committed."""
        request, offsets = OffsetFetchRequest(group_id=group, topics=None), {}
        for topic in (await self.ask(coordinator, request, OffsetFetchResponse, 5, f"group {group}")).topics:
            for partition in topic.partitions:
                _check(partition, f"group {group}")
                offsets[TopicPartition(topic.name, partition.partition_index)] = partition.committed_offset
        return offsets

    async def describe_group(self, coordinator: int, group: str) -> GroupDescription | None:
        """Describe a group of either protocol, without its partitions and epochs. None if it does not exist."""
        # A broker closes the connection after a request that it does not know.
        apis = (await self.ask(coordinator, ApiVersionsRequest(), ApiVersionsResponse, 0, "ApiVersions")).api_keys
        if any(api.api_key == ConsumerGroupDescribeRequest.API_KEY for api in apis):
            request = ConsumerGroupDescribeRequest(group_ids=(group,))
            (found,) = (await self.call(coordinator, request, ConsumerGroupDescribeResponse, 0)).groups
            if found.error_code not in (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.UNSUPPORTED_VERSION):
                _check(found, f"group {group}")
                members = tuple(
                    MemberDescription(
                        member.member_id,
                        member.instance_id or "",
                        member.client_id,
                        member.client_host,
                        _assigned(member.assignment),
                        "consumer",
                        target=_assigned(member.target_assignment),
                    )
                    for member in found.members
                )
                state, assignor = found.group_state, found.assignor_name
                return GroupDescription(group, state, "consumer", assignor, coordinator, members, (), -1, wall_ms())
        return await self._describe_classic_group(coordinator, group)

    async def _describe_classic_group(self, coordinator: int, group: str) -> GroupDescription | None:
        request = DescribeGroupsRequest(groups=(group,))
        (found,) = (await self.call(coordinator, request, DescribeGroupsResponse, 4)).groups
        _check(found, f"group {group}")
        if found.group_state == "Dead":
            return None
        members = tuple(
            MemberDescription(
                member.member_id,
                member.group_instance_id or "",
                member.client_id,
                member.client_host,
                read_partitions(found.protocol_type, member.member_assignment),
            )
            for member in found.members
        )
        state, assignor = found.group_state, found.protocol_data
        return GroupDescription(group, state, "classic", assignor, coordinator, members, (), -1, wall_ms())


def _check(result: Any, subject: str) -> None:
    """Raise the error of a response or of one of its parts. Not all of them have a code, or a message."""
    raise_for_code(getattr(result, "error_code", 0), getattr(result, "error_message", None), subject)


def _assigned(assignment: Assignment) -> tuple[TopicPartition, ...]:
    topics = assignment.topic_partitions
    return tuple(TopicPartition(topic.topic_name, number) for topic in topics for number in topic.partitions)
