"""A KIP-848 group: how it follows its topics and reconciles its members. Pure.

There are three epochs. The group epoch increases when a subscription or a topic changes. The target assignment is
computed for one group epoch. Each member's epoch follows when the member is reconciled.

The state exists twice. Requests are decided on `current`, which includes everything that was appended; `committed`
contains what a failover preserves. When an append fails, the current state is rebuilt from the committed one.
"""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Protocol

from msgspec.structs import replace

from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.groups.consumer import changes
from ottla.cluster.groups.consumer.assignors import ASSIGNORS, MemberSubscription, uniform
from ottla.cluster.groups.consumer.hosted import times_of
from ottla.cluster.groups.consumer.reconciliation import (
    JOINING,
    NOTHING,
    Assignment,
    ConsumerMember,
    MemberState,
    reconcile,
)
from ottla.cluster.groups.consumer.regexes import RegexViewers, TopicViewer
from ottla.cluster.groups.consumer.sessions import Sessions
from ottla.cluster.groups.consumer.state import ConsumerGroupState
from ottla.cluster.groups.coordinator_context import CoordinatorContext
from ottla.cluster.groups.errors import GroupMaxSizeReachedError
from ottla.cluster.groups.member_connections import Disconnection
from ottla.cluster.groups.records.consumer import ConsumerKey, ConsumerValue
from ottla.cluster.groups.records.group_record import GroupRecord
from ottla.cluster.groups.settings import ConsumerTimes
from ottla.cluster.groups.step import GroupStep
from ottla.common.wording import counted
from ottla.errors import OttlaError

RETRY_MS = 1_000
"""The delay before a failed removal of a silent member is retried."""


class Successor(Protocol):
    """Replaces groups whose last member with this protocol has left."""

    def takes_over(self, group: ConsumerGroup, now: Timestamps) -> bool:
        """Replace the group and emit the necessary records. Returns whether it did."""
        ...

    def install(self, group_id: str, step: GroupStep, restore: Callable[[], None]) -> bool:
        """Start serving the replacement that `takes_over` has created, if any. Returns whether it did.

        If the step with its records fails, the replacement is dropped and `restore` is called.
        """
        ...


class ConsumerGroup:
    """Holds the members of a group with their target and current assignments."""

    def __init__(self, group_id: str, context: CoordinatorContext, successor: Successor) -> None:
        self.group_id = group_id
        self.current = ConsumerGroupState()
        self.committed = ConsumerGroupState()
        self.sessions = Sessions()
        self._context = context
        self._successor = successor
        self._pending: list[GroupStep] = []
        self._emitted: list[GroupRecord] = []
        self._checked_topics: object = None
        self._viewers = RegexViewers()

    def load(self, key: ConsumerKey, value: ConsumerValue | None) -> None:
        """Load one record written by an earlier coordinator."""
        self.current.replay(key, value)

    def loaded(self, now: Timestamps) -> None:
        """Start serving after all records were loaded. Members get a full session timeout to send a heartbeat."""
        self.committed = self.current.copy()
        for member in self.current.members.values():
            self.renew_session(member, now)
            if member.classic is None:
                self._watch_revocation(member, now)

    def emit(self, *records: GroupRecord) -> None:
        """Apply records to the current state at once. `finish` stores them."""
        self.current.replay_all(records)
        self._emitted += records

    def finish(self, step: GroupStep) -> GroupStep:
        """Return a step with all emitted records. Its answers wait until these and all earlier ones are committed.

        Answers of a step without records may depend on uncommitted state, so they wait for the last append.
        """
        step.records += self._emitted
        self._emitted.clear()
        if not step.records:
            if self._pending:
                self._pending[-1].answers += step.answers
                return GroupStep()
            return step
        self._pending.append(step)
        step.on_commit = partial(self._on_commit, step)
        step.on_failure = partial(self._on_failure, step)
        return step

    def _on_commit(self, step: GroupStep) -> GroupStep:
        self._pending.remove(step)
        self.committed.replay_all(step.records)
        if not self._pending:
            self.sessions.forget_others(self.current.members)
        return GroupStep()

    def _on_failure(self, step: GroupStep, _cause: OttlaError) -> GroupStep:
        self._pending.remove(step)
        self.current = self.committed.copy()
        self._checked_topics = None
        for pending in self._pending:
            self.current.replay_all(pending.records)
        for member_id in self.sessions.all_rebalancing():
            if self._has_nothing_to_revoke(member_id):
                self.sessions.cancel_rebalance_timeout(member_id)
        return GroupStep()

    def _has_nothing_to_revoke(self, member_id: str) -> bool:
        member = self.current.members.get(member_id)
        if member is None or member.classic is not None:
            return False
        return member.state is not MemberState.UNREVOKED_PARTITIONS

    def renew_session(self, member: ConsumerMember, now: Timestamps) -> None:
        """Renew a member's session. Members with the classic protocol choose their own timeout."""
        classic = member.classic
        timeout_ms = self.times_of(member).session_timeout_ms if classic is None else classic.session_timeout_ms
        self.sessions.renew_session(member.member_id, now.now_ms + timeout_ms)

    def times_of(self, member: ConsumerMember) -> ConsumerTimes:
        """Return the heartbeat interval and the session timeout of a member with this protocol."""
        times = self._context.settings.consumer_times(self.group_id)
        return member.own_times or times_of(member, times)

    def shorten_session(self, disconnection: Disconnection, now: Timestamps) -> None:
        """Shorten a member's session because its connection broke, unless it is static."""
        member = self.current.members.get(disconnection.member_id)
        if member is None or member.instance_id is not None:
            return
        times = member.own_times or self._context.settings.consumer_times(self.group_id)
        if member.classic is None:
            # The coordinator determines this member's heartbeat interval.
            with_interval = disconnection._replace(interval_ms=times.heartbeat_interval_ms)
            max_wait_ms = with_interval.max_wait_ms(times.session_timeout_ms)
        else:
            max_wait_ms = disconnection.max_wait_ms(member.classic.session_timeout_ms)
        self.sessions.shorten_session(member.member_id, now.now_ms + max_wait_ms)

    def start_rebalance_timeout(self, member: ConsumerMember, now: Timestamps) -> None:
        """Start a member's rebalance timeout."""
        self.sessions.start_rebalance_timeout(member.member_id, now.now_ms + max(member.rebalance_timeout_ms, 0))

    def _watch_revocation(self, member: ConsumerMember, now: Timestamps) -> None:
        if member.state is MemberState.UNREVOKED_PARTITIONS:
            self.start_rebalance_timeout(member, now)
        else:
            self.sessions.cancel_rebalance_timeout(member.member_id)

    def check_size(self) -> None:
        """Check that another member may join. Raises GroupMaxSizeReachedError."""
        count, max_size = len(self.current.members), self._context.settings.consumer_max_size
        if count >= max_size:
            raise GroupMaxSizeReachedError(
                f"group {self.group_id} has {counted(count, 'member')}; group.consumer.max.size={max_size}"
            )

    def take_over(self, old: ConsumerMember, member_id: str) -> ConsumerMember:
        """Replace the process of a static member."""
        new = replace(
            old,
            member_id=member_id,
            epoch=0,
            previous_epoch=0,
            state=MemberState.STABLE,
            revoking=NOTHING,
            classic=None,
        )
        target = self.current.targets.get(old.member_id, NOTHING)
        if old.member_id != member_id:
            self.emit(*changes.no_member(self.group_id, old.member_id))
        self.emit(
            changes.subscription(self.group_id, new),
            changes.target(self.group_id, member_id, target),
            changes.current(self.group_id, new),
        )
        return new

    def note_rights(self, member: ConsumerMember, viewer: TopicViewer) -> None:
        """Resolve a member's regular expression again at the next check, if its client's rights apply from now on."""
        if self._viewers.offer_viewer(member, viewer):
            self._checked_topics = None

    def subscribe(self, before: ConsumerMember, after: ConsumerMember, now: Timestamps) -> None:
        """Update a member's subscription, and start a new group epoch if necessary."""
        is_new = before.member_id not in self.current.members
        if is_new or after != before:
            self.emit(changes.subscription(self.group_id, after))
        bump_epoch = is_new or (after.topics, after.regex) != (before.topics, before.regex)
        self.follow_topics(now, bump_epoch=bump_epoch)

    @property
    def has_new_topics(self) -> bool:
        """Return whether any topics have changed since the last check, which happens on a member's heartbeat."""
        return self._checked_topics is not self._context.topics

    def follow_topics(self, now: Timestamps, *, bump_epoch: bool) -> None:
        """Start a new group epoch when the subscriptions or the subscribed topics have changed."""
        topics, state = self._context.topics, self.current
        if not bump_epoch and not self.has_new_topics:
            return
        self._checked_topics = topics
        used = state.used_regexes()
        self._viewers.forget_unused(state.members)
        for regex in sorted(used):
            matches = self._viewers.visible_matches(regex, topics)
            if matches is not None and state.regexes.get(regex) != matches:
                bump_epoch = True
                self.emit(changes.regex(self.group_id, regex, matches, topics.offset, now.wall_ms))
        for regex in sorted(state.regexes.keys() - used):
            self.emit(changes.no_regex(self.group_id, regex))
        topics_hash = topics.metadata_hash(state.subscribed_topics())
        if bump_epoch or topics_hash != state.metadata_hash:
            self.emit(changes.epoch(self.group_id, state.epoch + 1, topics_hash))

    def _assign(self) -> None:
        """Compute the target assignment for the current group epoch, unless it exists."""
        state, topics = self.current, self._context.topics
        if state.epoch == state.assignment_epoch:
            return
        partitions = topics.partitions(state.subscribed_topics())
        subscriptions = {}
        for member_id, member in state.members.items():
            ids = (topics.topic_id(name) for name in state.topics_of(member))
            subscriptions[member_id] = MemberSubscription(
                frozenset(topic_id for topic_id in ids if topic_id is not None),
                state.targets.get(member_id, NOTHING),
                member.instance_id,
            )
        default = self._context.settings.consumer_assignors[0]
        assignor = ASSIGNORS.get(state.assignor(default), uniform)
        for member_id, target in assignor(subscriptions, partitions).items():
            if state.targets.get(member_id) != target:
                self.emit(changes.target(self.group_id, member_id, target))
        self.emit(changes.assignment_epoch(self.group_id, state.epoch))

    def move(self, member: ConsumerMember, owned: Assignment | None, now: Timestamps) -> ConsumerMember:
        """Reconcile a member, and start its rebalance timeout if it must revoke partitions."""
        after = self.reconcile(member, owned)
        if (after.epoch, after.state) != (member.epoch, member.state):
            # A member that has revoked only some partitions gets no more time for the others.
            self._watch_revocation(after, now)
        return after

    def reconcile(self, member: ConsumerMember, owned: Assignment | None) -> ConsumerMember:
        """Move a member as far as possible towards the target assignment of the current epoch."""
        state, member_id = self.current, member.member_id
        self._assign()
        if state.is_settled(member):
            return member
        after = reconcile(
            member,
            state.assignment_epoch,
            state.targets.get(member_id, NOTHING),
            lambda partition: state.is_free(member_id, partition),
            owned,
        )
        assert after.epoch > JOINING, (self.group_id, after)
        if after is not member:
            self.emit(changes.current(self.group_id, after))
        return after

    def hold_back(self, member: ConsumerMember) -> ConsumerMember:
        """Admit a former member that still reads partitions which others may own: it must revoke them first."""
        self._assign()
        if member.is_held_back:
            return member
        # The member gets the previous epoch, so that its epoch increases when it has revoked these partitions.
        epoch = self.current.epoch - 1
        after = replace(member, epoch=epoch, previous_epoch=epoch, state=MemberState.UNREVOKED_PARTITIONS)
        self.emit(changes.current(self.group_id, after))
        return after

    def remove(self, member_ids: Iterable[str], now: Timestamps) -> None:
        """Remove members."""
        had_consumer_member = False
        for member_id in member_ids:
            had_consumer_member = had_consumer_member or self.current.members[member_id].classic is None
            self.emit(*changes.no_member(self.group_id, member_id))
            self.sessions.cancel_rebalance_timeout(member_id)
        if not (had_consumer_member and self._successor.takes_over(self, now)):
            self.follow_topics(now, bump_epoch=True)

    def expire(self, now: Timestamps) -> GroupStep:
        """Remove members whose session has expired or that have not revoked partitions in time."""
        expired = self.sessions.expired(self.current.members, now.now_ms)
        rebalancing, step = self.sessions.rebalancing(expired), GroupStep()
        if expired:
            self.remove(expired, now)
            step = self.finish(step)
        self.sessions.postpone(expired, rebalancing, now.now_ms + RETRY_MS)
        self.sessions.update_first_deadline({*self.current.members, *expired})
        return step
