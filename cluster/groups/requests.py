"""Requests and events of group coordinators. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol

from msgspec import Struct

from ottla.cluster.clocks.recorded_times import ClockLag
from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.consumer.regexes import TopicViewer
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.member_connections import Disconnection
from ottla.cluster.groups.offsets import CommittedOffset, OffsetPartition
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.groups.step import GroupStep
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse
from ottla.wire.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from ottla.wire.messages.join_group import JoinGroupRequest, JoinGroupResponse
from ottla.wire.messages.leave_group import LeaveGroupRequest, LeaveGroupResponse
from ottla.wire.messages.offset_commit import OffsetCommitRequest
from ottla.wire.messages.sync_group import SyncGroupRequest, SyncGroupResponse


class _OfGroup(Protocol):
    group_id: str


class _KafkaRequest[RequestT: _OfGroup](Struct, frozen=True):
    """A request with the fields of Kafka's protocol."""

    request: RequestT

    @property
    def key(self) -> str:
        """Return the group id."""
        return self.request.group_id


class Join(_KafkaRequest[JoinGroupRequest], frozen=True):
    """Join a group. Answered when the group starts its next generation."""

    caller: MemberClient

    def decide(
        self, coordinator: Coordinator, pending_reply: PendingReply[JoinGroupResponse], now: Timestamps
    ) -> GroupStep:
        """Pass the request to the group."""
        return coordinator.groups.router.join(self.request, self.caller, pending_reply, now)


class Sync(_KafkaRequest[SyncGroupRequest], frozen=True):
    """Fetch a member's assignment. Answered when the leader has sent it."""

    def decide(
        self, coordinator: Coordinator, pending_reply: PendingReply[SyncGroupResponse], now: Timestamps
    ) -> GroupStep:
        """Pass the request to the group."""
        return coordinator.groups.router.sync(self.request, pending_reply, now)


class Heartbeat(_KafkaRequest[HeartbeatRequest], frozen=True):
    """Renew a member's session."""

    def decide(
        self, coordinator: Coordinator, pending_reply: PendingReply[HeartbeatResponse], now: Timestamps
    ) -> GroupStep:
        """Pass the request to the group."""
        return coordinator.groups.router.heartbeat(self.request, pending_reply, now)


class ConsumerHeartbeat(_KafkaRequest[ConsumerGroupHeartbeatRequest], frozen=True):
    """Send the subscription and partitions of a KIP-848 member. Answered when the changes are committed."""

    caller: MemberClient
    viewer: TopicViewer

    def decide(
        self, coordinator: Coordinator, pending_reply: PendingReply[ConsumerGroupHeartbeatResponse], now: Timestamps
    ) -> GroupStep:
        """Pass the request to the group."""
        return coordinator.groups.router.consumer_heartbeat(self.request, self.caller, self.viewer, pending_reply, now)


class Leave(_KafkaRequest[LeaveGroupRequest], frozen=True):
    """Remove members from a group."""

    def decide(
        self, coordinator: Coordinator, pending_reply: PendingReply[LeaveGroupResponse], now: Timestamps
    ) -> GroupStep:
        """Pass the request to the group."""
        return coordinator.groups.router.leave(self.request, pending_reply, now)


class Commit(_KafkaRequest[OffsetCommitRequest], frozen=True):
    """Commit offsets; the request identifies the member."""

    offsets: Mapping[OffsetPartition, CommittedOffset]
    producer: ProducerIdAndEpoch | None = None
    """The producer to whose transaction the offsets belong, if any."""

    def decide(self, coordinator: Coordinator, pending_reply: PendingReply[None], now: Timestamps) -> GroupStep:
        """Check the member and store the offsets."""
        step = coordinator.commit(self.key, self.offsets, self.request, now, self.producer)
        return step.answer(pending_reply, None)


class Delete(Struct, frozen=True):
    """Delete a group without members, and its offsets."""

    key: str

    def decide(self, coordinator: Coordinator, pending_reply: PendingReply[None], _now: Timestamps) -> GroupStep:
        """Delete the group."""
        return coordinator.delete_group(self.key).answer(pending_reply, None)


class DeleteOffsets(Struct, frozen=True):
    """Delete offsets of a group."""

    key: str
    partitions: Sequence[OffsetPartition]

    def decide(self, coordinator: Coordinator, pending_reply: PendingReply[None], _now: Timestamps) -> GroupStep:
        """Delete the offsets."""
        return coordinator.offsets.delete(self.key, self.partitions).answer(pending_reply, None)


class MemberDisconnected(Struct, frozen=True):
    """A member's connection broke."""

    disconnection: Disconnection

    @property
    def key(self) -> str:
        """Return the group id."""
        return self.disconnection.group_id

    def steps(self, coordinator: Coordinator, now: Timestamps) -> Iterable[GroupStep]:
        """Shorten the member's session."""
        return (coordinator.groups.kind_of(self.key).member_disconnected(self.disconnection, now),)


class HostLost(Struct, frozen=True):
    """The node that hosts some members of a group is gone."""

    key: str
    member_ids: Sequence[str]

    def steps(self, coordinator: Coordinator, now: Timestamps) -> Iterable[GroupStep]:
        """Expire the members' sessions."""
        coordinator.expire_members(self.key, self.member_ids, now)
        return ()


class TopicsDeleted(Struct, frozen=True):
    """Topics were deleted."""

    key: None = None

    def steps(self, coordinator: Coordinator, _now: Timestamps) -> Iterable[GroupStep]:
        """Delete their offsets."""
        return (coordinator.delete_offsets_of_deleted_topics(),)


class ExpireOffsets(Struct, frozen=True):
    """Expire unused offsets."""

    behind: Sequence[ClockLag] = ()
    """All corrections of a clock that was behind, in order."""
    restored_wall_ms: int = 0
    """The retention of restored offsets counts from the restore, as that of the records does."""
    key: None = None

    def steps(self, coordinator: Coordinator, now: Timestamps) -> Iterable[GroupStep]:
        """Correct the commit times, then delete expired offsets."""
        yield from coordinator.correct_times(self.behind)
        yield from coordinator.expire_offsets(now, self.restored_wall_ms)
