"""The consumer. It reads assigned partitions in order, or its share of a group's topics."""

import asyncio
import random
import re
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping, Sequence
from types import TracebackType
from typing import Self, TypeVar, get_args

from ottla.client.background import Background
from ottla.client.claim_checks.value_store import ValueStore
from ottla.client.cluster_view import ClusterView
from ottla.client.coordinator_link import CoordinatorLink
from ottla.client.errors import ClientError, ClosedError, NoBrokerError
from ottla.client.fetching.partition_reader import REFRESH_PAUSE_S, PartitionReader, PartitionRecords, Reset, Start
from ottla.client.group_member import GroupMembership
from ottla.client.group_offsets import GroupOffsets
from ottla.client.group_session import GroupSession, RebalanceListener
from ottla.client.liveness.blocked_heartbeats import BlockedHeartbeats
from ottla.client.membership_state import MemberSettings
from ottla.client.offsets import IsolationLevel, OffsetAndTime, OffsetSpec, find_offsets
from ottla.client.randomness import new_random
from ottla.client.records import ConsumerRecord, OffsetAndMetadata, Positions, TopicPartition
from ottla.client.security.client_config import BootstrapOrConfig

T = TypeVar("T")

FOREVER_S = 3600.0
LOOK_UP_MAX_WAIT_S = 1.0


class Consumer:
    """Reads the partitions given to `assign`, or with a `group_id` its share of the topics given to `subscribe`.

    Use it as `async with Consumer("host:port") as consumer`, then `async for record in consumer`, or call `poll`.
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
        """`auto_offset_reset`: where to start when the group has no committed position or the position is no longer in
        the log. `max_buffer_bytes`: the maximum size of the buffered records of each broker. `isolation_level`:
        "read_uncommitted" also returns the records of open and aborted transactions. `resolve_claim_checks`: False
        returns the claim checks of large values, instead of downloading the values. So does a consumer without
        `claim.check.url`, with a warning.

        The settings for groups have Kafka's names and meanings. `group_instance_id` makes a static member, which may be
        absent for the session timeout without a rebalance. `group_remote_assignor` (uniform or range) selects how the
        coordinator distributes partitions, if most members ask for the same. Positions are committed within `poll`
        every `auto_commit_interval_ms`, and at the end, unless `enable_auto_commit` is False. A consumer loses its
        partitions when it sends no heartbeat for `session_timeout_ms`, does not poll for `max_poll_interval_ms`, or
        does not release revoked partitions within `rebalance_timeout_ms` (default: shortly after
        `max_poll_interval_ms`). Heartbeats continue while the program blocks the event loop. Raises ClientError for
        invalid settings.
        """
        _check_choice("auto_offset_reset", auto_offset_reset, get_args(Reset))
        _check_choice("isolation_level", isolation_level, get_args(IsolationLevel))
        self._view = ClusterView(bootstrap)
        self._background = Background("ottla consumer", self._died)
        self._max_block_s = max_block_s
        rng = rng or new_random()
        self._reader = PartitionReader(
            self._view,
            self._background,
            reset=auto_offset_reset,
            max_buffer_bytes=max_buffer_bytes,
            rng=rng,
            committed=self._committed,
            isolation_level=isolation_level,
            values=ValueStore(self._view.config) if resolve_claim_checks else None,
        )
        self._group: GroupSession | None = None
        self._leaving = self._closed = False
        self._cancelled_in_poll = False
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

    async def start(self) -> Self:
        """Start the consumer. Raises NoBrokerError when no bootstrap address answers within `max_block_s`."""
        await self._background.start()
        self._background.spawn(self._reader.run_subscriptions())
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
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._max_block_s
        while True:
            try:
                await self._view.refresh([])
            except NoBrokerError:
                if loop.time() > deadline_s:
                    raise
                await asyncio.sleep(REFRESH_PAUSE_S)
            else:
                return

    async def stop(self, *, commit: bool = True) -> None:
        """Leave the group and close the consumer. Buffered records that `poll` has not returned are discarded.

        With `commit`, the positions after the returned records are committed, unless auto commit is disabled.
        """
        if self._leaving:
            return
        self._leaving = True
        self._reader.arrived.set()
        try:
            if self._group is not None:
                # The listener may take longer than max_poll_interval_ms.
                self._polling(True, asyncio.get_running_loop().time())
                await self._group.close_session(commit=commit)
        finally:
            self._closed = True
            if self._group is not None:
                self._blocked_heartbeats.stop()
            await self._background.stop()
            await self._view.close_channels()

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

    async def partitions_of(self, topic: str) -> list[TopicPartition]:
        """Return all partitions of a topic. Raises BrokerError when the topic does not exist."""
        await self._view.refresh([topic])
        view = self._view.topics.get(topic)
        if view is None:
            raise self._view.errors.get(topic) or NoBrokerError(f"the metadata of topic {topic} is not available yet")
        return [TopicPartition(topic, index) for index in range(len(view.leaders))]

    def assign(self, partitions: Iterable[tuple[str, int]], *, start: Start | None = None) -> None:
        """Read exactly these partitions. New ones begin at `start`: a name or an offset.

        "committed" continues at the group's committed positions. It is the default with a `group_id`; "earliest" is the
        default without. Raises ClientError while there is a subscription.
        """
        if self._group is not None and self._group.subscribed:
            raise ClientError("the group assigns the partitions of this consumer; call unsubscribe before assign")
        if start == "committed":
            self._require_group()
        if start is None:
            start = "earliest" if self._group is None else "committed"
        self._reader.assign([TopicPartition(*each) for each in partitions], start)

    async def subscribe(
        self, topics: Sequence[str] | str | re.Pattern[str], *, listener: RebalanceListener | object | None = None
    ) -> None:
        """Subscribe to topics, or to all topics whose whole names match a compiled pattern.

        The consumer joins the group with the next `poll`. `listener` may have the methods of RebalanceListener, plain
        or async, which `poll` calls. The topics need not exist yet. Raises ClientError without a `group_id`, or when
        partitions are assigned.
        """
        group = self._require_group()
        if not group.subscribed and self._reader.positions:
            raise ClientError("partitions are assigned to this consumer; call assign([]) first")
        wanted = [topics] if isinstance(topics, str) else topics
        if not isinstance(wanted, re.Pattern) and not all(wanted):
            raise ClientError("a topic name must not be empty")
        await group.subscribe(wanted, listener)

    async def unsubscribe(self) -> None:
        """Leave the group. The program may then call `subscribe` or `assign`."""
        group, loop = self._require_group(), asyncio.get_running_loop()
        self._polling(True, loop.time())
        try:
            await group.unsubscribe()
        finally:
            self._polling(False, loop.time())

    @property
    def subscription(self) -> list[str]:
        """Return the subscribed topics. For a pattern, these are the topics that match it."""
        return list(self._group.topics) if self._group is not None else []

    async def commit(self, offsets: Positions | None = None) -> None:
        """Commit the given offsets, or the positions after all returned records. They are durable when this returns.

        Raises NotMemberError, or BrokerError with UNKNOWN_MEMBER_ID or STALE_MEMBER_EPOCH, when the partitions may
        already belong to other members.
        """
        group = self._require_group()
        self._check()
        if offsets is None:
            await group.commit(group.positions())
            return
        await group.commit(
            {
                TopicPartition(*where): each if isinstance(each, OffsetAndMetadata) else OffsetAndMetadata(each)
                for where, each in offsets.items()
            }
        )

    async def committed(self, partitions: Iterable[tuple[str, int]]) -> dict[TopicPartition, OffsetAndMetadata | None]:
        """Return the group's committed offsets, None for partitions without one. Raises BrokerError."""
        self._check()
        return await self._require_group().committed([TopicPartition(*each) for each in partitions])

    async def _committed(
        self, partitions: Collection[TopicPartition]
    ) -> dict[TopicPartition, OffsetAndMetadata | None]:
        # The reader retries. A longer wait would delay its other partitions.
        return await self._require_group().committed(partitions, LOOK_UP_MAX_WAIT_S)

    def seek(self, where: tuple[str, int], offset: Start) -> None:
        """Continue an assigned partition at an offset, "earliest", "latest" or "committed"."""
        if offset == "committed":
            self._require_group()
        self._reader.seek(TopicPartition(*where), offset)

    def pause(self, where: tuple[str, int]) -> None:
        """Return no records of a partition until `resume`."""
        self._reader.pause(TopicPartition(*where))

    def resume(self, where: tuple[str, int]) -> None:
        """Continue a paused partition at its position."""
        self._reader.resume(TopicPartition(*where))

    @property
    def paused(self) -> list[TopicPartition]:
        """Return the paused partitions."""
        return [where for where, each in self._reader.positions.items() if each.paused]

    @property
    def assignment(self) -> list[TopicPartition]:
        """Return the assigned partitions."""
        return list(self._reader.positions)

    def position(self, where: tuple[str, int]) -> int | None:
        """Return the offset of the next record of a partition, or None while it is not known yet."""
        offset = self._reader.assigned(TopicPartition(*where)).next_offset
        return offset if offset >= 0 else None

    def lag(self, where: tuple[str, int]) -> int | None:
        """Return the number of records up to the last known end, or None while that is not known yet."""
        position = self._reader.assigned(TopicPartition(*where))
        if position.next_offset < 0 or position.end_offset < 0:
            return None
        return max(position.end_offset - position.next_offset, 0)

    async def poll(self, timeout_s: float = 1.0, max_records: int = 500) -> list[ConsumerRecord]:
        """Return up to `max_records` as soon as there are any, or an empty list after `timeout_s`.

        Group rebalances happen within this call. Each call marks the records of the previous one as processed. Raises
        BrokerError, ClosedError, UnreadableRecordsError.
        """
        return await self._poll(timeout_s, lambda: self._reader.take_records(max_records))

    async def poll_partitions(self, timeout_s: float = 1.0, max_records: int = 500) -> list[PartitionRecords]:
        """Like `poll`, but return lists of records with their partitions, which takes less processor time. A partition
        may occur several times.
        """
        return await self._poll(timeout_s, lambda: self._reader.take_partitions(max_records))

    async def _poll(self, timeout_s: float, take: Callable[[], list[T]]) -> list[T]:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + timeout_s
        self._polling(True, loop.time())
        self._cancelled_in_poll = False
        try:
            while True:
                self._check_reading()
                self._reader.arrived.clear()
                if self._group is not None:
                    await self._group.step(loop.time())
                # Check for errors first: if other partitions always have records, the error would never be raised.
                self._reader.raise_error()
                records = take()
                if records:
                    return records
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

    async def __aiter__(self) -> AsyncIterator[ConsumerRecord]:
        """Yield records without end. A record counts as processed when the next one is requested."""
        loop = asyncio.get_running_loop()
        while True:
            records = await self.poll(timeout_s=FOREVER_S, max_records=1)
            while records:
                yield records[0]
                self._check_reading()
                now_s = loop.time()
                if self._group is not None:
                    self._polling(False, now_s)
                    if self._group.due(now_s):
                        break
                records = self._reader.take_records(1)

    async def offsets(self, queries: Mapping[tuple[str, int], OffsetSpec | int]) -> dict[TopicPartition, OffsetAndTime]:
        """Look up offsets by name, or by a timestamp in milliseconds. Raises BrokerError."""
        if any(self._view.leader(*where).node_id < 0 for where in queries):
            await self._view.refresh(sorted({topic for topic, _ in queries}))
        offsets = await find_offsets(self._view, queries, self._reader.isolation_level)
        return {TopicPartition(*where): offset for where, offset in offsets.items()}

    def _check(self) -> None:
        self._background.check()
        if self._closed:
            raise ClosedError("this consumer was stopped")

    def _check_reading(self) -> None:
        """Raise ClosedError once the consumer is stopping. It may still commit in `on_revoked`."""
        self._check()
        if self._leaving:
            raise ClosedError("this consumer was stopped")

    def _polling(self, polling: bool, now_s: float) -> None:
        if self._group is not None:
            member = self._group.membership
            member.polling, member.polled_s = polling, now_s

    def _require_group(self) -> GroupSession:
        if self._group is None:
            raise ClientError("this consumer has no group; create it with Consumer(..., group_id=...)")
        return self._group

    def _died(self, error: BaseException) -> None:
        self._reader.fail(ClientError(f"the consumer stopped working: {error!r}"))


def _check_choice(setting: str, value: str, choices: Sequence[str]) -> None:
    if value not in choices:
        raise ClientError(f"{setting}={value!r} is invalid; use one of {', '.join(choices)}")
