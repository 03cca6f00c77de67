"""Requests about consumer groups and share groups."""

from collections.abc import Callable, Collection, Mapping, Sequence

import grpc.aio

from ottla.client.administration.calls import TIMEOUT_S, AdminCalls
from ottla.client.coordinator_link import CoordinatorLink
from ottla.client.errors import BrokerError, ClientError, raise_error, refused
from ottla.client.group_lookup import MAX_WAIT_S
from ottla.client.group_offsets import CommitAs, GroupOffsets
from ottla.client.randomness import new_random
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.common.durations import Duration, DurationError, milliseconds
from ottla.v1 import common_pb2, groups_pb2, groups_pb2_grpc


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


async def pause_group(calls: AdminCalls, group_id: str, duration: Duration | None) -> groups_pb2.GroupPause:
    duration_ms = 0 if duration is None else milliseconds(duration, "duration")
    if duration is not None and not duration_ms:
        raise DurationError(
            f"duration={duration!r} is too short: use at least 1 ms, or None for a pause without an end"
        )
    request = groups_pb2.PauseGroupRequest(group_id=group_id, duration_ms=duration_ms)
    return (await _control(calls, lambda stub: stub.PauseGroup, request)).pause


async def resume_group(calls: AdminCalls, group_id: str) -> groups_pb2.GroupPause | None:
    response = await _control(calls, lambda stub: stub.ResumeGroup, groups_pb2.ResumeGroupRequest(group_id=group_id))
    return response.ended if response.HasField("ended") else None


async def limit_group(calls: AdminCalls, group_id: str, per_second: int | None, in_progress: int | None) -> None:
    request = groups_pb2.LimitGroupRequest(
        group_id=group_id, max_deliveries_per_second=per_second, max_in_progress=in_progress
    )
    await _control(calls, lambda stub: stub.LimitGroup, request)


async def plan_purge(calls: AdminCalls, group_id: str, topic: str | None) -> groups_pb2.PlanPurgeResponse:
    if topic == "":
        # Usually a variable that is not set, and on the wire it would mean all topics.
        raise ClientError("the topic's name is empty: name one, or leave it out to purge all topics of the group")
    request = groups_pb2.PlanPurgeRequest(group_id=group_id, topic=topic or "")
    return await _control(calls, lambda stub: stub.PlanPurge, request)


async def purge_group(calls: AdminCalls, group_id: str, plan: groups_pb2.PlanPurgeResponse) -> None:
    await _control(calls, lambda stub: stub.PurgeGroup, groups_pb2.PurgeGroupRequest(group_id=group_id, plan=plan.plan))


async def _control[Request, Reply](
    calls: AdminCalls,
    method: Callable[[groups_pb2_grpc.GroupServiceAsyncStub], grpc.aio.UnaryUnaryMultiCallable[Request, Reply]],
    request: Request,
) -> Reply:
    calls.view.check_cluster()
    try:
        return await calls.view.ask_groups(
            lambda stub, timeout: method(stub)(request, timeout=timeout), timeout_s=TIMEOUT_S
        )
    except grpc.aio.AioRpcError as error:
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
