"""The consumer. It reads assigned partitions in order, or its share of a group's topics."""

import asyncio
import random
import re
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from types import TracebackType
from typing import Self, get_args

from ottla.client.background import Background
from ottla.client.claim_checks.value_store import ValueStore
from ottla.client.cluster_view import ClusterView
from ottla.client.coordinator_link import CoordinatorLink
from ottla.client.errors import ClientError, ClosedError, NoBrokerError, NoPartitionError
from ottla.client.fetching.end_offsets import END_POLL_S, EndOffsets
from ottla.client.fetching.last_poll import LastPoll
from ottla.client.fetching.partition_reader import REFRESH_PAUSE_S, PartitionReader, PartitionRecords, Reset, Start
from ottla.client.group_controls import MemberControls
from ottla.client.group_member import GroupMembership
from ottla.client.group_offsets import GroupOffsets
from ottla.client.group_session import GroupSession, RebalanceListener
from ottla.client.liveness.blocked_heartbeats import BlockedHeartbeats
from ottla.client.membership_state import MemberSettings
from ottla.client.offsets import IsolationLevel, OffsetAndTime, OffsetSpec, find_offsets
from ottla.client.randomness import new_random
from ottla.client.records import ConsumerRecord, OffsetAndMetadata, Positions, TopicPartition
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.common.backoff import Backoff
from ottla.common.member_ids import HANDLERS_PREFIX

FOREVER_S = 3600.0
GROUP_CHECK_S = 0.001
"""How often a fast loop over the consumer looks for a rebalance or a due commit."""
LOOK_UP_MAX_WAIT_S = 1.0


class Consumer:
    """Reads the partitions given to `assign`, or with a `group_id` its share of the topics given to `subscribe`.

    Use it as `async with Consumer("host:port") as consumer`, then `async for record in consumer`, or call `poll`.

    The settings for groups have Kafka's names and meanings.

    Args:
        bootstrap: The gRPC addresses of some nodes, as "host:port,host:port" or a list, or a `ClientConfig`. None uses
            `OTTLA_BOOTSTRAP`, the file in `OTTLA_CLIENT_CONFIG`, or a local cluster.
        group_id: The consumer group, which assigns partitions and stores positions.
        group_instance_id: Makes a static member, which may be absent for the session timeout without a rebalance.
        client_id: The name that descriptions of the group show.
        group_remote_assignor: How the coordinator distributes partitions, if most members ask for the same: "uniform"
            or "range".
        enable_auto_commit: Whether positions are committed within `poll` and at the end.
        auto_commit_interval_ms: The time between two automatic commits.
        session_timeout_ms: The consumer loses its partitions after this long without a heartbeat.
        heartbeat_interval_ms: The time between heartbeats. They continue while the program blocks the event loop.
        max_poll_interval_ms: The consumer leaves its group after this long without a poll.
        rebalance_timeout_ms: How long it may take to release revoked partitions; by default a little more than
            `max_poll_interval_ms`.
        metadata_max_age_ms: How often a subscription by pattern looks for new topics.
        auto_offset_reset: Where to start without a committed position, when it is no longer in the log, or when the
            topic was deleted and created again.
        isolation_level: "read_uncommitted" also returns the records of open and aborted transactions.
        max_buffer_bytes: The maximum size of the buffered records of each broker.
        max_block_s: How long `start` waits for the cluster.
        resolve_claim_checks: False returns the claim checks of large values, instead of downloading the values.
            Otherwise a consumer without `claim.check.url` raises UnreadableRecordsError at such a record.
        rng: The source of random choices, for reproducible tests.

    Raises:
        ClientError: A setting is invalid.
    """

    def __init__(
        self,
        bootstrap: BootstrapOrConfig = None,
        *,
        group_id: str | None = None,
        group_instance_id: str | None = None,
        client_id: str = "ottla",
        group_remote_assignor: str | None = None,
        enable_auto_commit: bool = True,
        auto_commit_interval_ms: int = 5_000,
        session_timeout_ms: int = 45_000,
        heartbeat_interval_ms: int = 3_000,
        max_poll_interval_ms: int = 300_000,
        rebalance_timeout_ms: int | None = None,
        metadata_max_age_ms: int = 30_000,
        auto_offset_reset: Reset = "earliest",
        isolation_level: IsolationLevel = "read_committed",
        max_buffer_bytes: int = 8 * 1024 * 1024,
        max_block_s: float = 60,
        resolve_claim_checks: bool = True,
        rng: random.Random | None = None,
    ) -> None:
        _check_choice("auto_offset_reset", auto_offset_reset, get_args(Reset))
        _check_choice("isolation_level", isolation_level, get_args(IsolationLevel))
        self._view = ClusterView(bootstrap)
        self._background = Background("ottla consumer", self._on_background_failure)
        self._max_block_s = max_block_s
        rng = rng or new_random()
        self._reader = PartitionReader(
            self._view,
            self._background,
            reset=auto_offset_reset,
            max_buffer_bytes=max_buffer_bytes,
            rng=rng,
            committed=None if group_id is None else self._committed,
            isolation_level=isolation_level,
            values=ValueStore(self._view.config) if resolve_claim_checks else None,
        )
        self._group: GroupSession | None = None
        self._leaving = self._closed = False
        self._cancelled_in_poll = False
        self.last_poll = LastPoll()
        """Internal: what the program has done with its latest records."""
        self._outer_error = sys.exception()
        if group_id is None:
            return
        settings = MemberSettings(
            group_id=group_id,
            instance_id=group_instance_id,
            client_id=client_id,
            assignor=group_remote_assignor or "",
            session_timeout_ms=session_timeout_ms,
            heartbeat_interval_ms=heartbeat_interval_ms,
            max_poll_interval_ms=max_poll_interval_ms,
            rebalance_timeout_ms=rebalance_timeout_ms or 0,
        )
        commit_interval_s = auto_commit_interval_ms / 1000 if enable_auto_commit else None
        self._group = self._session(settings, rng, commit_interval_s, metadata_max_age_ms / 1000)

    def _session(
        self, settings: MemberSettings, rng: random.Random, commit_interval_s: float | None, max_age_s: float
    ) -> GroupSession:
        link = CoordinatorLink(self._view, settings.group_id, rng)
        membership = GroupMembership(settings, link, rng, self._reader.arrived.set)
        self._blocked_heartbeats = BlockedHeartbeats(membership, link, self._view)
        return GroupSession(
            membership,
            GroupOffsets(link, settings.group_id),
            self._reader,
            self._view,
            self._background,
            self.last_poll,
            auto_commit_interval_s=commit_interval_s,
            metadata_max_age_s=max_age_s,
        )

    @property
    def last_error(self) -> Exception | None:
        """Return the last error of a connection, a storage or the coordinator. Check it when no records arrive."""
        group = self._group.membership.last_error if self._group is not None else None
        return group or self._reader.last_error

    @property
    def in_group(self) -> bool:
        """Return whether the consumer has a `group_id`."""
        return self._group is not None

    @property
    def group_session(self) -> GroupSession:
        """Internal: lets a transaction commit this consumer's positions. Raises ClientError without a `group_id`."""
        self._check()
        return self._require_group()

    @property
    def view(self) -> ClusterView:
        """Internal: the consumer's connections and metadata."""
        return self._view

    @property
    def isolation_level(self) -> IsolationLevel:
        """Internal: the setting of that name."""
        return self._reader.isolation_level

    @property
    def member_id(self) -> str:
        """Return the member id in the group, or "" without a membership."""
        return self._group.membership.state.member_id if self._group is not None else ""

    @property
    def is_connected(self) -> bool:
        """Return whether the coordinator has confirmed the membership within the session timeout."""
        if self._group is None:
            return False
        member = self._group.membership
        return time.perf_counter() - member.confirmed_s < member.settings.session_timeout_ms / 1000

    def with_placeholders(self) -> Self:
        """Internal: let this consumer return a placeholder for a batch that cannot be decoded, instead of raising."""
        self._reader.returns_placeholders = True
        return self

    def following_controls(self) -> Self:
        """Internal: join the group as a member whose program applies `controls`."""
        self._require_group().membership.member_id_prefix = HANDLERS_PREFIX
        return self

    @property
    def controls(self) -> MemberControls:
        """Internal: the pause and the purges of the group. It is the same object until they change."""
        return self._require_group().membership.state.controls

    async def start(self) -> Self:
        """Start the consumer.

        Raises:
            NoBrokerError: No bootstrap address responds within `max_block_s`.
        """
        if self._background.is_running:
            return self
        await self._background.start()
        self._background.spawn(self._reader.run_subscriptions())
        self._background.spawn(self._reader.watch_leaders())
        if self._group is not None:
            self._background.spawn(self._group.membership.run_heartbeats())
            self._background.spawn(self._group.membership.watch_member())
            self._background.spawn(self._group.watch())
        try:
            await self._connect()
            if self._group is not None:
                self._blocked_heartbeats.start()
        except BaseException:
            await self.stop()
            raise
        return self

    async def _connect(self) -> None:
        await Backoff(REFRESH_PAUSE_S).retry(
            lambda: self._view.refresh([]), self._max_block_s, lambda error: isinstance(error, NoBrokerError)
        )

    async def stop(self, *, commit: bool = True) -> None:
        """Leave the group and close the consumer. Buffered records that `poll` has not returned are discarded.

        The last poll is not committed while an exception propagates or is handled. If a loop over its records was left
        early, only those before the loop's last record are committed. The same holds if an exception has ended a loop
        over the consumer.

        Args:
            commit: Whether to commit the positions after the processed records, unless auto commit is disabled.
        """
        if self._leaving:
            return
        self.last_poll.note_leaving(sys.exception(), self._outer_error)
        self._leaving = True
        self._reader.arrived.set()
        try:
            if self._group is not None:
                # The listener may take longer than max_poll_interval_ms.
                self._polling(True, asyncio.get_running_loop().time())
                self._rewind_unprocessed(self._group)
                await self._group.close(commit=commit)
        finally:
            self._closed = True
            if self._group is not None:
                self._blocked_heartbeats.stop()
            await self._background.stop()
            await self._view.close()

    def _rewind_unprocessed(self, group: GroupSession) -> None:
        """Keep the last automatic commit, or that of a listener, before the records that are not processed."""
        last_poll = self.last_poll
        self._end_last_poll(last_poll.unprocessed_offsets() if group.auto_commits else last_poll.uncovered_offsets())

    def _end_last_poll(self, unprocessed: Mapping[TopicPartition, int]) -> None:
        """Count the last poll as processed, except for the records from these offsets on."""
        if unprocessed:
            records = self.last_poll.records_by_partition()
            # Each goes to the front of the buffer, so this keeps their order.
            for partition, offset in reversed(self._reader.uncommitted.not_before_commits(unprocessed).items()):
                self._reader.put_back(partition, offset, records.get(partition, ()))
        self.last_poll.note(())

    async def __aenter__(self) -> Self:
        return await self.start()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        # If the program failed, the last records are not committed, so that they are read again. If it was cancelled
        # while it waited in `poll`, it had processed all of them.
        interrupted = isinstance(error, asyncio.CancelledError | KeyboardInterrupt)
        waited = interrupted and self._cancelled_in_poll
        await self.stop(commit=error is None or waited)

    # Assignment and subscription.

    def assign(self, partitions: Iterable[tuple[str, int]], *, start: Start | None = None) -> None:
        """Read exactly these partitions.

        Args:
            partitions: Pairs of a topic and a partition number. If one does not exist, `poll` raises an error. But if
                it was deleted meanwhile, or `start` is an offset, the consumer logs a warning and waits for it.
            start: Where new partitions begin: an offset, "earliest", "latest" or "committed". The default is
                "committed" with a `group_id`, and "earliest" without.

        Raises:
            ClientError: The consumer has a subscription.
        """
        if self._group is not None and self._group.subscribed:
            raise ClientError("the group assigns the partitions of this consumer; call unsubscribe before assign")
        if start == "committed":
            self._require_group()
        if start is None:
            start = "earliest" if self._group is None else "committed"
        assignment = [TopicPartition(*partition) for partition in partitions]
        for topic, number in assignment:
            if number < 0:
                raise NoPartitionError(f"{topic} has no partition {number}: partitions are numbered from 0")
        self._reader.assign(assignment, start)

    async def subscribe(
        self, topics: Sequence[str] | str | re.Pattern[str], *, listener: RebalanceListener | object | None = None
    ) -> None:
        """Subscribe to topics. The consumer joins the group with the next `poll`.

        Args:
            topics: Names, or a compiled pattern that matches whole names. The topics need not exist yet.
            listener: An object with any methods of `RebalanceListener`, plain or async, which `poll` calls.

        Raises:
            ClientError: The consumer has no `group_id`, or has partitions from `assign`.
        """
        group = self._require_group()
        if not group.subscribed and self._reader.positions:
            raise ClientError("partitions are assigned to this consumer; call assign([]) first")
        subscription = [topics] if isinstance(topics, str) else topics
        if not isinstance(subscription, re.Pattern) and not all(subscription):
            raise ClientError("a topic name must not be empty")
        await group.subscribe(subscription, listener)

    async def unsubscribe(self) -> None:
        """Leave the group. The program may then call `subscribe` or `assign`."""
        group, loop = self._require_group(), asyncio.get_running_loop()
        self._polling(True, loop.time())
        try:
            if group.subscribed:
                self.last_poll.note_leaving(sys.exception(), self._outer_error)
                self._rewind_unprocessed(group)
            await group.unsubscribe()
        finally:
            self._polling(False, loop.time())

    @property
    def subscription(self) -> list[str]:
        """Return the subscribed topics. For a pattern, these are the topics that match it."""
        return list(self._group.topics) if self._group is not None else []

    # Positions.

    async def partitions_of(self, topic: str) -> list[TopicPartition]:
        """Return all partitions of a topic.

        Args:
            topic: The name of the topic.

        Raises:
            BrokerError: The topic does not exist.
        """
        await self._view.refresh([topic])
        view = self._view.topics.get(topic)
        if view is None:
            raise self._view.errors.get(topic) or NoBrokerError(f"the metadata of topic {topic} is not available yet")
        return [TopicPartition(topic, index) for index in range(len(view.leaders))]

    def seek(self, partition: tuple[str, int], offset: Start) -> None:
        """Continue a partition at another position.

        Args:
            partition: An assigned partition, as (topic, number).
            offset: An offset, "earliest", "latest" or "committed".
        """
        if offset == "committed":
            self._require_group()
        self._reader.seek(TopicPartition(*partition), offset)
        self.last_poll.note_seek(TopicPartition(*partition))

    def pause(self, partition: tuple[str, int]) -> None:
        """Return no records of a partition until `resume`.

        Args:
            partition: An assigned partition, as (topic, number).
        """
        self._reader.pause(TopicPartition(*partition))

    def resume(self, partition: tuple[str, int]) -> None:
        """Continue a paused partition at its position.

        Args:
            partition: An assigned partition, as (topic, number).
        """
        self._reader.resume(TopicPartition(*partition))

    @property
    def paused(self) -> list[TopicPartition]:
        """Return the paused partitions."""
        return [topic_partition for topic_partition, position in self._reader.positions.items() if position.paused]

    @property
    def assignment(self) -> list[TopicPartition]:
        """Return the assigned partitions."""
        return list(self._reader.positions)

    def position(self, partition: tuple[str, int]) -> int | None:
        """Return the offset of the next record of a partition, or None while it is not known yet.

        Args:
            partition: An assigned partition, as (topic, number).
        """
        offset = self._reader.assigned(TopicPartition(*partition)).next_offset
        return offset if offset >= 0 else None

    def position_in_topic(self, partition: TopicPartition, topic_id: str) -> int:
        """Internal: return the position, or -1 if it is unknown or belongs to another topic of that name."""
        position = self._reader.assigned(partition)
        return position.next_offset if position.topic_id == topic_id else -1

    def lag(self, partition: tuple[str, int]) -> int | None:
        """Return the number of records up to the last known end, or None while that is not known yet.

        Args:
            partition: An assigned partition, as (topic, number).
        """
        position = self._reader.assigned(TopicPartition(*partition))
        if position.next_offset < 0 or position.end_offset < 0:
            return None
        return max(position.end_offset - position.next_offset, 0)

    async def offsets(self, queries: Mapping[tuple[str, int], OffsetSpec | int]) -> dict[TopicPartition, OffsetAndTime]:
        """Look up offsets by name, or by a timestamp in milliseconds.

        Args:
            queries: For each (topic, partition), an `OffsetSpec` or a timestamp in milliseconds.

        Raises:
            BrokerError: A leader refuses the request.
        """
        if any(self._view.leader(*topic_partition).node_id < 0 for topic_partition in queries):
            await self._view.refresh(sorted({topic for topic, _ in queries}))
        offsets = await find_offsets(self._view, queries, self._reader.isolation_level)
        return {TopicPartition(*topic_partition): offset for topic_partition, offset in offsets.items()}

    async def commit(self, offsets: Positions | None = None) -> None:
        """Commit offsets for the group. They are durable when this returns.

        Args:
            offsets: The next offset to read, by partition; by default the positions after all returned records.
                Within a loop over the last poll, or if every loop was left early, they end behind the loop's record.

        Raises:
            NotMemberError: The consumer is not a member at the moment.
            BrokerError: With UNKNOWN_MEMBER_ID or STALE_MEMBER_EPOCH, other members may have the partitions. With
                UNKNOWN_TOPIC_ID, a topic was created again; the offsets of the others are committed.
        """
        group = self._require_group()
        self._check()
        if offsets is None:
            await group.commit(group.positions())
            return
        await group.commit(
            {
                TopicPartition(*topic_partition): offset
                if isinstance(offset, OffsetAndMetadata)
                else OffsetAndMetadata(offset)
                for topic_partition, offset in offsets.items()
            }
        )

    async def committed(self, partitions: Iterable[tuple[str, int]]) -> dict[TopicPartition, OffsetAndMetadata | None]:
        """Return the group's committed offsets, None for partitions without one.

        Args:
            partitions: Pairs of a topic and a partition number.

        Raises:
            BrokerError: The coordinator refuses the request.
        """
        self._check()
        return await self._require_group().committed([TopicPartition(*partition) for partition in partitions])

    async def _committed(
        self, topic_ids: Mapping[TopicPartition, str]
    ) -> dict[TopicPartition, OffsetAndMetadata | None]:
        # The reader retries. A longer wait would delay its other partitions.
        return await self._require_group().offsets.committed(
            topic_ids, LOOK_UP_MAX_WAIT_S, require_stable=True, topic_ids=topic_ids
        )

    # Reading.

    async def poll(self, timeout_s: float = 1.0, max_records: int = 500) -> list[ConsumerRecord]:
        """Return records as soon as there are any.

        Group rebalances happen within this call. Each call marks the records of the previous one as processed. But the
        list notes how far it was iterated: after a `break` or an exception, the next poll begins behind that record.

        Args:
            timeout_s: After this time, the result is an empty list.
            max_records: The maximum number of records to return.

        Raises:
            BrokerError: A broker refuses the consumer.
            ClientError: The consumer has neither a subscription nor assigned partitions.
            ClosedError: The consumer was stopped.
            UnreadableRecordsError: Records cannot be decoded; `seek` skips them.
        """
        return await self._poll(timeout_s, lambda: self._reader.take_records(max_records))

    async def poll_partitions(self, timeout_s: float = 1.0, max_records: int = 500) -> list[PartitionRecords]:
        """Do the same as `poll`, but group the records by partition, which takes less processor time.

        Args:
            timeout_s: After this time, the result is an empty list.
            max_records: The maximum number of records to return.

        Returns:
            Pairs of a partition and its records. A partition may occur several times.
        """
        return await self._poll(timeout_s, lambda: self._reader.take_partitions(max_records))

    async def _poll[T](self, timeout_s: float, take: Callable[[], list[T]]) -> list[T]:
        self.check_has_source()
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        self._polling(True, loop.time())
        self._cancelled_in_poll = False
        self._end_last_poll(self.last_poll.abandoned_offsets())
        try:
            while True:
                self._check_reading()
                self._reader.arrived.clear()
                if self._group is not None:
                    await self._group.step(loop.time())
                if self._group is None or not self._group.subscribed:
                    self._reader.move_to_new_topics()
                # Check for errors first: if other partitions always have records, the error would never be raised.
                self._reader.raise_error()
                records = take()
                if records:
                    return self.last_poll.hand_out(records)
                self._reader.raise_error()
                if loop.time() >= deadline_s:
                    return []
                wake_s = deadline_s if self._group is None else min(deadline_s, self._group.next_step_s(loop.time()))
                try:
                    async with asyncio.timeout_at(wake_s):
                        await self._reader.arrived.wait()
                except TimeoutError:
                    if wake_s == deadline_s:
                        return []
        except asyncio.CancelledError:
            self._cancelled_in_poll = True
            raise
        finally:
            self._polling(False, loop.time())

    def __aiter__(self) -> AsyncIterator[ConsumerRecord]:
        """Yield records without end. A record counts as processed when the next one is requested, or when `break` or
        `return` leaves the loop.
        """
        return self.last_poll.watch_loop(self._all_records())

    def until_end(self) -> AsyncIterator[ConsumerRecord]:
        """Yield records as a loop over the consumer does, and stop when it has read what was there at the beginning.

        Some newer records may come, too. With a subscription, it also waits until the group has committed the
        partitions of its other members. It does not wait for paused partitions. It waits for the transactions that were
        open at the beginning, and logs a warning about that.

        Raises:
            OpenTransactionError: Such a transaction has outlasted its timeout.
            ClientError: A topic or partition does not exist, or is deleted meanwhile.
        """
        return self.last_poll.watch_loop(self._all_records(until_end=True))

    async def _all_records(self, *, until_end: bool = False) -> AsyncIterator[ConsumerRecord]:
        ends = await EndOffsets.of(self) if until_end else None
        while (records := await self.poll_for_loop(ends)) is not None:
            for record in records:
                yield record

    async def poll_for_loop(self, ends: EndOffsets | None) -> Iterator[ConsumerRecord] | None:
        """Internal: return the records that a loop gets until it must poll again, or None at the ends. Any thread may
        iterate.
        """
        self._end_last_poll(self.last_poll.abandoned_offsets())
        while ends is None or not await ends.are_reached():
            if polled := await self.poll(FOREVER_S if ends is None else END_POLL_S, max_records=1):
                return self._until_poll_is_due(self._reader.records_from(polled[0]), asyncio.get_running_loop().time)
        return None

    def _until_poll_is_due(
        self, records: Iterable[ConsumerRecord], now: Callable[[], float]
    ) -> Iterator[ConsumerRecord]:
        group, note, check_at_s = self._group, self.last_poll.note, 0.0
        for record in records:
            note((record,), in_loop=True)
            yield record
            if self._leaving:
                return
            if group is not None and (now_s := now()) >= check_at_s:
                group.membership.polled_s, check_at_s = now_s, now_s + GROUP_CHECK_S
                if group.due(now_s):
                    return

    def rewind_last_poll(self) -> None:
        """Internal: return the records of the last poll again, because they may not have reached the program."""
        for partition, offset in self.last_poll.first_offsets().items():
            if partition in self._reader.positions:
                self._reader.seek(partition, offset)
        self.last_poll.note(())

    def check_has_source(self) -> None:
        """Internal: raise ClientError if a poll could never return a record."""
        self._check_reading()
        if not self._reader.positions and not (self._group is not None and self._group.subscribed):
            raise ClientError("this consumer has no topics to read; call subscribe or assign first")

    # Internals.

    def _require_group(self) -> GroupSession:
        if self._group is None:
            raise ClientError("this consumer has no group; create it with Consumer(..., group_id=...)")
        return self._group

    def _check(self) -> None:
        self._background.check()
        if self._closed:
            raise ClosedError("this consumer was stopped")

    def _check_reading(self) -> None:
        """Raise ClosedError once the consumer is stopping. It may still commit in `on_revoked`."""
        self._check()
        if self._leaving:
            raise ClosedError("this consumer was stopped")
        self._background.check_started()

    def _polling(self, polling: bool, now_s: float) -> None:
        if self._group is not None:
            member = self._group.membership
            member.polling, member.polled_s = polling, now_s

    def _on_background_failure(self, error: BaseException) -> None:
        self._reader.fail(ClientError(f"the consumer stopped working: {error!r}"))


def _check_choice(setting: str, value: str, choices: Sequence[str]) -> None:
    if value not in choices:
        raise ClientError(f"{setting}={value!r} is invalid; use one of {', '.join(choices)}")
