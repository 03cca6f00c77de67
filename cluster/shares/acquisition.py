"""Acquires the records for one ShareFetch, and waits for them if there are none."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.limits.send_budget import Reservation
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.changed_partitions import ChangedPartitions
from ottla.cluster.services.fetch import DISK_BYTES_MAX, FetchClient, Fetched, FetchPosition, FetchService, Isolation
from ottla.cluster.shares.core.log_batches import LogBatches
from ottla.cluster.shares.core.partition import Demand, InFlight, SharePartition
from ottla.cluster.shares.core.sessions import SessionPartition, ShareSession
from ottla.cluster.shares.leader import Outcome, SharePartitionLeader
from ottla.common.concurrency import shielded
from ottla.errors import ErrorCode, OttlaError
from ottla.storage.disk_reads import read_without_blocking

READ_BYTES_MIN, FIRST_READ_BYTES = 32 << 10, 1 << 20
RETRY_PAUSE_S = 0.05
"""The delay of a response that has only errors, or no partitions. Share consumers repeat a fetch without a pause."""


class FetchLimits(NamedTuple):
    """How much a ShareFetch takes, and how long it waits."""

    max_wait_s: float
    min_bytes: int
    max_bytes: int
    max_records: int
    whole_batches: bool


class Acquired(NamedTuple):
    """Locked records of one partition. They may be sent once the write has succeeded."""

    leader: SharePartitionLeader
    ranges: list[InFlight]
    batches: bytes
    """The whole batches in which the records are."""
    write: Outcome


class Acquisition:
    """The records and errors of one ShareFetch so far."""

    def __init__(
        self,
        fetch: FetchService,
        open_leader: Callable[[SessionPartition], SharePartitionLeader],
        caller: Caller,
        session: ShareSession,
        limits: FetchLimits,
        reservation: Reservation,
        may_receive: Callable[[], bool],
    ) -> None:
        """`open_leader` checks the caller's right each time, and raises OttlaError."""
        self.acquired: dict[SessionPartition, Acquired] = {}
        self.errors: dict[SessionPartition, OttlaError] = {}
        self._fetch = fetch
        self._open_leader = open_leader
        self._caller = caller
        self._session = session
        self._limits = limits
        self._reservation = reservation
        self._may_receive = may_receive
        self._partitions = list(session.partitions)
        self._watched: dict[int, tuple[SharePartitionLeader, Callable[[], None]]] = {}
        self._wanted_records = limits.max_records if limits.max_bytes > 0 else 0
        self._size = 0

    async def acquire(self) -> None:
        """Return with the first records, soon after an error, or when the time is over."""
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._limits.max_wait_s
        if not self._partitions:
            # librdkafka may open a session with a new leader first, and add the partition with its next request.
            deadline_s = min(deadline_s, loop.time() + RETRY_PAUSE_S)
        if not self._reservation.room_bytes or self._limits.min_bytes > 1:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(deadline_s):
                    await self._wait_for_min_bytes()
        changed = ChangedPartitions(max(0.0, deadline_s - loop.time()))
        end_wait = partial(changed.note, -1)
        self._session.on_close.add(end_wait)
        try:
            await self._try_all(range(len(self._partitions)), changed)
            while self._session.is_open and not (self.acquired or self.errors or changed.has_timed_out):
                await self._try_all(list(await changed.take_changed()), changed)
        finally:
            changed.end()
            self._session.on_close.discard(end_wait)
            for leader, wake in self._watched.values():
                leader.on_change.discard(wake)
        if self.errors and not self.acquired:
            await asyncio.sleep(min(RETRY_PAUSE_S, deadline_s - loop.time()))

    async def _wait_for_min_bytes(self) -> None:
        """Wait as a plain fetch would, without locking records meanwhile."""
        await self._reservation.wait_for_room()
        limits, positions, reader, yield_budget = self._limits, [], FetchClient(), YieldBudget()
        for partition in self._partitions:
            await yield_budget.pause()
            # The attempt after the wait reports the error.
            with suppress(OttlaError):
                leader = self._open_leader(partition)
                await shielded(leader.loaded)
                if (records := leader.records()) is not None and (offset := records.next_offset()) is not None:
                    positions.append(FetchPosition(leader.partition.topic, partition[1], offset, -1, limits.min_bytes))
                    reader = _reader(records)
        if positions and limits.min_bytes > 1:
            with self._reservation:
                await self._fetch.fetch(
                    self._caller,
                    positions,
                    max_wait_s=limits.max_wait_s,
                    min_bytes=limits.min_bytes,
                    max_bytes=limits.max_bytes,
                    reader=reader,
                    reservation=self._reservation,
                    counted=False,
                )

    async def _try_all(self, indexes: Sequence[int], changed: ChangedPartitions) -> None:
        yield_budget = YieldBudget()
        for index in indexes:
            await yield_budget.pause()
            if not self._session.is_open:
                return
            partition = self._partitions[index]
            try:
                if index in self._watched and (error := self._watched[index][0].error) is not None:
                    raise error
                leader = self._open_leader(partition)
                if index not in self._watched:
                    self._watched[index] = leader, partial(changed.note, index)
                    leader.on_change.add(self._watched[index][1])
                await self._try(partition, leader)
            except OttlaError as error:
                self.errors[partition] = error

    def _room_bytes(self) -> int:
        return min(self._limits.max_bytes, self._reservation.room_bytes) - self._size

    async def _try(self, partition: SessionPartition, leader: SharePartitionLeader) -> None:
        records = leader.records()
        if records is None or self._wanted_records <= 0 or self._room_bytes() <= 0 or leader.is_stalled:
            return
        offset = records.next_offset()
        if offset is None or offset >= leader.partition.high_watermark:
            return
        fetched = await self._read(leader, offset, _reader(records))
        # A read from the disk yields, so everything is checked again.
        if leader.records() is not records or not self._session.is_open or not self._may_receive():
            return
        if fetched.error is not None:
            if fetched.error.code is ErrorCode.OFFSET_OUT_OF_RANGE and offset < records.start_offset:
                leader.on_change.run()
                return
            raise fetched.error
        if not len(fetched.batches):
            return
        leader.bytes_per_offset = len(fetched.batches) // max(1, fetched.next_offset - offset) + 1
        batches = LogBatches(offset, fetched.batches, fetched.aborted if records.settings.reads_committed else ())
        demand = Demand(self._session.member_id, self._wanted_records, self._limits.whole_batches, bool(self.acquired))
        ranges = records.acquire(demand, batches, leader.used_ms)
        if not ranges:
            if records.has_changes:
                # Offsets without records were skipped. The write wakes this fetch for the next read.
                leader.store()
            return
        data = b"".join(batches.containing((locked.first_offset, locked.end_offset - 1) for locked in ranges))
        self.acquired[partition] = Acquired(leader, ranges, data, leader.store())
        self._session.read_last(partition)
        self._wanted_records -= sum(locked.end_offset - locked.first_offset for locked in ranges)
        if records.goes_alone(ranges[0]):
            self._wanted_records = 0
        self._size += len(data)
        self._reservation.resize(self._size)

    async def _read(self, leader: SharePartitionLeader, offset: int, reader: FetchClient) -> Fetched:
        """Read about as much as the member wants, which is often a small part of its `max_bytes`."""
        size = FIRST_READ_BYTES
        if leader.bytes_per_offset is not None:
            size = leader.bytes_per_offset * self._wanted_records * 5 // 4 + READ_BYTES_MIN
        size = min(size, self._room_bytes(), DISK_BYTES_MAX)
        position = FetchPosition(leader.partition.topic, leader.key.partition, offset, leader.leader_epoch, size)
        return await read_without_blocking(
            partial(self._fetch.read, self._caller, position, size, min_one_batch=not self._size, reader=reader)
        )


def _reader(records: SharePartition) -> FetchClient:
    return FetchClient(
        isolation=Isolation.READ_STABLE if records.settings.reads_committed else Isolation.READ_UNCOMMITTED
    )
