"""The member's side of the KIP-848 protocol. Pure.

The coordinator sends the partitions that the member should own, and the member reports those that it owns. The member
first stops reading revoked partitions and reports that with the next heartbeat. Only then does another member get
them.
"""

from collections.abc import Iterable
from typing import NamedTuple
from uuid import UUID

from ottla.wire.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    TopicPartitions,
)

JOINING, LEAVING, LEAVING_STATIC = 0, -1, -2


class MemberPartition(NamedTuple):
    """A partition, identified by its topic id."""

    topic_id: UUID
    partition: int


class GroupSubscription(NamedTuple):
    """A member's subscription."""

    group: str
    topics: tuple[str, ...]
    pattern: str
    """An RE2 expression that replaces `topics`, or empty."""
    instance_id: str | None
    rebalance_timeout_ms: int


class AssignmentChange(NamedTuple):
    """Partitions to start and to stop reading."""

    begin: frozenset[MemberPartition]
    end: frozenset[MemberPartition]


class MemberProtocol:
    """Creates heartbeat requests and applies the coordinator's answers."""

    def __init__(self, member_id: str, subscription: GroupSubscription) -> None:
        self.member_id = member_id
        self.subscription = subscription
        self.epoch = JOINING
        self._owned: frozenset[MemberPartition] = frozenset()
        """What the member reads, and reports in its heartbeats."""
        self._revoking: frozenset[MemberPartition] = frozenset()
        """The part of `_owned` that it has been told to give up, until `ended`."""
        self._reported: frozenset[MemberPartition] | None = None
        """`_owned` as of the last answered heartbeat; None if there was none since it joined."""

    @property
    def needs_heartbeat(self) -> bool:
        """Return whether a heartbeat should be sent before the next one is due."""
        return self.epoch == JOINING or self._reported != self._owned

    @property
    def has_partitions(self) -> bool:
        """Return whether other members must wait for this one to leave before they get its partitions."""
        return bool(self._owned) or self.subscription.instance_id is not None

    def request(self) -> ConsumerGroupHeartbeatRequest:
        """Return the next heartbeat.

        It is always complete. The answer then is, too, so a lost answer does no harm.
        """
        subscription = self.subscription
        return ConsumerGroupHeartbeatRequest(
            group_id=subscription.group,
            member_id=self.member_id,
            member_epoch=self.epoch,
            instance_id=subscription.instance_id,
            rebalance_timeout_ms=subscription.rebalance_timeout_ms,
            subscribed_topic_names=subscription.topics,
            subscribed_topic_regex=subscription.pattern or None,
            topic_partitions=_by_topic(self._owned),
        )

    def leaving(self) -> ConsumerGroupHeartbeatRequest:
        """Return the last heartbeat. A static member's partitions are kept for its return."""
        return ConsumerGroupHeartbeatRequest(
            group_id=self.subscription.group,
            member_id=self.member_id,
            member_epoch=LEAVING if self.subscription.instance_id is None else LEAVING_STATIC,
            instance_id=self.subscription.instance_id,
            topic_partitions=None,
        )

    def answered(
        self, request: ConsumerGroupHeartbeatRequest, answer: ConsumerGroupHeartbeatResponse
    ) -> AssignmentChange:
        """Apply the coordinator's answer to a request."""
        self.epoch = answer.member_epoch
        if request.topic_partitions is not None:
            self._reported = frozenset(
                MemberPartition(topic.topic_id, number)
                for topic in request.topic_partitions
                if topic.topic_id is not None
                for number in topic.partitions
            )
        if answer.assignment is None:
            return AssignmentChange(frozenset(), frozenset())
        target = frozenset(
            MemberPartition(topic.topic_id, number)
            for topic in answer.assignment.topic_partitions
            if topic.topic_id is not None
            for number in topic.partitions
        )
        begin, end = target - self._owned, self._owned - target - self._revoking
        self._owned |= begin
        self._revoking |= end
        return AssignmentChange(begin, end)

    def ended(self, partitions: Iterable[MemberPartition]) -> None:
        """Record that these partitions are no longer read."""
        gone = frozenset(partitions)
        self._owned -= gone
        self._revoking -= gone

    def fenced(self) -> frozenset[MemberPartition]:
        """Rejoin, because the group does not know this member any more. Returns the partitions that it owned."""
        lost, self._owned, self._revoking = self._owned, frozenset(), frozenset()
        self.epoch, self._reported = JOINING, None
        return lost


def _by_topic(partitions: Iterable[MemberPartition]) -> tuple[TopicPartitions, ...]:
    topics: dict[UUID, list[int]] = {}
    for topic_id, number in sorted(partitions):
        topics.setdefault(topic_id, []).append(number)
    return tuple(TopicPartitions(topic_id=topic_id, partitions=tuple(numbers)) for topic_id, numbers in topics.items())
