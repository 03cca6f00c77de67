"""A classic group: its generations and states. Pure; model: Kafka's ClassicGroup.

        EMPTY ──join──► PREPARING_REBALANCE ──all joined──► COMPLETING_REBALANCE ──assigned──► STABLE
          ▲                    ▲    │                              │                            │
          └──── all left ──────┼────┘◄──── join, leave, expiry ────┴────────────────────────────┘

All members must join; those that do not in time are removed. Then one of them, the leader, receives the list of all
members and assigns the partitions. The assignment is stored in the log before any member receives it.
"""

from collections.abc import Iterable, Mapping
from enum import Enum

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError, NotCoordinatorError, StateTooLargeError
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.classic.member import ClassicMember
from ottla.cluster.groups.classic.roster import Roster
from ottla.cluster.groups.classic.subscriptions import subscribed_topics
from ottla.cluster.groups.errors import RebalanceInProgressError, UnknownMemberIdError
from ottla.cluster.groups.member_connections import RECONNECT_MS, Disconnection
from ottla.cluster.groups.records.classic import GroupMetadataKey, GroupMetadataValue, MemberMetadata
from ottla.cluster.groups.records.group_record import GroupRecord
from ottla.cluster.groups.settings import GroupSettings
from ottla.cluster.groups.step import GroupStep
from ottla.errors import OttlaError
from ottla.wire.messages.join_group import JoinGroupResponse
from ottla.wire.messages.sync_group import SyncGroupResponse

NO_PROTOCOL = ""


class ClassicGroupState(Enum):
    """The states, with the names that Kafka's tools show."""

    EMPTY = "Empty"
    PREPARING_REBALANCE = "PreparingRebalance"
    COMPLETING_REBALANCE = "CompletingRebalance"
    STABLE = "Stable"
    DEAD = "Dead"


# state -> the possible next states; any other transition is a bug.
TRANSITIONS = {
    ClassicGroupState.EMPTY: (ClassicGroupState.PREPARING_REBALANCE, ClassicGroupState.DEAD),
    ClassicGroupState.PREPARING_REBALANCE: (
        ClassicGroupState.COMPLETING_REBALANCE,
        ClassicGroupState.EMPTY,
        ClassicGroupState.DEAD,
    ),
    ClassicGroupState.COMPLETING_REBALANCE: (
        ClassicGroupState.STABLE,
        ClassicGroupState.PREPARING_REBALANCE,
        ClassicGroupState.DEAD,
    ),
    ClassicGroupState.STABLE: (ClassicGroupState.PREPARING_REBALANCE, ClassicGroupState.DEAD),
    ClassicGroupState.DEAD: (),
}


class ClassicGroup(Roster):
    """A group with the classic protocol, which moves from one generation to the next.

    Deadlines are monotonic milliseconds, or None if there is none.
    """

    state: ClassicGroupState = ClassicGroupState.EMPTY
    generation: int = 0
    protocol: str | None = None
    subscribed: frozenset[str] | None = None
    """The topics of all members, or None if they are unknown."""
    state_since_wall_ms: int = -1
    """The time of the last state change. The retention of an empty group's offsets counts from it."""
    join_deadline_ms: int | None = None
    initial_until_ms: int | None = None
    """How far new members may extend the initial delay of a group that was empty."""
    sync_deadline_ms: int | None = None
    is_storing_assignment: bool = False

    @classmethod
    def restored(cls, group_id: str, value: GroupMetadataValue, now_ms: int) -> ClassicGroup:
        """Restore a stored generation. Its members get a full session timeout to send a heartbeat."""
        members = {
            member.member_id: ClassicMember(
                member_id=member.member_id,
                instance_id=member.group_instance_id,
                client_id=member.client_id,
                client_host=member.client_host,
                session_timeout_ms=member.session_timeout,
                rebalance_timeout_ms=(
                    member.rebalance_timeout if member.rebalance_timeout >= 0 else member.session_timeout
                ),
                protocols=((value.protocol or NO_PROTOCOL, member.subscription),),
                assignment=member.assignment,
                session_deadline_ms=now_ms + member.session_timeout,
            )
            for member in value.members
        }
        protocol_type = value.protocol_type or None
        return cls(
            group_id,
            protocol_type,
            value.leader,
            members,
            state=ClassicGroupState.STABLE if value.members else ClassicGroupState.EMPTY,
            generation=value.generation,
            protocol=value.protocol,
            subscribed=subscribed_topics(protocol_type, (member.subscription for member in value.members)),
            state_since_wall_ms=value.current_state_timestamp,
        )

    def record(self, assignments: Mapping[str, bytes], wall_ms: int) -> GroupRecord:
        """Return the generation as a record for the log."""
        protocol = self.protocol or NO_PROTOCOL
        return GroupRecord(
            GroupMetadataKey(group=self.group_id),
            GroupMetadataValue(
                protocol_type=self.protocol_type or "",
                generation=self.generation,
                protocol=self.protocol,
                leader=self.leader_id,
                current_state_timestamp=wall_ms,
                members=tuple(
                    MemberMetadata(
                        member_id=member.member_id,
                        group_instance_id=member.instance_id,
                        client_id=member.client_id,
                        client_host=member.client_host,
                        rebalance_timeout=member.rebalance_timeout_ms,
                        session_timeout=member.session_timeout_ms,
                        subscription=member.metadata(protocol),
                        assignment=assignments.get(member.member_id, b""),
                    )
                    for member in self.members.values()
                ),
            ),
        )

    def _transition_to(self, state: ClassicGroupState, wall_ms: int) -> None:
        assert state in TRANSITIONS[self.state], (self.group_id, self.state, state)
        self.state = state
        self.state_since_wall_ms = wall_ms

    def rebalance(self, settings: GroupSettings, now: Timestamps) -> GroupStep:
        """Start or continue a rebalance because a member has joined or rejoined."""
        if self.state is ClassicGroupState.PREPARING_REBALANCE:
            return self._extend_initial_delay(settings, now)
        return self.prepare(settings, now)

    def prepare(self, settings: GroupSettings, now: Timestamps) -> GroupStep:
        """Start a rebalance: all members must rejoin."""
        step = GroupStep()
        if self.state is ClassicGroupState.COMPLETING_REBALANCE:
            step = self._fail_syncs(RebalanceInProgressError("the group is rebalancing again"))
            self.set_assignments(dict.fromkeys(self.members, b""))
        was_empty = self.state is ClassicGroupState.EMPTY
        self._transition_to(ClassicGroupState.PREPARING_REBALANCE, now.wall_ms)
        self.sync_deadline_ms = None
        for member in self.members.values():
            member.end_generation()
        longest = self.rebalance_timeout_ms
        if was_empty:
            delay = min(settings.initial_rebalance_delay_ms, longest)
            self.join_deadline_ms = now.now_ms + delay
            self.initial_until_ms = now.now_ms + longest
        else:
            self.join_deadline_ms = now.now_ms + longest
            self.initial_until_ms = None
        if not was_empty or not self.join_deadline_ms > now.now_ms:
            return self._complete_if_all_joined(now).after(step)
        return step

    def _extend_initial_delay(self, settings: GroupSettings, now: Timestamps) -> GroupStep:
        """Extend the initial delay of a new group, so that more members can join."""
        if self.initial_until_ms is not None:
            delay = min(settings.initial_rebalance_delay_ms, max(self.initial_until_ms - now.now_ms, 0))
            self.join_deadline_ms = now.now_ms + delay
            if delay:
                return GroupStep()
        return self._complete_if_all_joined(now)

    def _complete_if_all_joined(self, now: Timestamps) -> GroupStep:
        waits = self.initial_until_ms is not None and (self.join_deadline_ms or 0) > now.now_ms
        if self.state is ClassicGroupState.PREPARING_REBALANCE and self.all_joined and not waits:
            return self._complete(now)
        return GroupStep()

    def _complete(self, now: Timestamps) -> GroupStep:
        """End the join phase and start a new generation with the members that have joined."""
        self.initial_until_ms = None
        absent = [member for member in self.members.values() if member.joining is None]
        for member in absent:
            # A static member is kept until its session expires.
            if member.instance_id is None:
                self.remove(member.member_id)
        self.elect_joined()
        if self.members and all(member.joining is None for member in self.members.values()):
            self.join_deadline_ms = now.now_ms + self.rebalance_timeout_ms
            return GroupStep()
        self.join_deadline_ms = None
        self.generation += 1
        self.is_storing_assignment = False
        if not self.members:
            self.protocol, self.subscribed = None, frozenset()
            self._transition_to(ClassicGroupState.EMPTY, now.wall_ms)
            return GroupStep(records=[self.record({}, now.wall_ms)])
        self.choose_protocol()
        self._transition_to(ClassicGroupState.COMPLETING_REBALANCE, now.wall_ms)
        self.sync_deadline_ms = now.now_ms + self.rebalance_timeout_ms
        step = GroupStep()
        for member in self.members.values():
            pending_reply = member.begin_generation(now.now_ms)
            if pending_reply is not None:
                step.answer(pending_reply, self.joined(member))
        return step

    def choose_protocol(self) -> str:
        """Select the protocol that all members support, and return it."""
        self.protocol = protocol = self.select_protocol()
        self.subscribed = subscribed_topics(
            self.protocol_type, (member.metadata(protocol) for member in self.members.values())
        )
        return protocol

    def joined(self, member: ClassicMember, *, skip_assignment: bool = False) -> JoinGroupResponse:
        """Return the JoinGroup response for a member of the current generation."""
        protocol = self.protocol or NO_PROTOCOL
        leads = self.leader_id == member.member_id
        return JoinGroupResponse(
            generation_id=self.generation,
            protocol_type=self.protocol_type,
            protocol_name=protocol,
            leader=self.leader_id or "",
            skip_assignment=skip_assignment,
            member_id=member.member_id,
            members=self.described(protocol) if leads else (),
        )

    def synced(self, member: ClassicMember) -> SyncGroupResponse:
        """Return the SyncGroup response with a member's assignment."""
        return SyncGroupResponse(
            protocol_type=self.protocol_type, protocol_name=self.protocol, assignment=member.assignment
        )

    def assign(self, proposed: Mapping[str, bytes], now: Timestamps) -> GroupStep:
        """Store the leader's assignment, then send it to the members."""
        generation = self.generation
        assignments = {member_id: proposed.get(member_id, b"") for member_id in self.members}
        self.is_storing_assignment = True

        def current() -> bool:
            return self.state is ClassicGroupState.COMPLETING_REBALANCE and self.generation == generation

        def on_commit() -> GroupStep:
            if not current():
                return GroupStep()
            self.is_storing_assignment = False
            self.set_assignments(assignments)
            self._transition_to(ClassicGroupState.STABLE, now.wall_ms)
            return self._answer_syncs()

        def on_failure(error: OttlaError) -> GroupStep:
            if not current():
                return GroupStep()
            self.is_storing_assignment = False
            return self._fail_syncs(_append_error_for_members(error))

        record = self.record(assignments, now.wall_ms)
        return GroupStep(records=[record], on_commit=on_commit, on_failure=on_failure)

    def set_assignments(self, assignments: Mapping[str, bytes]) -> None:
        """Set the members' assignments."""
        for member_id, assignment in assignments.items():
            if member_id in self.members:
                self.members[member_id].assignment = assignment

    def _answer_syncs(self) -> GroupStep:
        step = GroupStep()
        for member in self.members.values():
            pending_reply = member.take_sync()
            if pending_reply is not None:
                step.answer(pending_reply, self.synced(member))
        return step

    def _fail_syncs(self, error: OttlaError) -> GroupStep:
        """Fail the SyncGroup requests that wait for an assignment."""
        step = GroupStep()
        for member in self.members.values():
            pending_reply = member.take_sync()
            if pending_reply is not None:
                step.answer(pending_reply, error)
        return step

    def refuse_all(self, error: OttlaError) -> GroupStep:
        """Fail all waiting requests of the members."""
        step = GroupStep()
        for member in self.members.values():
            step.extend(member.refuse(error))
        return step

    def leave(self, member_ids: Iterable[str], settings: GroupSettings, now: Timestamps) -> GroupStep:
        """Remove members and rebalance the others."""
        step = GroupStep()
        for member_id in member_ids:
            member = self.remove(member_id)
            if member is not None:
                gone = UnknownMemberIdError(f"member {member_id} has left group {self.group_id}")
                step.extend(member.refuse(gone))
        if self.state in (ClassicGroupState.STABLE, ClassicGroupState.COMPLETING_REBALANCE):
            return self.prepare(settings, now).after(step)
        if self.state is ClassicGroupState.PREPARING_REBALANCE:
            return self._complete_if_all_joined(now).after(step)
        return step

    def shorten_session(self, disconnection: Disconnection, now_ms: int) -> GroupStep:
        """Shorten a member's session because its connection broke. Static members are expected back (KIP-345)."""
        if disconnection.member_id in self.pending:
            self.expect(disconnection.member_id, now_ms + RECONNECT_MS)
        member = self.members.get(disconnection.member_id)
        if member is None or member.instance_id is not None:
            return GroupStep()
        return member.shorten_session(disconnection, now_ms)

    def expire(self, settings: GroupSettings, now: Timestamps) -> GroupStep:
        """Remove members whose session has expired, and end join and sync phases that took too long."""
        now_ms = now.now_ms
        for member_id in [pending_id for pending_id, until in self.pending.items() if until <= now_ms]:
            self.forget(member_id)
        expired = [
            member.member_id
            for member in self.members.values()
            if member.session_deadline_ms <= now_ms and not member.is_excused
        ]
        if self.sync_deadline_ms is not None and self.sync_deadline_ms <= now_ms:
            # A member that sends heartbeats but never fetches its assignment leaves its partitions without a reader.
            self.sync_deadline_ms = None
            idle = (member.member_id for member in self.members.values() if member.must_sync)
            expired += [idle_id for idle_id in idle if idle_id not in expired]
        if expired:
            return self.leave(expired, settings, now)
        if self.state is ClassicGroupState.PREPARING_REBALANCE:
            if self.join_deadline_ms is not None and self.join_deadline_ms <= now_ms:
                return self._complete(now)
            return self._complete_if_all_joined(now)
        return GroupStep()

    @property
    def next_deadline_ms(self) -> int | None:
        """Return when `expire` must be called next, or None if no timeout is pending."""
        times = [member.session_deadline_ms for member in self.members.values() if not member.is_excused]
        times += self.pending.values()
        times += [
            deadline_ms for deadline_ms in (self.join_deadline_ms, self.sync_deadline_ms) if deadline_ms is not None
        ]
        return min(times, default=None)


def _append_error_for_members(error: OttlaError) -> OttlaError:
    """Convert an append error to one that makes members find the coordinator again, retry, or give up."""
    if isinstance(error, NotCoordinatorError | StateTooLargeError):
        return error
    return CoordinatorNotAvailableError(str(error))
