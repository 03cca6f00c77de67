"""Commits the offsets of a consumer's partitions, together with their acknowledgements."""

import asyncio
from collections import deque
from collections.abc import Collection, Sequence
from typing import NamedTuple
from uuid import UUID

from ottla.cluster.messaging.consumers.commit_rounds import CommitRounds
from ottla.cluster.messaging.consumers.group_coordinator_client import (
    GroupCoordinatorClient,
    MemberRef,
    PartitionOffset,
)
from ottla.cluster.messaging.consumers.group_member import HostedGroupMember
from ottla.cluster.messaging.consumers.leases import with_tag
from ottla.cluster.security.caller import Caller
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.retries.dispatcher import Dispatcher
from ottla.retries.partition_worker import PartitionWorker

log = get_logger("consumers")

PAUSE_FACTOR, PAUSE_MAX_S = 3, 0.1
"""The pause after a commit, as a multiple of its duration: a busy cluster gets fewer, larger commits."""
MAX_WAIT_S = 10.0


class OffsetCommitRefusedError(OttlaError):
    """The coordinator refused to commit a position of the group."""

    code = ErrorCode.STALE_MEMBER_EPOCH


class _UnwrittenAcks(NamedTuple):
    barrier: int
    """The retry log says that their records are resolved once it has been written up to here."""
    ack_ids: list[str]


class _UncommittedAcks:
    """The acknowledgements of one claimed partition, in the order of their arrival.

    An acknowledged record may be in the retry log, which must say that it is resolved before a commit covers it.
    """

    def __init__(self, partition: Dispatcher) -> None:
        self._partition = partition
        self.new: list[str] = []
        self._unwritten: deque[_UnwrittenAcks] = deque()
        """Acknowledgements pass from `new` through here to `written`."""
        self.written: list[str] = []

    def advance(self) -> None:
        """Move those to `written` that the next commit covers."""
        if self.new:
            self._unwritten.append(_UnwrittenAcks(self._partition.barrier(), self.new))
            self.new = []
        while self._unwritten and self._partition.has_written(self._unwritten[0].barrier):
            self.written += self._unwritten.popleft().ack_ids

    def all(self) -> list[str]:
        """Return all of them."""
        return [*self.written, *(ack_id for _, ack_ids in self._unwritten for ack_id in ack_ids), *self.new]

    def __bool__(self) -> bool:
        return bool(self.new or self._unwritten or self.written)


class OffsetCommitter:
    """Commits positions during `run_offset_commits`, and reports the acknowledgements they cover."""

    def __init__(
        self,
        groups: GroupCoordinatorClient,
        caller: Caller,
        group: str,
        member: HostedGroupMember,
        consumer_changed: asyncio.Event,
    ) -> None:
        """`consumer_changed` is set when there may be something to send to the client."""
        self._groups = groups
        self._caller = caller
        self._group = group
        self._member = member
        self._consumer_changed = consumer_changed
        self._changed = asyncio.Event()
        """Set if a position may have changed since the last commit began."""
        self._committing = asyncio.Lock()
        """Only one commit at a time: if one overtook another, the group's position would go back."""
        self._uncommitted: dict[Dispatcher, _UncommittedAcks] = {}
        """Each acknowledgement is here, and then in `_acked` or `_lost` until `take_outcomes`."""
        self._acked: list[str] = []
        """Those that a commit has covered."""
        self._lost: list[str] = []
        """Those that came too late, or whose partition was lost before the commit."""
        self.topic_ids: dict[str, UUID] = {}
        """The assigned topics. A member gives up a deleted topic before it gets a new one with the same name."""
        self.tags: dict[tuple[str, int], str] = {}
        """What Pull adds to the commits of each partition (`leases.py`)."""

    def schedule_commit(self) -> None:
        """Schedule a commit because positions may have changed."""
        self._changed.set()

    @property
    def have_changed(self) -> bool:
        """Return whether there are changes that `run_offset_commits` has not processed yet."""
        return self._changed.is_set()

    def has_acks(self, partition: Dispatcher | None) -> bool:
        """Return whether acknowledgements of a partition wait for their commit."""
        return partition is not None and bool(self._uncommitted.get(partition))

    def add_ack(self, partition: Dispatcher, ack_id: str) -> None:
        """Report an acknowledgement as soon as a committed position covers it."""
        if (acks := self._uncommitted.get(partition)) is None:
            acks = self._uncommitted[partition] = _UncommittedAcks(partition)
        acks.new.append(ack_id)

    def add_late_ack(self, ack_id: str) -> None:
        """Report an acknowledgement that came too late."""
        self._lost.append(ack_id)

    def close_partition(self, partition: Dispatcher, *, committed: bool) -> None:
        """Settle the acknowledgements of a partition that is released or claimed again.

        They count only if the final position, which covers them all, was `committed`.
        """
        if acks := self._uncommitted.pop(partition, None):
            (self._acked if committed else self._lost).extend(acks.all())

    def take_outcomes(self) -> tuple[list[str], list[str]]:
        """Return the acknowledgements that were committed or came too late since the last call."""
        outcomes = self._acked, self._lost
        self._acked, self._lost = [], []
        return outcomes

    @property
    def have_outcomes(self) -> bool:
        """Return whether `take_outcomes` would return anything."""
        return bool(self._acked or self._lost)

    async def fetch_committed(self, topic: str, partition: int) -> tuple[int, str] | None:
        """Return the group's committed position and its metadata."""
        member = MemberRef(self._group, "", -1)
        (position,) = await self._groups.positions(self._caller, member, [(topic, partition)], MAX_WAIT_S)
        return None if position.offset < 0 else (position.offset, position.metadata)

    async def commit_now(self, topic: str, partition: int, position: tuple[int, str]) -> None:
        """Commit one position at once. Raises OttlaError when another member owns the partition."""
        async with self._committing:
            (code,) = await self._commit([PartitionOffset(topic, partition, *position)])
        if code:
            raise OffsetCommitRefusedError(f"the coordinator refused the commit: {ErrorCode(code).name}")

    async def run_offset_commits(self, workers: Collection[PartitionWorker], rounds: CommitRounds | None) -> None:
        """Commit changed positions until cancelled. The changes during one commit share the next one.

        `workers` must be a view that follows the assignment. Pull has no `rounds`: each of its acknowledgements is
        a call that waits for its commit, so the pause between commits is shorter, too.
        """
        loop = asyncio.get_running_loop()
        while True:
            await self._changed.wait()
            if rounds is not None and (any(self._uncommitted.values()) or any(each.position() for each in workers)):
                await rounds.next_round()
            self._changed.clear()
            began_s = loop.time()
            try:
                await self._commit_changes(workers)
            except OttlaError as error:
                log.info("offsets are not committed yet", group=self._group, reason=str(error))
                self._changed.set()
            else:
                self._consumer_changed.set()
            factor = PAUSE_FACTOR
            if rounds is None:
                # A client that acknowledges alone never waits. Many share a commit better after a short pause.
                factor = 1 if any(self._uncommitted.values()) else 0
            await asyncio.sleep(min(factor * (loop.time() - began_s), PAUSE_MAX_S))

    async def _commit_changes(self, workers: Collection[PartitionWorker]) -> None:
        """Commit all changed positions in one request.

        It waits for no retry log, so that one partition cannot delay the others. A write there schedules a commit.
        """
        async with self._committing:
            changed: list[tuple[PartitionWorker, Dispatcher, PartitionOffset]] = []
            for worker in workers:
                if (partition := worker.dispatcher) is not None:
                    if acks := self._uncommitted.get(partition):
                        acks.advance()
                    if (position := worker.position()) is None:
                        self._confirm_acks(partition)
                    else:
                        _, topic, number = worker.source
                        changed.append((worker, partition, PartitionOffset(topic, number, *position)))
            if not changed:
                return
            codes = await self._commit([offset for *_, offset in changed])
            for (worker, partition, offset), code in zip(changed, codes, strict=True):
                if not code:
                    worker.on_commit((offset.offset, offset.metadata))
                    self._confirm_acks(partition)
        if ErrorCode.STALE_MEMBER_EPOCH in codes:
            # A rebalance has raised the member's epoch. The client may send nothing that causes another commit.
            await asyncio.sleep(PAUSE_MAX_S)
            self._changed.set()

    async def _commit(self, positions: Sequence[PartitionOffset]) -> Sequence[int]:
        topic_ids = {position.topic: self.topic_ids[position.topic] for position in positions}
        if self.tags:
            positions = [
                each._replace(metadata=with_tag(each.metadata, self.tags[each.topic, each.partition]))
                for each in positions
            ]
        return await self._groups.commit(self._caller, self._member.ref, positions, MAX_WAIT_S, topic_ids)

    def _confirm_acks(self, partition: Dispatcher) -> None:
        """Report the acknowledgements that were written when the commit began."""
        if acks := self._uncommitted.get(partition):
            self._acked += acks.written
            acks.written = []
