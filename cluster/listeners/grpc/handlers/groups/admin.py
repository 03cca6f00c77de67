"""DescribeGroups, DeleteGroups and DeleteOffsets, which every node accepts.

A node first answers a call itself, and then asks the coordinators about the groups for which it got NOT_COORDINATOR.
It asks only once, because a repeated deletion would report that the group does not exist. If a coordinator does not
answer, the client gets NOT_COORDINATOR.

The guards of the client's listener check the request and filter the response. The coordinator checks the client's right
for the group again.
"""

import asyncio
import math
from collections.abc import Callable, Sequence

import msgspec

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.event_loop.yield_budget import YieldBudget, collect_in_pieces
from ottla.cluster.failover.advertised_metadata import AdvertisedMetadata
from ottla.cluster.groups.kind import CLASSIC, GroupView
from ottla.cluster.groups.offsets import OffsetPartition
from ottla.cluster.groups.views import ConsumerGroupView
from ottla.cluster.listeners.grpc.calls import Call
from ottla.cluster.listeners.grpc.errors import to_proto
from ottla.cluster.listeners.grpc.handlers.groups.consumer_groups import described_consumer
from ottla.cluster.listeners.grpc.handlers.groups.controls import controls_message
from ottla.cluster.listeners.grpc.handlers.groups.share_groups import delete_start_offsets, described_share_group
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.coordinator_locator import CoordinatorTopic
from ottla.cluster.services.groups import GroupService
from ottla.cluster.shares.groups import ShareGroupService
from ottla.errors import OttlaError
from ottla.v1 import common_pb2
from ottla.v1 import groups_pb2 as pb

KEPT_TOPICS_S = 5.0
"""How long DeleteGroups waits for the deletion of retry logs, which continues afterwards."""
FORWARD_TIMEOUT_S = 10.0


class DescribeGroups(msgspec.Struct, frozen=True, tag=True):
    """Describes groups."""

    caller: Caller
    group_ids: Sequence[str]


class DeleteGroups(msgspec.Struct, frozen=True, tag=True):
    """Deletes groups, and waits up to `wait_s` for the deletion of their retry logs."""

    caller: Caller
    group_ids: Sequence[str]
    wait_s: float


class DeleteOffsets(msgspec.Struct, frozen=True, tag=True):
    """Deletes offsets of a group."""

    caller: Caller
    group_id: str
    partitions: list[OffsetPartition]


GroupQuery = DescribeGroups | DeleteGroups | DeleteOffsets
GROUP_ADMIN: RpcMethod[GroupQuery, bytes] = RpcMethod("GroupAdmin", GroupQuery, bytes, TrafficClass.CLIENTS)
"""Sent to the coordinator of the groups. The reply is the serialized gRPC response."""


class GrpcGroupAdmin:
    """Serves all listeners of a node, and the calls that other nodes forward."""

    def __init__(
        self,
        groups: GroupService,
        shares: ShareGroupService,
        topic: CoordinatorTopic,
        metadata: AdvertisedMetadata,
        peers: PeerRpc,
    ) -> None:
        self._groups = groups
        self._shares = shares
        self._topic = topic
        self._metadata = metadata
        self._nodes = peers.register(GROUP_ADMIN, self)

    async def describe_groups(self, call: Call, group_ids: Sequence[str]) -> pb.DescribeGroupsResponse:
        """Describe groups of any coordinators."""
        response = await self._describe_groups(call.caller, group_ids)
        await self._complete(call, response, lambda others: DescribeGroups(call.caller, others))
        return response

    async def delete_groups(self, call: Call, group_ids: Sequence[str]) -> pb.DeleteGroupsResponse:
        """Delete groups of any coordinators."""
        response = await self._delete_groups(call.caller, group_ids, _kept_topics_wait_s(call))
        await self._complete(
            call, response, lambda others: DeleteGroups(call.caller, others, _kept_topics_wait_s(call))
        )
        return response

    async def delete_offsets(
        self, call: Call, group_id: str, partitions: list[OffsetPartition]
    ) -> pb.DeleteOffsetsResponse:
        """Delete offsets at the group's coordinator."""
        response = await self._delete_offsets(call.caller, group_id, partitions)
        if response.error.code != common_pb2.ERROR_CODE_NOT_COORDINATOR:
            return response
        try:
            node_id = await self._coordinator(group_id)
        except CoordinatorNotAvailableError:
            return response
        reply = await self._forward(call, node_id, DeleteOffsets(call.caller, group_id, partitions))
        return response if reply is None else pb.DeleteOffsetsResponse.FromString(reply)

    async def _complete[ResponseT: (pb.DescribeGroupsResponse, pb.DeleteGroupsResponse)](
        self, call: Call, response: ResponseT, query: Callable[[list[str]], GroupQuery]
    ) -> None:
        """Replace the results of other coordinators' groups, with one request to each coordinator."""
        indexes: dict[int, list[int]] = {}
        yield_budget = YieldBudget()
        for index, group in enumerate(response.groups):
            await yield_budget.pause()
            if group.error.code == common_pb2.ERROR_CODE_NOT_COORDINATOR:
                try:
                    indexes.setdefault(await self._coordinator(group.group_id), []).append(index)
                except CoordinatorNotAvailableError:
                    # The topic of all groups is being created.
                    return
        queries = {node_id: query([response.groups[i].group_id for i in part]) for node_id, part in indexes.items()}
        replies = await asyncio.gather(*(self._forward(call, node_id, queries[node_id]) for node_id in indexes))
        for part, reply in zip(indexes.values(), replies, strict=True):
            if reply is not None:
                for index, result in zip(part, response.FromString(reply).groups, strict=True):
                    await yield_budget.pause()
                    response.groups[index].CopyFrom(result)

    async def _coordinator(self, group_id: str) -> int:
        return self._topic.leader(self._metadata.image, await self._topic.partition_of(group_id))

    async def _forward(self, call: Call, node_id: int, query: GroupQuery) -> bytes | None:
        # If one coordinator hangs, the client still gets the results of the others before its deadline.
        return await self._nodes.call_or_none(node_id, query, min(FORWARD_TIMEOUT_S, 0.9 * _time_left_s(call)))

    async def handle_rpc(self, query: GroupQuery) -> bytes:
        """Answer a forwarded call. It is never forwarded again."""
        match query:
            case DescribeGroups(caller, group_ids):
                return (await self._describe_groups(caller, group_ids)).SerializeToString()
            case DeleteGroups(caller, group_ids, wait_s):
                return (await self._delete_groups(caller, group_ids, wait_s)).SerializeToString()
            case DeleteOffsets(caller, group_id, partitions):
                return (await self._delete_offsets(caller, group_id, partitions)).SerializeToString()

    async def _describe_groups(self, caller: Caller, group_ids: Sequence[str]) -> pb.DescribeGroupsResponse:
        response = pb.DescribeGroupsResponse()
        yield_budget = YieldBudget()
        for group_id in group_ids:
            await yield_budget.pause()
            try:
                response.groups.append(await self._describe(caller, group_id))
            except OttlaError as error:
                response.groups.add(group_id=group_id, error=to_proto(error))
        return response

    async def _describe(self, caller: Caller, group_id: str) -> pb.DescribedGroup:
        if self._shares.is_share_group(group_id):
            return await described_share_group(
                group_id, await self._shares.describe(caller, group_id), self._metadata.image
            )
        group = self._groups.describe(caller, group_id)
        described = (
            described_consumer(group, self._metadata.image)
            if isinstance(group, ConsumerGroupView)
            else _described(group)
        )
        if (controls := self._groups.controls(group_id)) is not None:
            described.controls.CopyFrom(controls_message(controls))
        return described

    async def _delete_groups(self, caller: Caller, group_ids: Sequence[str], wait_s: float) -> pb.DeleteGroupsResponse:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + wait_s
        response = pb.DeleteGroupsResponse()
        yield_budget = YieldBudget()
        for group_id in group_ids:
            await yield_budget.pause()
            error = None
            try:
                await self._groups.delete(caller, group_id)
            except OttlaError as refusal:
                error = to_proto(refusal)
            response.groups.add(group_id=group_id, error=error)
        for group in response.groups:
            if not group.HasField("error"):
                await yield_budget.pause()
                kept = await self._groups.kept_topics(caller, group.group_id, deadline_s - loop.time())
                group.kept_topics.extend(pb.KeptTopic(name=name, reason=reason) for name, reason in kept.items())
        return response

    async def _delete_offsets(
        self, caller: Caller, group_id: str, partitions: list[OffsetPartition]
    ) -> pb.DeleteOffsetsResponse:
        try:
            if self._shares.is_share_group(group_id):
                outcome = await delete_start_offsets(self._shares, caller, group_id, partitions)
            else:
                outcome = await self._groups.delete_offsets(caller, group_id, partitions)
        except OttlaError as error:
            return pb.DeleteOffsetsResponse(error=to_proto(error))
        offsets = (
            pb.OffsetDeleted(topic=topic, partition=number, error=None if refusal is None else to_proto(refusal))
            for (topic, number), refusal in outcome.items()
        )
        return pb.DeleteOffsetsResponse(offsets=await collect_in_pieces(offsets))


def _time_left_s(call: Call) -> float:
    time_left_s = call.time_remaining()
    return math.inf if time_left_s is None else time_left_s


def _kept_topics_wait_s(call: Call) -> float:
    return min(KEPT_TOPICS_S, _time_left_s(call) / 2)


def _described(group: GroupView) -> pb.DescribedGroup:
    return pb.DescribedGroup(
        group_id=group.group_id,
        state=group.state,
        type=group.group_type,
        protocol_type=group.protocol_type,
        protocol_name=group.protocol,
        state_since_ms=group.since_wall_ms,
        members=[
            pb.DescribedMember(
                member_id=member.member_id,
                group_instance_id=member.instance_id,
                client_id=member.client_id,
                host=member.host,
                metadata=member.metadata,
                assignment=member.assignment,
                type=CLASSIC,
            )
            for member in group.members
        ],
    )
