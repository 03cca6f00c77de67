"""Sends the requests of the group members that this node hosts to their coordinators."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple
from uuid import UUID

import msgspec

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.groups.offsets import OffsetPartition
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcMethod
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.coordinator_locator import CoordinatorLocator
from ottla.cluster.services.groups import GroupService, check_stable
from ottla.errors import ErrorCode
from ottla.kraft.metadata_cache import MetadataCache
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse
from ottla.wire.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)

COORDINATOR_MOVING = frozenset(
    {
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.BROKER_NOT_AVAILABLE,
    }
)
"""Errors that end when the group's new coordinator is ready."""


class MemberRef(NamedTuple):
    """Identifies a member to its coordinator."""

    group: str
    member_id: str
    epoch: int


class PartitionOffset(NamedTuple):
    """A group's position in a partition."""

    topic: str
    partition: int
    offset: int
    """-1 if the group has none."""
    metadata: str


class _CoordinatorQuery(msgspec.Struct, frozen=True, array_like=True):
    """One of three requests: `heartbeat`, `positions` or `commit`."""

    caller: Caller
    heartbeat: tuple[ConsumerGroupHeartbeatRequest, MemberClient] | None = None
    positions: tuple[MemberRef, Sequence[tuple[str, int]]] | None = None
    commit: tuple[MemberRef, Sequence[PartitionOffset]] | None = None
    seen: int = -1
    topic_ids: Mapping[str, UUID] = {}
    """For `commit`: the topics that were read, by name."""

    @property
    def group(self) -> str:
        """Return the id of the group."""
        if self.heartbeat is not None:
            return self.heartbeat[0].group_id
        about = self.positions or self.commit
        return about[0].group if about is not None else ""


class _CoordinatorAnswer(msgspec.Struct, frozen=True, array_like=True):
    heartbeat: ConsumerGroupHeartbeatResponse | None = None
    positions: Sequence[PartitionOffset] = ()
    codes: Sequence[int] = ()
    seen: int = -1
    """For `heartbeat`: the metadata offset of the coordinator."""


ASK_COORDINATOR: RpcMethod[_CoordinatorQuery, _CoordinatorAnswer] = RpcMethod(
    "GroupCoordinator", _CoordinatorQuery, _CoordinatorAnswer, TrafficClass.CLIENTS
)
"""Sent to the coordinator of a group."""


class GroupCoordinatorClient:
    """Sends requests to coordinators, and answers requests for groups that this node coordinates."""

    def __init__(
        self, groups: GroupService, location: CoordinatorLocator, metadata: MetadataCache, peers: PeerRpc
    ) -> None:
        self._groups = groups
        self._metadata = metadata
        self._coordinators = peers.register(ASK_COORDINATOR, self, location)

    async def heartbeat(
        self,
        caller: Caller,
        request: ConsumerGroupHeartbeatRequest,
        client: MemberClient,
        max_wait_s: float,
        *,
        seen: int = -1,
    ) -> ConsumerGroupHeartbeatResponse:
        """Send a member's heartbeat, which the coordinator answers once it has applied the metadata offset `seen`.

        This node knows the assigned topics afterwards, unless they were deleted. Raises the errors of
        `RpcEndpoint.call_target`.
        """
        query = _CoordinatorQuery(caller, heartbeat=(request, client), seen=seen)
        answer = await self._coordinators.call_target(query, max_wait_s)
        assert answer.heartbeat is not None
        assignment, known = answer.heartbeat.assignment, self._metadata.image.topics_by_id
        if assignment is not None and any(topic.topic_id not in known for topic in assignment.topic_partitions):
            await self._metadata.applied(answer.seen)
        return answer.heartbeat

    async def positions(
        self, caller: Caller, member: MemberRef, partitions: Sequence[tuple[str, int]], max_wait_s: float
    ) -> Sequence[PartitionOffset]:
        """Return the group's committed positions, in the order of `partitions`. Raises the errors of `heartbeat`."""
        query = _CoordinatorQuery(caller, positions=(member, partitions))
        return (await self._coordinators.call_target(query, max_wait_s)).positions

    async def commit(
        self,
        caller: Caller,
        member: MemberRef,
        positions: Sequence[PartitionOffset],
        max_wait_s: float,
        topic_ids: Mapping[str, UUID],
    ) -> Sequence[int]:
        """Commit positions and return a Kafka error code for each. Raises the errors of `heartbeat`."""
        query = _CoordinatorQuery(caller, commit=(member, positions), topic_ids=topic_ids)
        return (await self._coordinators.call_target(query, max_wait_s)).codes

    async def handle_rpc(self, query: _CoordinatorQuery) -> _CoordinatorAnswer:
        """Answer another node's request for a group that this node coordinates."""
        caller = query.caller
        if query.heartbeat is not None:
            request, client = query.heartbeat
            await self._metadata.applied(query.seen)
            heartbeat = await self._groups.consumer_heartbeat(caller, request, client)
            return _CoordinatorAnswer(heartbeat=heartbeat, seen=self._metadata.image.offset)
        if query.positions is not None:
            member, partitions = query.positions
            return _CoordinatorAnswer(positions=self._positions(caller, member, partitions))
        if query.commit is not None:
            return _CoordinatorAnswer(codes=await self._commit(caller, *query.commit, query.topic_ids))
        return _CoordinatorAnswer()

    def _positions(
        self, caller: Caller, member: MemberRef, partitions: Sequence[tuple[str, int]]
    ) -> list[PartitionOffset]:
        # This needs no `confirm_coordinators`: the member's node has just got the partitions from this coordinator or
        # an earlier one, and its metadata never goes back to a replaced one.
        offsets = self._groups.positions(
            caller,
            member.group,
            [OffsetPartition(*partition) for partition in partitions],
            member_id=member.member_id,
            member_epoch=member.epoch,
            require_stable=True,
        )
        check_stable(member.group, offsets)
        return [
            PartitionOffset(*topic_partition, committed.offset, committed.metadata)
            for topic_partition, committed in offsets.items()
        ]

    async def _commit(
        self, caller: Caller, member: MemberRef, positions: Sequence[PartitionOffset], topic_ids: Mapping[str, UUID]
    ) -> Sequence[int]:
        topics: dict[str, list[OffsetCommitRequestPartition]] = {}
        yield_budget = YieldBudget()
        for topic, partition, offset, metadata in positions:
            await yield_budget.pause()
            topics.setdefault(topic, []).append(
                OffsetCommitRequestPartition(
                    partition_index=partition, committed_offset=offset, committed_metadata=metadata
                )
            )
        answer = await self._groups.commit(
            caller,
            OffsetCommitRequest(
                group_id=member.group,
                generation_id_or_member_epoch=member.epoch,
                member_id=member.member_id,
                topics=tuple(
                    OffsetCommitRequestTopic(name=name, topic_id=topic_ids.get(name), partitions=tuple(partitions))
                    for name, partitions in topics.items()
                ),
            ),
        )
        codes = {
            (topic.name, partition.partition_index): partition.error_code
            for topic in answer.topics
            for partition in topic.partitions
        }
        if not COORDINATOR_MOVING.isdisjoint(codes.values()):
            # The commit will soon succeed. Returned as an error code, this would look like the loss of the partition.
            raise CoordinatorNotAvailableError(f"the coordinator of group {member.group} is changing: try again")
        return [codes[topic, partition] for topic, partition, _, _ in positions]
