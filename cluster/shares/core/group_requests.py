"""Requests to the coordinator of a share group. Pure."""

from collections.abc import Collection
from uuid import UUID

from msgspec import Struct

from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.settings import MemberClient
from ottla.cluster.groups.share.groups import HeartbeatAnswer
from ottla.cluster.groups.share.state import SharePartitions
from ottla.cluster.groups.step import GroupStep
from ottla.wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest


class ShareHeartbeat(Struct, frozen=True):
    """Send a member's subscription, and get its partitions."""

    request: ShareGroupHeartbeatRequest
    client: MemberClient
    principal: str
    may_initialize: bool

    @property
    def key(self) -> str:
        """Return the group id."""
        return self.request.group_id

    def decide(
        self, coordinator: Coordinator, pending_reply: PendingReply[HeartbeatAnswer], now: Timestamps
    ) -> GroupStep:
        """Pass the request to the group."""
        groups = coordinator.share_groups(self.key)
        return groups.heartbeat(
            self.request, self.client, self.principal, pending_reply, now, may_initialize=self.may_initialize
        )


class BeginChange(Struct, frozen=True):
    """Keep partitions from new members, before their states are reset or deleted. The group must be empty."""

    key: str
    partitions: SharePartitions
    principal: str
    """It owns the group, if this creates it."""

    def decide(self, coordinator: Coordinator, pending_reply: PendingReply[None], _now: Timestamps) -> GroupStep:
        """Mark the partitions as initializing."""
        step = GroupStep().answer(pending_reply, None)
        return coordinator.share_groups(self.key).begin_change(self.key, self.partitions, self.principal, step)


class StatesStored(Struct, frozen=True):
    """The start offsets of partitions are stored, so members may get them."""

    key: str
    partitions: SharePartitions

    def decide(self, coordinator: Coordinator, pending_reply: PendingReply[None], _now: Timestamps) -> GroupStep:
        """Mark the partitions as initialized."""
        groups = coordinator.share_groups(self.key)
        state = groups.current(self.key).marked(self.partitions, is_initialized=True)
        return groups.store(self.key, state, GroupStep().answer(pending_reply, None))


class StatesDeleted(Struct, frozen=True):
    """The states of all partitions of some topics are deleted."""

    key: str
    topic_ids: Collection[UUID]

    def decide(self, coordinator: Coordinator, pending_reply: PendingReply[None], _now: Timestamps) -> GroupStep:
        """Remove the topics from the group."""
        step = GroupStep().answer(pending_reply, None)
        return coordinator.share_groups(self.key).forget_topics(self.key, self.topic_ids, step)
