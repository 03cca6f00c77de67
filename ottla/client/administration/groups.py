"""Requests about consumer groups and share groups."""

from collections.abc import Collection, Mapping, Sequence

import grpc.aio

from ottla.client.administration.calls import AdminCalls
from ottla.client.coordinator_link import CoordinatorLink
from ottla.client.errors import BrokerError, raise_error, refused
from ottla.client.group_lookup import MAX_WAIT_S
from ottla.client.group_offsets import CommitAs, GroupOffsets
from ottla.client.randomness import new_random
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.v1 import common_pb2, groups_pb2


async def describe_group(calls: AdminCalls, group_id: str) -> groups_pb2.DescribedGroup:
    request = groups_pb2.DescribeGroupsRequest(group_ids=[group_id])
    reply = await _link(calls, group_id).call(
        lambda stub, timeout: stub.DescribeGroups(request, timeout=timeout),
        lambda response: refused(response.groups[0]),
        max_wait_s=MAX_WAIT_S,
    )
    return reply.groups[0]


async def describe_queue(calls: AdminCalls, group_id: str) -> groups_pb2.DescribeQueueResponse:
    request = groups_pb2.DescribeQueueRequest(group_id=group_id)
    calls.view.check_cluster()
    try:
        return await calls.view.ask_groups(
            lambda stub, timeout: stub.DescribeQueue(request, timeout=timeout), timeout_s=MAX_WAIT_S
        )
    except grpc.aio.AioRpcError as error:
        if error.code() is grpc.StatusCode.UNIMPLEMENTED:
            # This node of a cluster that is being upgraded knows no figure yet.
            return groups_pb2.DescribeQueueResponse()
        raise BrokerError.of_call(error) from error


async def delete_group(calls: AdminCalls, group_id: str) -> dict[str, str]:
    request = groups_pb2.DeleteGroupsRequest(group_ids=[group_id])
    reply = await _link(calls, group_id).call(
        lambda stub, timeout: stub.DeleteGroups(request, timeout=timeout),
        lambda response: refused(response.groups[0]),
        max_wait_s=MAX_WAIT_S,
    )
    return {topic.name: topic.reason for topic in reply.groups[0].kept_topics}


async def group_offsets(
    calls: AdminCalls, group_id: str, partitions: Collection[TopicPartition] | None
) -> dict[TopicPartition, OffsetAndMetadata | None]:
    offsets = GroupOffsets(_link(calls, group_id), group_id, allow_share_group=True)
    return await offsets.committed(partitions, MAX_WAIT_S)


async def alter_group_offsets(
    calls: AdminCalls, group_id: str, offsets: Mapping[tuple[str, int], int | OffsetAndMetadata]
) -> None:
    to_commit = {
        TopicPartition(*topic_partition): offset if isinstance(offset, OffsetAndMetadata) else OffsetAndMetadata(offset)
        for topic_partition, offset in offsets.items()
    }
    await GroupOffsets(_link(calls, group_id), group_id, allow_share_group=True).commit(
        to_commit, CommitAs(), MAX_WAIT_S
    )


async def delete_group_offsets(
    calls: AdminCalls, group_id: str, partitions: Sequence[tuple[str, int]]
) -> dict[TopicPartition, BrokerError | None]:
    request = groups_pb2.DeleteOffsetsRequest(
        group_id=group_id,
        partitions=[common_pb2.TopicPartition(topic=topic, partition=partition) for topic, partition in partitions],
    )
    reply = await _link(calls, group_id).call(
        lambda stub, timeout: stub.DeleteOffsets(request, timeout=timeout), refused, max_wait_s=MAX_WAIT_S
    )
    return {TopicPartition(offset.topic, offset.partition): refused(offset) for offset in reply.offsets}


async def remove_members(calls: AdminCalls, group_id: str, members: Sequence[groups_pb2.LeavingMember]) -> None:
    request = groups_pb2.LeaveGroupRequest(group_id=group_id, members=members)
    reply = await _link(calls, group_id).call(
        lambda stub, timeout: stub.LeaveGroup(request, timeout=timeout), refused, max_wait_s=MAX_WAIT_S
    )
    for member in reply.members:
        raise_error(member)


def _link(calls: AdminCalls, group_id: str) -> CoordinatorLink:
    return CoordinatorLink(calls.view, group_id, new_random())
