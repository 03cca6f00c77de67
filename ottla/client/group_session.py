"""The work that a consumer does for its group within `poll`: rebalances, listener callbacks and commits.

All changes that the program can notice happen within `poll`. No partition is revoked and no position is committed while
the program processes the records of an earlier poll.
"""

import asyncio
import inspect
import math
import re
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple, Protocol

import grpc.aio

from ottla.client.background import Background
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import BrokerError, ClientError, NotMemberError
from ottla.client.fetching.last_poll import LastPoll
from ottla.client.fetching.partition_reader import PartitionReader
from ottla.client.group_member import GroupMembership
from ottla.client.group_offsets import CommitAs, GroupOffsets
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.common.concurrency import wait_for_event, wait_for_futures
from ottla.errors import ErrorCode

CLOSE_MAX_WAIT_S = 5.0
COMMIT_MAX_WAIT_S = 30.0
NEW_TOPIC_S = 1.0
IDLE_STEP_MIN_S = 0.1
_STALE_EPOCH = (ErrorCode.STALE_MEMBER_EPOCH, ErrorCode.ILLEGAL_GENERATION)
"""A commit in a transaction gets the second code."""


class RebalanceListener(Protocol):
    """Is notified of assigned and revoked partitions, within `poll`.

    All methods are optional. They may be coroutines, and may call `commit`.
    """

    def on_assigned(self, partitions: Sequence[TopicPartition], /) -> Awaitable[None] | None:
        """Handle new partitions, before their first record is returned. `seek` and `pause` are allowed.

        Args:
            partitions: The partitions that were added.
        """

    def on_revoked(self, partitions: Sequence[TopicPartition], /) -> Awaitable[None] | None:
        """Handle revoked partitions. Other members get them afterwards.

        Args:
            partitions: The partitions that are taken away.
        """

    def on_lost(self, partitions: Sequence[TopicPartition], /) -> Awaitable[None] | None:
        """Handle partitions that other members may have already, because the membership was lost. Without this method
        `on_revoked` is called.

        Args:
            partitions: All partitions that the consumer had.
        """

    async def drain(self, partition: TopicPartition, /) -> None:
        """Finish the work on a revoked partition. Other members get it afterwards.

        If a listener has this method, it is called once for each partition, instead of `on_revoked`. Polls continue
        meanwhile and return the records of other partitions.

        Args:
            partition: The partition that is taken away.
        """


class OffsetsToCommit(NamedTuple):
    """Offsets, with the ids of the topics that the consumer was reading when it chose them."""

    offsets: Mapping[TopicPartition, OffsetAndMetadata]
    topic_ids: Mapping[TopicPartition, str]


class GroupSession:
    """A consumer's subscription: joins the group, applies assignments, and commits positions."""

    def __init__(
        self,
        membership: GroupMembership,
        offsets: GroupOffsets,
        reader: PartitionReader,
        view: ClusterView,
        background: Background,
        last_poll: LastPoll,
        *,
        auto_commit_interval_s: float | None,
        metadata_max_age_s: float,
    ) -> None:
        self.membership = membership
        self.offsets = offsets
        self._reader = reader
        self._last_poll = last_poll
        self._view = view
        self._background = background
        self._commit_every_s = auto_commit_interval_s
        self._max_age_s = metadata_max_age_s
        self._next_commit_s = 0.0
        self._sent_offsets: dict[TopicPartition, tuple[str, int]] = {}
        """The last commits, each as a topic id and an offset."""
        self._pattern: re.Pattern[str] | None = None
        self._listener: Any = None
        self._subscribed = False
        self._draining: dict[TopicPartition, asyncio.Task[None]] = {}
        self._subscription_changed = asyncio.Event()

    @property
    def subscribed(self) -> bool:
        """Return whether the group assigns the partitions."""
        return self._subscribed

    @property
    def topics(self) -> tuple[str, ...]:
        """Return the subscribed topics. For a pattern, these are the topics that match it."""
        return self.membership.state.topics

    async def subscribe(self, subscription: Sequence[str] | re.Pattern[str], listener: object | None) -> None:
        """Subscribe to topics, or to a pattern that must match whole names. A new member joins with the next poll."""
        self._listener = listener
        self._pattern = subscription if isinstance(subscription, re.Pattern) else None
        topics = await self._matching(subscription) if isinstance(subscription, re.Pattern) else subscription
        self.membership.state.subscribe(topics)
        self._subscribed = True
        self.membership.refusal = None
        self._subscription_changed.set()
        self.membership.beat_now()
        self._reader.arrived.set()

    async def unsubscribe(self) -> None:
        """Leave the group. With auto commit, commit the positions first."""
        await self._leave_group(commit=True)
        self._subscribed, self._pattern = False, None
        self.membership.state.subscribe(())

    async def close(self, *, commit: bool) -> None:
        """Leave the group. Without `commit`, the next member reads the records of the last poll again."""
        await self._leave_group(commit=commit)

    async def _leave_group(self, *, commit: bool) -> None:
        if commit:
            await self._auto_commit(CLOSE_MAX_WAIT_S)
        state = self.membership.state
        try:
            if self._drains:
                await self._drain_all()
            elif state.owned:
                # The listener may commit here, as in a rebalance: the positions still exist.
                await self._call_listener("on_revoked", sorted(state.owned))
        finally:
            state.released(state.owned)
            if self._subscribed:
                self._reader.assign((), "committed")
            await self.membership.leave()

    def due(self, now_s: float) -> bool:
        """Return whether `step` has something to do."""
        member = self.membership
        changes = self._subscribed and (not member.state.member_id or member.state.has_change)
        return changes or member.refusal is not None or self._commit_due(now_s)

    def next_step_s(self, now_s: float) -> float:
        """Return when a waiting poll must call `step`, so that positions are committed although no records arrive."""
        return max(self._next_commit_s, now_s + IDLE_STEP_MIN_S) if self.auto_commits else math.inf

    def _commit_due(self, now_s: float) -> bool:
        return self._commit_every_s is not None and now_s >= self._next_commit_s

    async def step(self, now_s: float) -> None:
        """Do what is due before records are returned. Raises the BrokerError that ended the membership."""
        member = self.membership
        refusal = member.take_refusal()
        if refusal is not None:
            await self._release()
            raise refusal
        if self._commit_due(now_s):
            self._commit_in_background(now_s)
        if not self._subscribed:
            return
        await self._release()
        if member.state.member_id:
            await self._take_partitions()
        else:
            member.join()

    async def _release(self) -> None:
        """Release partitions that were revoked, or all of them after the membership was lost."""
        state = self.membership.state
        while gone := state.to_release:
            if not state.member_id:
                await self._lose(gone)
            elif self._drains:
                self._drain(gone)
                return
            else:
                await self._auto_commit(CLOSE_MAX_WAIT_S)
                try:
                    await self._call_listener("on_revoked", gone)
                finally:
                    self._released(gone)

    async def _lose(self, gone: Sequence[TopicPartition]) -> None:
        """Release all partitions, because other members may have them already."""
        try:
            await self._call_listener("on_lost" if hasattr(self._listener, "on_lost") else "on_revoked", gone)
            if self._draining:
                await wait_for_futures(self._draining.values())
        finally:
            self._released(gone)

    def _released(self, gone: Sequence[TopicPartition]) -> None:
        state = self.membership.state
        state.released(gone)
        self._reader.assign(sorted(state.owned), "committed")
        self.membership.beat_now()

    @property
    def _drains(self) -> bool:
        return hasattr(self._listener, "drain")

    def _drain(self, gone: Iterable[TopicPartition]) -> None:
        """Let the listener finish its work on partitions in the background, and release each as soon as possible."""
        for topic_partition in gone:
            if topic_partition not in self._draining:
                self._reader.pause(topic_partition)
                # No task group: the listener's error must not end the consumer. `_drained` gives it to `poll`.
                task = asyncio.create_task(self._listener.drain(topic_partition))  # noqa: TID251
                self._draining[topic_partition] = task
                task.add_done_callback(partial(self._drained, topic_partition))

    def _drained(self, topic_partition: TopicPartition, task: asyncio.Task[None]) -> None:
        del self._draining[topic_partition]
        self._released([topic_partition])
        error = None if task.cancelled() else task.exception()
        if isinstance(error, Exception):
            self._reader.fail(error)
        self._reader.arrived.set()

    async def _drain_all(self) -> None:
        """Release all partitions, each as soon as the listener has finished its work on it."""
        state = self.membership.state
        # The coordinator then gives them to others one by one.
        self._pattern = None
        state.subscribe(())
        self.membership.beat_now()
        try:
            while state.owned:
                self._reader.arrived.clear()
                await self._release()
                if self._draining:
                    await self._reader.arrived.wait()
        finally:
            for task in self._draining.values():
                task.cancel()

    async def _take_partitions(self) -> None:
        state = self.membership.state
        new = state.take_partitions()
        if new is None:
            return
        for partition in new:
            self._sent_offsets.pop(partition, None)
        self._reader.assign(sorted(state.owned), "committed", state.topic_ids)
        await self._call_listener("on_assigned", new)

    async def _call_listener(self, what: str, partitions: Sequence[TopicPartition]) -> None:
        call = getattr(self._listener, what, None)
        if call is None:
            return
        result = call(list(partitions))
        if inspect.isawaitable(result):
            await result

    def positions(self) -> dict[TopicPartition, OffsetAndMetadata]:
        """Return how far the program has come in each assigned partition."""
        ends = self._reader.uncommitted.not_before_commits(self._last_poll.uncovered_offsets())
        return {
            topic_partition: OffsetAndMetadata(
                min(position.next_offset, ends.get(topic_partition, position.next_offset))
            )
            for topic_partition, position in self._reader.positions.items()
            if position.next_offset >= 0
        }

    async def commit(self, offsets: Mapping[TopicPartition, OffsetAndMetadata]) -> None:
        """Commit offsets. Raises the first BrokerError, NotMemberError, or NoBrokerError."""
        await self._commit(self._with_topic_ids(offsets), COMMIT_MAX_WAIT_S, self.offsets.next_commit_number())

    def _with_topic_ids(self, offsets: Mapping[TopicPartition, OffsetAndMetadata]) -> OffsetsToCommit:
        positions = self._reader.positions
        return OffsetsToCommit(offsets, {each: positions[each].topic_id for each in offsets if each in positions})

    async def committed(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, OffsetAndMetadata | None]:
        """Return the committed offsets of partitions. Raises BrokerError, NoBrokerError."""
        return await self.offsets.committed(partitions, COMMIT_MAX_WAIT_S, require_stable=True)

    async def _commit(self, commit: OffsetsToCommit, max_wait_s: float, number: int) -> None:
        offsets, topic_ids = commit
        send = partial(self.offsets.commit, offsets, max_wait_s=max_wait_s, number=number, topic_ids=topic_ids)
        if offsets and await self.commit_as_member(offsets, max_wait_s, send):
            self.note_committed(commit)

    def note_committed(self, commit: OffsetsToCommit) -> None:
        """Remember that the group has these offsets."""
        for topic_partition, committed in commit.offsets.items():
            topic_id = commit.topic_ids.get(topic_partition, "")
            self._sent_offsets[topic_partition] = topic_id, committed.offset
            self._reader.note_committed(topic_partition, topic_id, committed.offset)

    @property
    def auto_commits(self) -> bool:
        """Whether polls commit positions."""
        return self._commit_every_s is not None

    def offsets_for_transaction(self) -> OffsetsToCommit:
        """Return the changed positions. Raises ClientError unless they cover all records that the program has got."""
        uncommitted = self._reader.uncommitted
        if uncommitted.is_rewound:
            raise ClientError("an aborted transaction has rewound the consumer: poll again before the next commit")
        if (lost := uncommitted.lost_partition) is not None:
            raise NotMemberError(f"{lost.topic}-{lost.partition} was revoked before its records were committed")
        return self._uncommitted()

    def rewind(self, *, to_committed: bool = False) -> None:
        """Let polls return the uncommitted records again; see `PartitionReader.rewind`."""
        self._reader.rewind(to_committed=to_committed)

    async def commit_as_member(
        self, partitions: Collection[TopicPartition], max_wait_s: float, send: Callable[[CommitAs], Awaitable[bool]]
    ) -> bool:
        """Send a commit with the member's current epoch, and return the result. Raises the errors of `commit`."""
        if not self._may_commit:
            raise NotMemberError(
                f"this consumer is not a member of group {self.membership.settings.group_id} at the moment, so other "
                f"members may read its partitions; call poll first"
            )
        member = self.membership
        state, instance_id = member.state, member.settings.instance_id
        while True:
            who = CommitAs(state.epoch, state.member_id, instance_id) if self._subscribed else CommitAs()
            try:
                return await send(who)
            except BrokerError as error:
                if not self._subscribed:
                    if error.code == ErrorCode.UNKNOWN_TOPIC_ID:
                        # No fetch would tell a paused partition, so all later commits would fail, too.
                        with suppress(ClientError):
                            await self._view.refresh(())
                    raise
                # The coordinator may have just moved this member to its next epoch. Offsets of partitions that were
                # released since must not be committed: their new owner may have committed higher ones.
                if (
                    error.code not in _STALE_EPOCH
                    or not await member.learns_epoch_after(who.member_id, who.epoch, max_wait_s)
                    or not state.owned.issuperset(partitions)
                ):
                    member.beat_now()
                    raise

    def _uncommitted(self) -> OffsetsToCommit:
        positions = self._reader.positions
        return self._with_topic_ids(
            {
                topic_partition: offset
                for topic_partition, offset in self.positions().items()
                if self._sent_offsets.get(topic_partition) != (positions[topic_partition].topic_id, offset.offset)
            }
        )

    @property
    def _may_commit(self) -> bool:
        return not self._subscribed or self.membership.state.is_member

    async def _auto_commit(self, max_wait_s: float) -> None:
        if self._commit_every_s is None or not self._may_commit:
            return
        await self._try_commit(self._uncommitted(), max_wait_s, self.offsets.next_commit_number())

    def _commit_in_background(self, now_s: float) -> None:
        assert self._commit_every_s is not None
        self._next_commit_s = now_s + self._commit_every_s
        commit = self._uncommitted()
        if commit.offsets and self._may_commit:
            work = self._try_commit(commit, self._commit_every_s, self.offsets.next_commit_number())
            self._background.spawn(work)

    async def _try_commit(self, commit: OffsetsToCommit, max_wait_s: float, number: int) -> None:
        try:
            await self._commit(commit, max_wait_s, number)
        except ClientError as error:
            # The next commit includes these offsets.
            self.membership.last_error = error

    async def watch(self) -> None:
        """Update the subscription when the topics that match its pattern change."""
        while True:
            pause_s = self._max_age_s if self.topics else min(self._max_age_s, NEW_TOPIC_S)
            await wait_for_event(self._subscription_changed, pause_s if self._pattern is not None else None)
            self._subscription_changed.clear()
            pattern = self._pattern
            if pattern is None:
                continue
            try:
                matching = await self._matching(pattern)
            except (ClientError, grpc.aio.AioRpcError) as error:
                self.membership.last_error = error
                continue
            if pattern is self._pattern and matching != self.topics:
                self.membership.state.subscribe(matching)
                self.membership.beat_now()

    async def _matching(self, pattern: re.Pattern[str]) -> tuple[str, ...]:
        return tuple(name for name in await self._view.topic_names() if pattern.fullmatch(name))
