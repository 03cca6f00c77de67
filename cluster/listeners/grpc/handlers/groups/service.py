"""GroupService: groups over gRPC. The Kafka listener uses the same group coordinators."""

import asyncio
from collections.abc import Awaitable, Iterable

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.event_loop.yield_budget import YieldBudget, map_in_pieces
from ottla.cluster.failover.advertised_metadata import AdvertisedMetadata
from ottla.cluster.groups.errors import GroupIdNotFoundError
from ottla.cluster.groups.member_connections import Disconnection
from ottla.cluster.groups.offsets import CommittedOffset, OffsetPartition
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.listeners.grpc.calls import Call, Stream
from ottla.cluster.listeners.grpc.errors import of_code, to_proto
from ottla.cluster.listeners.grpc.handlers.groups.admin import GrpcGroupAdmin
from ottla.cluster.listeners.grpc.handlers.groups.consumer_groups import (
    heartbeat_request,
    heartbeat_response,
    own_times,
)
from ottla.cluster.listeners.grpc.handlers.groups.controls import GrpcGroupControls, pause_message
from ottla.cluster.listeners.grpc.handlers.groups.queues import GrpcQueues
from ottla.cluster.listeners.grpc.handlers.groups.share_groups import fetch_start_offsets, reset_start_offsets
from ottla.cluster.listeners.grpc.handlers.metadata import broker_address
from ottla.cluster.listeners.grpc.handlers.topic_ids import optional_topic_id
from ottla.cluster.services.coordinator_locator import CoordinatorLocator
from ottla.cluster.services.groups import GroupService, TransactionalCommit, check_stable
from ottla.cluster.shares.groups import ShareGroupService
from ottla.cluster.transactions.service import TransactionService
from ottla.errors import OttlaError
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.v1 import common_pb2
from ottla.v1 import groups_pb2 as pb
from ottla.wire.messages.leave_group import LeaveGroupRequest, MemberIdentity, MemberResponse
from ottla.wire.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)

DEFAULT_CLIENT_ID = "ottla"


class GrpcGroups:
    """The group service of one listener. It reads the addresses of nodes from `metadata`."""

    def __init__(
        self,
        listener: str,
        groups: GroupService,
        shares: ShareGroupService,
        location: CoordinatorLocator,
        transactions: TransactionService,
        metadata: AdvertisedMetadata,
        admin: GrpcGroupAdmin,
        queues: GrpcQueues,
        controls: GrpcGroupControls,
    ) -> None:
        self._listener = listener
        self._groups = groups
        self._shares = shares
        self._location = location
        self._transactions = transactions
        self._metadata = metadata
        self._admin = admin
        self._queues = queues
        self._controls = controls

    async def FindCoordinator(self, request: pb.FindCoordinatorRequest, call: Call) -> pb.FindCoordinatorResponse:
        """Return the node id and address of the coordinator of each group and transactional id."""
        response = pb.FindCoordinatorResponse()
        yield_budget = YieldBudget()
        for group_id in request.group_ids:
            await yield_budget.pause()
            lookup = self._location.coordinator(call.caller, group_id)
            await self._set_coordinator(response.coordinators.add(group_id=group_id), lookup)
        for transactional_id in request.transactional_ids:
            await yield_budget.pause()
            lookup = self._transactions.coordinator(call.caller, transactional_id)
            await self._set_coordinator(response.coordinators.add(transactional_id=transactional_id), lookup)
        response.stale = self._metadata.stale
        return response

    async def _set_coordinator(self, result: pb.FoundCoordinator, lookup: Awaitable[int]) -> None:
        try:
            result.node_id = await lookup
        except OttlaError as error:
            result.MergeFrom(pb.FoundCoordinator(node_id=-1, error=to_proto(error)))
        else:
            result.host, result.port = broker_address(self._metadata.image, result.node_id, self._listener)

    async def ConsumerGroupHeartbeat(
        self, request: pb.ConsumerGroupHeartbeatRequest, call: Call
    ) -> pb.ConsumerGroupHeartbeatResponse:
        """Pass a member's heartbeat to the coordinator and return the member's assignment."""
        caller = call.caller
        member = MemberClient(
            request.client_id or DEFAULT_CLIENT_ID,
            f"/{caller.host}",
            makes_member_id=True,
            own_times=own_times(request),
            replaces_static=True,
        )
        try:
            kafka_request = heartbeat_request(request, self._metadata.image)
            kafka_response = await self._groups.consumer_heartbeat(caller, kafka_request, member)
        except OttlaError as error:
            return pb.ConsumerGroupHeartbeatResponse(error=to_proto(error))
        response = heartbeat_response(kafka_response, self._metadata.image)
        self._controls.add_to_heartbeat(request.group_id, response)
        return response

    async def WatchMember(
        self, request: pb.WatchMemberRequest, stream: Stream[pb.WatchMemberRequest, pb.WatchMemberResponse]
    ) -> None:
        """Ask the member for a heartbeat whenever its assignment changes, and detect its disconnection."""

        async def call() -> None:
            await stream.write(pb.WatchMemberResponse())

        group_id, member_id = request.group_id, request.member_id
        try:
            await self._groups.watch_member(stream.caller, group_id, member_id, call)
        except OttlaError as error:
            await stream.write(pb.WatchMemberResponse(error=to_proto(error)))
        except asyncio.CancelledError:
            self._groups.absent(Disconnection(group_id, member_id, None))
            raise

    async def LeaveGroup(self, request: pb.LeaveGroupRequest, call: Call) -> pb.LeaveGroupResponse:
        """Remove members from a group."""
        if not request.members:
            return pb.LeaveGroupResponse()
        kafka_request = LeaveGroupRequest(
            group_id=request.group_id, members=tuple(await map_in_pieces(request.members, _identity))
        )
        try:
            if self._shares.is_share_group(request.group_id):
                raise GroupIdNotFoundError(f"{request.group_id} is a share group: stop a member to remove it")
            kafka_response = await self._groups.leave(call.caller, kafka_request)
        except OttlaError as error:
            return pb.LeaveGroupResponse(error=to_proto(error))
        return pb.LeaveGroupResponse(
            error=of_code(kafka_response.error_code, f"group {request.group_id}"),
            members=await map_in_pieces(kafka_response.members, _left),
        )

    async def CommitOffsets(self, request: pb.CommitOffsetsRequest, call: Call) -> pb.CommitOffsetsResponse:
        """Commit offsets and return the outcome for each partition."""
        caller = call.caller
        is_reset = request.allow_share_group and not (request.HasField("member_epoch") or request.HasField("producer"))
        if is_reset and (reset := await reset_start_offsets(self._shares, caller, request)) is not None:
            return reset
        transactional = None
        if request.HasField("producer"):
            producer = request.producer
            transactional = TransactionalCommit(
                self._transactions.transaction(
                    caller, "TxnOffsetCommit", producer.transactional_id, adds_partitions=True
                ),
                ProducerIdAndEpoch(producer.producer_id, producer.producer_epoch),
            )
        kafka_response = await self._groups.commit(
            caller,
            OffsetCommitRequest(
                group_id=request.group_id,
                generation_id_or_member_epoch=request.member_epoch if request.HasField("member_epoch") else -1,
                member_id=request.member_id,
                group_instance_id=_instance(request),
                topics=await _to_commit(request.offsets),
            ),
            transactional,
        )
        response = pb.CommitOffsetsResponse()
        yield_budget = YieldBudget()
        for topic in kafka_response.topics:
            for partition in topic.partitions:
                await yield_budget.pause()
                response.offsets.add(
                    topic=topic.name,
                    partition=partition.partition_index,
                    error=of_code(
                        partition.error_code, f"{topic.name}-{partition.partition_index} in group {request.group_id}"
                    ),
                )
        return response

    async def FetchOffsets(self, request: pb.FetchOffsetsRequest, call: Call) -> pb.FetchOffsetsResponse:
        """Return the committed offsets of a group."""
        partitions = None if request.all else await map_in_pieces(request.partitions, _partition)
        await self._groups.confirm_coordinators()
        try:
            if request.allow_share_group and self._shares.is_share_group(request.group_id):
                return await fetch_start_offsets(self._shares, call.caller, request.group_id, partitions)
            offsets = self._groups.positions(
                call.caller, request.group_id, partitions, require_stable=request.require_stable
            )
            check_stable(request.group_id, offsets)
        except OttlaError as error:
            return pb.FetchOffsetsResponse(error=to_proto(error))
        return pb.FetchOffsetsResponse(offsets=await map_in_pieces(offsets.items(), _committed))

    async def DeleteOffsets(self, request: pb.DeleteOffsetsRequest, call: Call) -> pb.DeleteOffsetsResponse:
        """Delete committed offsets and return the outcome for each partition."""
        partitions = await map_in_pieces(request.partitions, _partition)
        return await self._admin.delete_offsets(call, request.group_id, partitions)

    async def ListGroups(self, request: pb.ListGroupsRequest, _call: Call) -> pb.ListGroupsResponse:
        """List the groups that this node coordinates, filtered by state and type."""
        try:
            groups = await self._groups.list_all()
        except OttlaError as error:
            return pb.ListGroupsResponse(error=to_proto(error))
        states = {state.lower() for state in request.states}
        types = {group_type.lower() for group_type in request.types}
        response = pb.ListGroupsResponse()
        async for group, controls in in_slices(groups):
            if (not states or group.state.lower() in states) and (not types or group.group_type.lower() in types):
                response.groups.add(
                    group_id=group.group_id,
                    protocol_type=group.protocol_type,
                    state=group.state,
                    type=group.group_type,
                    offset_count=group.offset_count,
                    idle_since_ms=group.idle_since_wall_ms,
                    pause=None if controls is None else pause_message(controls.pause),
                    ignoring_member_count=0 if controls is None else len(controls.ignoring),
                )
        return response

    async def DescribeGroups(self, request: pb.DescribeGroupsRequest, call: Call) -> pb.DescribeGroupsResponse:
        """Describe groups with their members and assignments."""
        return await self._admin.describe_groups(call, list(request.group_ids))

    async def DescribeQueue(self, request: pb.DescribeQueueRequest, call: Call) -> pb.DescribeQueueResponse:
        """Count a group's jobs, and list those in progress."""
        return await self._queues.describe_queue(call.caller, request.group_id)

    async def DeleteGroups(self, request: pb.DeleteGroupsRequest, call: Call) -> pb.DeleteGroupsResponse:
        """Delete groups together with their offsets, and name their topics that stay."""
        return await self._admin.delete_groups(call, list(dict.fromkeys(request.group_ids)))

    async def PauseGroup(self, request: pb.PauseGroupRequest, call: Call) -> pb.PauseGroupResponse:
        """Hand out no further jobs of a group."""
        return await self._controls.pause(call.caller, request, call.time_remaining())

    async def ResumeGroup(self, request: pb.ResumeGroupRequest, call: Call) -> pb.ResumeGroupResponse:
        """End a group's pause."""
        return await self._controls.resume(call.caller, request, call.time_remaining())

    async def LimitGroup(self, request: pb.LimitGroupRequest, call: Call) -> pb.LimitGroupResponse:
        """Change the limits of a group that uses Pull."""
        return await self._controls.limit(call.caller, request, call.time_remaining())

    async def PlanPurge(self, request: pb.PlanPurgeRequest, call: Call) -> pb.PlanPurgeResponse:
        """Count the jobs that a purge would finish."""
        return await self._controls.plan_purge(call.caller, request, call.time_remaining())

    async def PurgeGroup(self, request: pb.PurgeGroupRequest, call: Call) -> pb.PurgeGroupResponse:
        """Finish the jobs of a plan."""
        return await self._controls.purge(call.caller, request, call.time_remaining())


def _instance(message: pb.CommitOffsetsRequest | pb.LeavingMember) -> str | None:
    return message.group_instance_id if message.HasField("group_instance_id") else None


async def _to_commit(offsets: Iterable[pb.OffsetToCommit]) -> tuple[OffsetCommitRequestTopic, ...]:
    topics: dict[tuple[str, str], list[OffsetCommitRequestPartition]] = {}
    yield_budget = YieldBudget()
    for offset in offsets:
        await yield_budget.pause()
        topics.setdefault((offset.topic, offset.topic_id), []).append(
            OffsetCommitRequestPartition(
                partition_index=offset.partition,
                committed_offset=offset.offset,
                committed_leader_epoch=offset.leader_epoch if offset.HasField("leader_epoch") else -1,
                committed_metadata=offset.metadata,
            )
        )
    return tuple(
        OffsetCommitRequestTopic(name=name, topic_id=optional_topic_id(topic_id), partitions=tuple(partitions))
        for (name, topic_id), partitions in topics.items()
    )


def _identity(member: pb.LeavingMember) -> MemberIdentity:
    return MemberIdentity(member_id=member.member_id, group_instance_id=_instance(member))


def _left(member: MemberResponse) -> pb.LeftMember:
    return pb.LeftMember(
        member_id=member.member_id,
        group_instance_id=member.group_instance_id,
        error=of_code(member.error_code, f"member {member.member_id or member.group_instance_id!r}"),
    )


def _partition(message: common_pb2.TopicPartition) -> OffsetPartition:
    return OffsetPartition(message.topic, message.partition)


def _committed(entry: tuple[OffsetPartition, CommittedOffset]) -> pb.CommittedOffset:
    partition, position = entry
    return pb.CommittedOffset(
        topic=partition.topic,
        partition=partition.partition,
        offset=position.offset,
        leader_epoch=position.leader_epoch,
        metadata=position.metadata,
        commit_timestamp_ms=position.committed_wall_ms,
        topic_id=str(position.topic_id or ""),
    )
