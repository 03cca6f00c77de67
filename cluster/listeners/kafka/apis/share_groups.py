"""The members and the administration of share groups over the Kafka protocol (KIP-932)."""

from collections.abc import Mapping
from uuid import UUID

from msgspec.structs import asdict

from ottla.cluster.event_loop.yield_budget import YieldBudget, collect_in_pieces
from ottla.cluster.groups.offsets import OffsetPartition
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.groups.share.state import ASSIGNOR, ShareMember
from ottla.cluster.listeners.kafka.apis.group_admin import GROUP_OPERATIONS
from ottla.cluster.listeners.kafka.apis.groups import KafkaGroups
from ottla.cluster.listeners.kafka.request import Client, error_fields
from ottla.cluster.security.authorization.requirements import GROUP
from ottla.cluster.shares.groups import ShareGroupService
from ottla.cluster.shares.messages import SharePartitionOffsets
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.records import NIL_ID
from ottla.kraft.metadata_cache import Metadata
from ottla.wire.messages import alter_share_group_offsets as altering
from ottla.wire.messages import delete_share_group_offsets as deleting
from ottla.wire.messages import describe_share_group_offsets as describing
from ottla.wire.messages.share_group_describe import (
    Assignment,
    DescribedGroup,
    Member,
    ShareGroupDescribeRequest,
    ShareGroupDescribeResponse,
    TopicPartitions,
)
from ottla.wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse


class KafkaShareGroups:
    """Answers the requests to the coordinator of a share group. `members` tracks the connections of all members."""

    def __init__(self, groups: ShareGroupService, members: KafkaGroups, metadata: Metadata) -> None:
        self._groups = groups
        self._members = members
        self._metadata = metadata

    async def heartbeat(self, client: Client, request: ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatResponse:
        """Answer ShareGroupHeartbeat."""
        member = MemberClient(client.caller.client_id, f"/{client.caller.host}")
        try:
            response = await self._groups.heartbeat(client.caller, request, member)
        except OttlaError as error:
            return ShareGroupHeartbeatResponse(**error_fields(error))
        self._members.heartbeat_answered(client, request.group_id, request.member_id, request.member_epoch)
        return response

    async def describe(self, client: Client, request: ShareGroupDescribeRequest) -> ShareGroupDescribeResponse:
        """Answer ShareGroupDescribe."""
        groups, yield_budget = [], YieldBudget()
        for group_id in dict.fromkeys(request.group_ids):
            await yield_budget.pause()
            try:
                state = await self._groups.describe(client.caller, group_id)
            except OttlaError as error:
                groups.append(DescribedGroup(group_id=group_id, **error_fields(error)))
                continue
            members = (self._member(*member) for member in state.members.items())
            group = DescribedGroup(
                group_id=group_id,
                group_state=state.phase,
                group_epoch=state.epoch,
                assignment_epoch=state.epoch,
                assignor_name=ASSIGNOR,
                members=await collect_in_pieces(members, yield_budget),
            )
            if request.include_authorized_operations:
                rights = self._groups.rights(client.caller, "ShareGroupDescribe")
                group.authorized_operations = rights.operations(GROUP, group_id, GROUP_OPERATIONS)
            groups.append(group)
        return ShareGroupDescribeResponse(groups=tuple(groups))

    def _member(self, member_id: str, member: ShareMember) -> Member:
        assigned = []
        for partitions in member.assignment.assigned_partitions:
            topic = self._metadata.image.topics_by_id.get(partitions.topic_id or NIL_ID)
            # The caller's rights were checked for the subscribed topics.
            if topic is not None and topic.name in member.subscription.subscribed_topic_names:
                assigned.append(TopicPartitions(topic_name=topic.name, **asdict(partitions)))
        return Member(
            member_id=member_id,
            member_epoch=member.assignment.member_epoch,
            assignment=Assignment(topic_partitions=tuple(assigned)),
            **asdict(member.subscription),
        )

    async def describe_offsets(
        self, client: Client, request: describing.DescribeShareGroupOffsetsRequest
    ) -> describing.DescribeShareGroupOffsetsResponse:
        """Answer DescribeShareGroupOffsets."""
        groups, yield_budget = [], YieldBudget()
        listed: set[str] = set()
        for group in request.groups:
            await yield_budget.pause()
            if group.topics is None:
                # A small request must not cause a huge response.
                if group.group_id in listed:
                    continue
                listed.add(group.group_id)
            response = describing.DescribeShareGroupOffsetsResponseGroup(group_id=group.group_id)
            groups.append(response)
            named = None
            if group.topics is not None:
                named = (
                    OffsetPartition(topic.topic_name, index) for topic in group.topics for index in topic.partitions
                )
            try:
                results = await self._groups.offsets(client.caller, group.group_id, named)
            except OttlaError as error:
                response.error_code, response.error_message = error.code, str(error)
                continue
            topics = []
            for name, partitions in (await _by_topic(results)).items():
                entries = (_described_offsets(index, result) for index, result in partitions.items())
                topics.append(
                    describing.DescribeShareGroupOffsetsResponseTopic(
                        topic_name=name,
                        topic_id=self._topic_id(name, next(iter(partitions.values()))),
                        partitions=await collect_in_pieces(entries, yield_budget),
                    )
                )
            response.topics = tuple(topics)
        return describing.DescribeShareGroupOffsetsResponse(groups=tuple(groups))

    async def alter_offsets(
        self, client: Client, request: altering.AlterShareGroupOffsetsRequest
    ) -> altering.AlterShareGroupOffsetsResponse:
        """Answer AlterShareGroupOffsets."""
        offsets = await collect_in_pieces(
            (OffsetPartition(topic.topic_name, partition.partition_index), partition.start_offset)
            for topic in request.topics
            for partition in topic.partitions
        )
        try:
            errors = await self._groups.reset_offsets(client.caller, request.group_id, dict(offsets))
        except OttlaError as error:
            return altering.AlterShareGroupOffsetsResponse(**error_fields(error))
        topics, yield_budget = [], YieldBudget()
        for name, partitions in (await _by_topic(errors)).items():
            entries = (
                altering.AlterShareGroupOffsetsResponsePartition(partition_index=index, **error_fields(failure))
                for index, failure in partitions.items()
            )
            topics.append(
                altering.AlterShareGroupOffsetsResponseTopic(
                    topic_name=name,
                    topic_id=self._topic_id(name, next(iter(partitions.values()))),
                    partitions=await collect_in_pieces(entries, yield_budget),
                )
            )
        return altering.AlterShareGroupOffsetsResponse(responses=tuple(topics))

    async def delete_offsets(
        self, client: Client, request: deleting.DeleteShareGroupOffsetsRequest
    ) -> deleting.DeleteShareGroupOffsetsResponse:
        """Answer DeleteShareGroupOffsets."""
        names = [topic.topic_name for topic in request.topics]
        try:
            errors = await self._groups.delete_offsets(client.caller, request.group_id, names)
        except OttlaError as error:
            return deleting.DeleteShareGroupOffsetsResponse(**error_fields(error))
        return deleting.DeleteShareGroupOffsetsResponse(
            responses=await collect_in_pieces(
                deleting.DeleteShareGroupOffsetsResponseTopic(
                    topic_name=name, topic_id=self._topic_id(name, failure), **error_fields(failure)
                )
                for name, failure in errors.items()
            )
        )

    def _topic_id(self, name: str, result: object) -> UUID | None:
        """Return the id of a topic, unless a result says that the caller must not know whether it exists."""
        topic = self._metadata.image.topics_by_name.get(name)
        is_denied = isinstance(result, OttlaError) and result.code is ErrorCode.TOPIC_AUTHORIZATION_FAILED
        return None if topic is None or is_denied else topic.topic_id


async def _by_topic[ResultT](results: Mapping[OffsetPartition, ResultT]) -> dict[str, dict[int, ResultT]]:
    topics: dict[str, dict[int, ResultT]] = {}
    yield_budget = YieldBudget()
    for (name, index), result in results.items():
        await yield_budget.pause()
        topics.setdefault(name, {})[index] = result
    return topics


def _described_offsets(
    index: int, result: SharePartitionOffsets | OttlaError
) -> describing.DescribeShareGroupOffsetsResponsePartition:
    error, offsets = (result, SharePartitionOffsets()) if isinstance(result, OttlaError) else (None, result)
    return describing.DescribeShareGroupOffsetsResponsePartition(
        partition_index=index,
        start_offset=offsets.start_offset,
        leader_epoch=offsets.leader_epoch,
        lag=offsets.lag,
        **error_fields(error),
    )
