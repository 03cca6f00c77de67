"""The share groups of one coordinator: heartbeats, sessions, and changes of their share-partitions."""

from collections.abc import Collection
from typing import NoReturn
from uuid import UUID

from msgspec.structs import replace

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.consumer.reconciliation import JOINING, LEAVING
from ottla.cluster.groups.consumer.sessions import Sessions
from ottla.cluster.groups.coordinator_context import CoordinatorContext
from ottla.cluster.groups.errors import (
    FencedMemberEpochError,
    GroupIdNotFoundError,
    GroupMaxSizeReachedError,
    InvalidGroupIdError,
    InvalidGroupRequestError,
    NonEmptyGroupError,
    UnknownMemberIdError,
)
from ottla.cluster.groups.kind import SHARE, GroupView
from ottla.cluster.groups.member_connections import Disconnection
from ottla.cluster.groups.records.group_record import GroupRecord, Key
from ottla.cluster.groups.records.share import ShareGroupCurrentMemberAssignmentValue, ShareKey
from ottla.cluster.groups.settings import MEMBER_ID_PREFIX_MAX, MemberClient
from ottla.cluster.groups.share.state import NEW_MEMBER, NO_GROUP, ShareGroupState, SharePartitions, changed_records
from ottla.cluster.groups.step import GroupStep
from ottla.cluster.limits.share_limit import ShareLimit
from ottla.common.wording import counted
from ottla.wire.messages.offset_commit import OffsetCommitRequest
from ottla.wire.messages.share_group_heartbeat import (
    Assignment,
    ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
    TopicPartitions,
)

MEMBER_ID_MAX, GROUP_ID_BYTES_MAX, NAME_MAX = 36, 1_000, 255
TOPICS_MAX = 1_000
"""The most topics in a member's subscription."""
SUBSCRIPTIONS_MAX = 20_000
"""The most topics in the subscriptions of all members of a group together. Each assignment looks at them."""
GROUPS_MAX = 10_000
"""The most share groups of one coordinator. They never expire, because a new start position could skip records."""
RETRY_MS = 1_000
"""The delay before a failed removal of a silent member, or a failed initialization, is retried."""

HeartbeatAnswer = ShareGroupHeartbeatResponse | dict[UUID, frozenset[int]]
"""The response, or the partitions to initialize before the heartbeat is repeated."""


class ShareGroup:
    """Holds a group's committed state, and the states that are being stored."""

    def __init__(self) -> None:
        self.committed = NO_GROUP
        self.pending: list[tuple[GroupStep, ShareGroupState]] = []
        self.sessions = Sessions()
        self.checked_topics: object = None
        """The topics that the current state follows."""

    @property
    def current(self) -> ShareGroupState:
        """The state on which requests are decided: it includes everything that was appended."""
        return self.pending[-1][1] if self.pending else self.committed


class ShareGroups:
    """The `GroupKind` of share groups. Refusals are raised as CoordinatorError before anything changes."""

    def __init__(self, context: CoordinatorContext) -> None:
        self.groups: dict[str, ShareGroup] = {}
        self.limit = ShareLimit[str](GROUPS_MAX, "a group coordinator", "share groups")
        self._context = context

    def owns_key(self, key: Key) -> bool:
        """Return whether the key is one of those of a share group."""
        return isinstance(key, ShareKey)

    def load(self, record: GroupRecord, now: Timestamps) -> None:  # noqa: ARG002
        """Load one record written by an earlier coordinator."""
        group = self.groups.setdefault(record.key.group, ShareGroup())
        group.committed = group.committed.replayed(record)

    def loaded(self, now: Timestamps) -> None:
        """Start serving. Members get a full session timeout to send a heartbeat."""
        self.groups = {group_id: group for group_id, group in self.groups.items() if group.committed.epoch}
        for group_id, group in self.groups.items():
            self.limit.count(group_id, group.committed.owner)
            for member_id in group.committed.members:
                self._renew_session(group_id, member_id, now)

    def _renew_session(self, group_id: str, member_id: str, now: Timestamps) -> None:
        timeout_ms = self._context.settings.share_settings(group_id).session_timeout_ms
        self.groups[group_id].sessions.renew_session(member_id, now.now_ms + timeout_ms)

    def current(self, group_id: str, *, creator: str | None = None) -> ShareGroupState:
        """Return the state on which a request is decided. Raises GroupIdNotFoundError, GroupMaxSizeReachedError.

        Args:
            creator: The principal for which the request creates the group if it does not exist.
        """
        state = self.groups[group_id].current if group_id in self.groups else NO_GROUP
        if state.epoch:
            return state
        if creator is None:
            raise GroupIdNotFoundError(f"there is no share group {group_id}")
        if refusal := self.limit.refusal(creator):
            raise GroupMaxSizeReachedError(f"share group {group_id} cannot be created, as {refusal}")
        return ShareGroupState(owner=creator)

    def store(self, group_id: str, state: ShareGroupState, step: GroupStep) -> GroupStep:
        """Make a state the current one. The step's answers wait until it is committed, as all before it are."""
        group = self.groups.get(group_id) or ShareGroup()
        if state is not group.current:
            step.records += changed_records(group_id, group.current, state)
        if not step.records:
            if not group.pending:
                return step
            group.pending[-1][0].extend(step)
            return GroupStep()

        def end_write(cause: object = None) -> GroupStep:
            group.pending = [entry for entry in group.pending if entry[0] is not step]
            if cause is None:
                group.committed = state
            else:
                group.checked_topics = None
            if not group.pending:
                group.sessions.forget_others(group.committed.members)
                self.limit.count(group_id, group.committed.owner)
                if not group.committed.epoch:
                    del self.groups[group_id]
                    self.limit.discard(group_id)
            return GroupStep()

        self.groups[group_id] = group
        self.limit.count(group_id, state.owner)
        group.pending.append((step, state))
        step.on_commit = step.on_failure = end_write
        return step

    def heartbeat(
        self,
        request: ShareGroupHeartbeatRequest,
        client: MemberClient,
        principal: str,
        pending_reply: PendingReply[HeartbeatAnswer],
        now: Timestamps,
        *,
        may_initialize: bool,
    ) -> GroupStep:
        """Process a ShareGroupHeartbeat. The first member creates the group.

        With `may_initialize`, the answer names the member's partitions that are initializing, if there are any.
        """
        _check_heartbeat(request)
        group_id, member_id = request.group_id, request.member_id
        state = self.current(group_id, creator=principal if request.member_epoch == JOINING else None)
        self._check_member(state, request)
        if request.member_epoch == LEAVING:
            response = ShareGroupHeartbeatResponse(member_id=member_id, member_epoch=LEAVING)
            return self.store(group_id, state.without_members([member_id]), GroupStep().answer(pending_reply, response))
        state = self._subscribed(state, request, client)
        initializing = state.initializing(member_id)
        answer: HeartbeatAnswer = initializing
        if not (initializing and may_initialize):
            state = _assigned(state, member_id)
            answer = self._response(state, request, is_initializing=bool(initializing))
        step = self.store(group_id, state, GroupStep().answer(pending_reply, answer))
        self.groups[group_id].checked_topics = self._context.topics
        self._renew_session(group_id, member_id, now)
        return step

    def _check_member(self, state: ShareGroupState, request: ShareGroupHeartbeatRequest) -> None:
        member, epoch = state.members.get(request.member_id), request.member_epoch
        if member is None and epoch != JOINING:
            raise UnknownMemberIdError(f"group {request.group_id} has no member {request.member_id!r}")
        if member is None and len(state.members) >= (max_size := self._context.settings.share_max_size):
            raise GroupMaxSizeReachedError(
                f"group {request.group_id} has {counted(len(state.members), 'member')}; group.share.max.size={max_size}"
            )
        assignment = (member or NEW_MEMBER).assignment
        # The member has the previous epoch if the last response was lost.
        if epoch > JOINING and epoch not in (assignment.member_epoch, assignment.previous_member_epoch):
            raise FencedMemberEpochError(
                f"member {request.member_id} is at epoch {assignment.member_epoch}, the request at {epoch}: join again"
            )

    def _subscribed(
        self, state: ShareGroupState, request: ShareGroupHeartbeatRequest, client: MemberClient
    ) -> ShareGroupState:
        """Return the state with the member's subscription, and with the partitions that the topics have now."""
        member = state.members.get(request.member_id, NEW_MEMBER)
        old, names = member.subscription, request.subscribed_topic_names
        subscription = replace(
            old,
            rack_id=request.rack_id or old.rack_id,
            client_id=client.client_id[:MEMBER_ID_PREFIX_MAX],
            client_host=client.host,
            subscribed_topic_names=old.subscribed_topic_names if names is None else tuple(sorted(set(names))),
        )
        if subscription != old:
            state = state.with_member(request.member_id, member._replace(subscription=subscription))
            count = sum(len(other.subscription.subscribed_topic_names) for other in state.members.values())
            if count > SUBSCRIPTIONS_MAX:
                raise GroupMaxSizeReachedError(
                    f"the members of group {request.group_id} would subscribe to {count} topics together, but the "
                    f"maximum is {SUBSCRIPTIONS_MAX}: divide the topics among several groups"
                )
        elif self.groups[request.group_id].checked_topics is self._context.topics:
            return state
        return state.following(self._context.topics, state.subscribed_topics())

    def _response(
        self, state: ShareGroupState, request: ShareGroupHeartbeatRequest, *, is_initializing: bool
    ) -> ShareGroupHeartbeatResponse:
        interval_ms = self._context.settings.share_settings(request.group_id).heartbeat_interval_ms
        response = ShareGroupHeartbeatResponse(
            member_id=request.member_id,
            member_epoch=state.epoch,
            heartbeat_interval_ms=min(interval_ms, RETRY_MS) if is_initializing else interval_ms,
        )
        if request.member_epoch != state.epoch or request.subscribed_topic_names is not None:
            response.assignment = Assignment(
                topic_partitions=tuple(
                    TopicPartitions(topic_id=topic.topic_id, partitions=topic.partitions)
                    for topic in state.members[request.member_id].assignment.assigned_partitions
                )
            )
        return response

    def begin_change(self, group_id: str, partitions: SharePartitions, principal: str, step: GroupStep) -> GroupStep:
        """Make partitions initializing, so that no member gets them while their states are reset or deleted.

        This creates the group if it does not exist. Raises NonEmptyGroupError.
        """
        state = self.current(group_id, creator=principal)
        _check_empty(group_id, state)
        topics = self._context.topics
        state = state.following(topics, set(filter(None, map(topics.name, partitions))))
        return self.store(group_id, state.marked(partitions, is_initialized=False), step)

    def forget_topics(self, group_id: str, topic_ids: Collection[UUID], step: GroupStep) -> GroupStep:
        """Forget topics whose states were deleted."""
        state = self.current(group_id)
        self.groups[group_id].checked_topics = None
        remaining = {topic_id: topic for topic_id, topic in state.topics.items() if topic_id not in topic_ids}
        return self.store(group_id, state.with_topics(remaining), step)

    def delete(self, group_id: str) -> GroupStep:
        """Delete a group whose states were deleted. Raises NonEmptyGroupError, CoordinatorNotAvailableError."""
        state = self.current(group_id)
        _check_empty(group_id, state)
        if state.topics:
            raise CoordinatorNotAvailableError(f"share group {group_id} has just been used again: repeat the deletion")
        return self.store(group_id, NO_GROUP, GroupStep())

    def is_abandoned(self, group_id: str) -> bool:  # noqa: ARG002
        """Return False: a share group exists until it is deleted."""
        return False

    def next_deadline_ms(self, group_id: str) -> int | None:
        """Return when `expire` must be called for a group."""
        return self.groups[group_id].sessions.first_ms

    def expire(self, group_id: str, now: Timestamps) -> GroupStep:
        """Remove the members whose session has expired."""
        state, sessions = self.groups[group_id].current, self.groups[group_id].sessions
        expired = sessions.expired(state.members, now.now_ms)
        sessions.postpone(expired, (), now.now_ms + RETRY_MS)
        sessions.update_first_deadline(state.members)
        return self.store(group_id, state.without_members(expired), GroupStep()) if expired else GroupStep()

    def member_disconnected(self, disconnection: Disconnection, now: Timestamps) -> GroupStep:
        """Shorten a member's session because its connection broke."""
        group, settings = self.groups[disconnection.group_id], self._context.settings
        if disconnection.member_id in group.current.members:
            times = settings.share_settings(disconnection.group_id)
            with_interval = disconnection._replace(interval_ms=times.heartbeat_interval_ms)
            until_ms = now.now_ms + with_interval.max_wait_ms(times.session_timeout_ms)
            group.sessions.shorten_session(disconnection.member_id, until_ms)
        return GroupStep()

    def describe(self, group_id: str) -> GroupView:
        """Return a group without its members, which only ShareGroupDescribe shows."""
        return GroupView(group_id, SHARE, self.groups[group_id].committed.phase, SHARE, "")

    def member_count(self, group_id: str) -> int:
        """Return the number of members."""
        return len(self.groups[group_id].committed.members)

    def subscribed_topics(self, group_id: str) -> frozenset[str]:
        """Return the topics to which the members have subscribed."""
        return self.groups[group_id].committed.subscribed_topics()

    def check_commit(self, request: OffsetCommitRequest, now: Timestamps, *, has_offsets: bool) -> None:  # noqa: ARG002
        """Refuse: a share group has no committed offsets."""
        _refuse_offsets(request.group_id)

    def check_fetch(self, group_id: str, member_id: str | None, member_epoch: int) -> None:
        """Allow it, as Kafka does: tools ask for the committed offsets of every listed group. There are none."""

    def check_delete_offsets(self, group_id: str) -> None:
        """Refuse: a share group has no committed offsets."""
        _refuse_offsets(group_id)

    def may_read(self, group_id: str, topic: str) -> bool:  # noqa: ARG002
        """Return False: a share group has no committed offsets to protect."""
        return False

    def offset_retention(self, group_id: str) -> None:
        """Return None: a share group has no committed offsets."""


def check_group_id(group_id: str) -> None:
    """Check the id of a share group, which is a part of each of its stored states. Raises InvalidGroupIdError."""
    if not 0 < (size := len(group_id.encode())) <= GROUP_ID_BYTES_MAX:
        raise InvalidGroupIdError(f"a share group id of {size} bytes: use 1 to {GROUP_ID_BYTES_MAX}")


def check_member_ids(group_id: str, member_id: str) -> None:
    """Check the ids in the request of a member. Raises InvalidGroupRequestError, InvalidGroupIdError."""
    if not 0 < len(member_id) <= MEMBER_ID_MAX:
        raise InvalidGroupRequestError(f"a member id of {len(member_id)} characters: use 1 to {MEMBER_ID_MAX}")
    if not group_id:
        raise InvalidGroupRequestError("a share group needs a name")
    check_group_id(group_id)


def _check_heartbeat(request: ShareGroupHeartbeatRequest) -> None:
    names = request.subscribed_topic_names or ()
    if request.member_epoch < LEAVING:
        raise InvalidGroupRequestError(f"member epoch {request.member_epoch} is invalid")
    if request.member_epoch == JOINING and not names:
        raise InvalidGroupRequestError("the first heartbeat must contain a subscription")
    if request.rack_id == "":
        raise InvalidGroupRequestError("rack_id is empty: leave it out instead")
    if (length := max(map(len, (request.rack_id or "", *names)))) > NAME_MAX:
        raise InvalidGroupRequestError(f"a topic or rack has a name of {length} characters; the most is {NAME_MAX}")
    if len(names) > TOPICS_MAX:
        raise InvalidGroupRequestError(f"a subscription to {len(names)} topics; the maximum is {TOPICS_MAX}")


def _assigned(state: ShareGroupState, member_id: str) -> ShareGroupState:
    """Return the state in which a member is at the group's epoch. It revokes nothing first, unlike a consumer."""
    member = state.members[member_id]
    if member.assignment.member_epoch == state.epoch:
        return state
    assignment = ShareGroupCurrentMemberAssignmentValue(
        member_epoch=state.epoch,
        previous_member_epoch=member.assignment.member_epoch,
        assigned_partitions=state.target_assignment(member_id),
    )
    return state.with_member(member_id, member._replace(assignment=assignment))


def _check_empty(group_id: str, state: ShareGroupState) -> None:
    if state.members:
        raise NonEmptyGroupError(f"share group {group_id} has members ({len(state.members)}); stop them first")


def _refuse_offsets(group_id: str) -> NoReturn:
    raise GroupIdNotFoundError(f"{group_id} is a share group, which has no committed offsets: use another group id")
