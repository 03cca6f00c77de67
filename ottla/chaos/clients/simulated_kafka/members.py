"""Group members with Kafka's classic protocol and with that of KIP-848."""

import asyncio
import random
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Protocol

from ottla.chaos.clients.ports import ClientSetup, FatalClientError
from ottla.chaos.clients.simulated_kafka.router import TIMEOUT_S, KafkaRouter
from ottla.client.errors import ClientError
from ottla.client.kafka.errors import raise_for_code
from ottla.errors import ErrorCode
from ottla.wire import consumer_protocol as protocol
from ottla.wire.messages import consumer_group_heartbeat as kip848
from ottla.wire.messages import offset_commit
from ottla.wire.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from ottla.wire.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse
from ottla.wire.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse
from ottla.wire.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse

HEARTBEAT_S = 1.0
SESSION_MS = REBALANCE_MS = 6000
"""The shortest session that a broker allows, so that faults also remove members."""
MUST_REJOIN = (
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.ILLEGAL_GENERATION,
    ErrorCode.REBALANCE_IN_PROGRESS,
    ErrorCode.FENCED_MEMBER_EPOCH,
    ErrorCode.GROUP_ID_NOT_FOUND,
)
EXPECTED_IN_GENERATION = (
    ErrorCode.NONE,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.REBALANCE_IN_PROGRESS,
    ErrorCode.ILLEGAL_GENERATION,
    ErrorCode.UNKNOWN_MEMBER_ID,
)
"""The results of Heartbeat and SyncGroup that Kafka's clients recover from."""


class AssignmentOwner(Protocol):
    """Reads the partitions of a member."""

    def own_partitions(self, partitions: Collection[int]) -> None:
        """Read exactly these partitions from now on."""
        ...


class SimGroupMember:
    """The base class for both protocols. All methods but `leave_group` raise ClientError."""

    def __init__(self, setup: ClientSetup, router: KafkaRouter, owner: AssignmentOwner) -> None:
        self._setup = setup
        self._router = router
        self._owner = owner
        self._member_id = ""
        self._epoch = 0
        """The generation or the member epoch, 0 while it must join."""
        self._due_s = 0.0

    async def keep_membership(self) -> None:
        """Join the group or send a heartbeat, if one of them is due."""
        now_s = asyncio.get_running_loop().time()
        if now_s < self._due_s:
            return
        try:
            with self._router.rerouting():
                await self._join_or_heartbeat()
        except ClientError as error:
            if error.code not in MUST_REJOIN:
                raise
            self._epoch = 0
            self._owner.own_partitions(())
        else:
            self._due_s = now_s + HEARTBEAT_S

    async def leave_group(self) -> None:
        """Leave. If that fails, the session expires."""
        with suppress(ClientError):
            await self._send_leave()

    async def _join_or_heartbeat(self) -> None:
        raise NotImplementedError

    async def _send_leave(self) -> None:
        raise NotImplementedError

    async def commit_offsets(self, offsets: Mapping[int, int]) -> None:
        """Commit the next offsets to read, by partition."""
        partitions = tuple(
            offset_commit.OffsetCommitRequestPartition(partition_index=partition, committed_offset=offset)
            for partition, offset in offsets.items()
        )
        request = offset_commit.OffsetCommitRequest(
            group_id=self._setup.group,
            generation_id_or_member_epoch=self._epoch,
            member_id=self._member_id,
            topics=(offset_commit.OffsetCommitRequestTopic(name=self._setup.topic, partitions=partitions),),
        )
        with self._router.rerouting():
            response = await self._router.call_coordinator(request, offset_commit.OffsetCommitResponse, 9)
            for partition in response.topics[0].partitions:
                raise_for_code(partition.error_code, None, "OffsetCommit")


class SimClassicMember(SimGroupMember):
    """Uses JoinGroup and SyncGroup, with eager rebalances and the round-robin assignor."""

    async def _join_or_heartbeat(self) -> None:
        if not self._epoch:
            await self._sync_group(await self._join_group())
            return
        request = HeartbeatRequest(group_id=self._setup.group, generation_id=self._epoch, member_id=self._member_id)
        _check_expected((await self._router.call_coordinator(request, HeartbeatResponse, 4)).error_code, "Heartbeat")

    async def _join_group(self) -> JoinGroupResponse:
        topics = protocol.write(protocol.ConsumerProtocolSubscription(topics=(self._setup.topic,)), protocol.VERSION)
        request = JoinGroupRequest(
            group_id=self._setup.group,
            session_timeout_ms=SESSION_MS,
            rebalance_timeout_ms=REBALANCE_MS,
            member_id=self._member_id,
            protocol_type=protocol.PROTOCOL_TYPE,
            protocols=(JoinGroupRequestProtocol(name="roundrobin", metadata=topics),),
        )
        response = await self._router.call_coordinator(request, JoinGroupResponse, 7, REBALANCE_MS / 1000 + TIMEOUT_S)
        if response.error_code == ErrorCode.MEMBER_ID_REQUIRED and not self._member_id:
            self._member_id = response.member_id
            return await self._join_group()
        if response.error_code == ErrorCode.UNKNOWN_MEMBER_ID:
            self._member_id = ""
        raise_for_code(response.error_code, None, "JoinGroup")
        self._member_id = response.member_id
        return response

    async def _sync_group(self, joined: JoinGroupResponse) -> None:
        assignments = []
        for first, member in enumerate(joined.members):
            numbers = tuple(range(first, self._setup.partitions, len(joined.members)))
            share = protocol.SubscribedPartitions(topic=self._setup.topic, partitions=numbers)
            encoded = protocol.write(protocol.ConsumerProtocolAssignment(assigned_partitions=(share,)), 0)
            assignments.append(SyncGroupRequestAssignment(member_id=member.member_id, assignment=encoded))
        request = SyncGroupRequest(
            group_id=self._setup.group,
            generation_id=joined.generation_id,
            member_id=self._member_id,
            assignments=tuple(assignments),
        )
        response = await self._router.call_coordinator(request, SyncGroupResponse, 4)
        _check_expected(response.error_code, "SyncGroup")
        shares = protocol.read(protocol.ConsumerProtocolAssignment, response.assignment).assigned_partitions
        self._epoch = joined.generation_id
        self._owner.own_partitions([partition for share in shares for partition in share.partitions])

    async def _send_leave(self) -> None:
        request = LeaveGroupRequest(group_id=self._setup.group, member_id=self._member_id)
        await self._router.call_coordinator(request, LeaveGroupResponse, 2)


class SimConsumerMember(SimGroupMember):
    """Uses ConsumerGroupHeartbeat. Every heartbeat has all fields, as Kafka requires after an error."""

    def __init__(self, setup: ClientSetup, router: KafkaRouter, owner: AssignmentOwner) -> None:
        super().__init__(setup, router, owner)
        self._member_id = random.Random(setup.seed).randbytes(11).hex()
        self._owned: tuple[kip848.TopicPartitions, ...] = ()

    async def _join_or_heartbeat(self) -> None:
        if not self._epoch:
            self._owned = ()
        response = await self._send_heartbeat(self._epoch)
        raise_for_code(response.error_code, response.error_message, "ConsumerGroupHeartbeat")
        self._epoch = response.member_epoch
        if response.assignment is not None:
            self._owned = tuple(
                kip848.TopicPartitions(topic_id=topic.topic_id, partitions=topic.partitions)
                for topic in response.assignment.topic_partitions
            )
            self._owner.own_partitions([partition for topic in self._owned for partition in topic.partitions])

    async def _send_leave(self) -> None:
        await self._send_heartbeat(-1)

    async def _send_heartbeat(self, epoch: int) -> kip848.ConsumerGroupHeartbeatResponse:
        request = kip848.ConsumerGroupHeartbeatRequest(
            group_id=self._setup.group,
            member_id=self._member_id,
            member_epoch=epoch,
            rebalance_timeout_ms=REBALANCE_MS,
            subscribed_topic_names=(self._setup.topic,),
            topic_partitions=self._owned,
        )
        return await self._router.call_coordinator(request, kip848.ConsumerGroupHeartbeatResponse, 1)


def _check_expected(code: int, request: str) -> None:
    if code not in EXPECTED_IN_GENERATION:
        raise FatalClientError(f"Kafka's clients do not expect the error {code} in a response to {request}")
    raise_for_code(code, None, request)
