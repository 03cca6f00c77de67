"""Fetch: reads committed records or waits for them. All listeners call it.

`read` serves one partition in one step: it checks the rights, the lease and the role, and then reads from the page
cache or from the cache of the object store. If the data is not there, it is loaded, and the whole read runs again.
So its checks always hold for the records that it returns.

`fetch` builds Kafka's long poll from such reads, and `_PartialFetch` holds its results:

1. Read each partition, within the limits of the request and of the listener's send budget.
2. If that gives less than `min_bytes` and no urgent result, wait. Each commit makes it read that partition again.
   Large results are dropped during the wait and read again at its end, because a client may make it wait for long.
3. If only downloads from the object store are pending, wait briefly for them.

Errors belong to single partitions, so they are returned in the results. These must never happen:

- A client gets records at or above the high watermark. Unless it reads uncommitted, the limit is the last stable
  offset.
- A replaced leader says that an offset is beyond the end of the log. The client would reset a valid position, so the
  node first confirms that it still leads (`is_beyond_end`).
- A batch that exceeds the limits blocks its reader forever. The first batch of a response may have any size.
"""

import asyncio
import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from enum import Enum
from functools import partial
from itertools import compress, count
from typing import NamedTuple
from uuid import UUID

from ottla.cluster.counters import TrafficCounters
from ottla.cluster.errors import TopicRecreatedError, UnknownLeaderEpochError
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.limits.send_budget import SMALL_BYTES, Reservation
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.replication.read_replica import nearest_replica
from ottla.cluster.replication.remote_part import is_remote
from ottla.cluster.replication.uploaded_end import require_known_gaps
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.changed_partitions import ChangedPartitions
from ottla.cluster.services.remote_tier import DownloadPendingError, RemoteTier
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.common.rounds import SMALL_SHARE, yield_to_loop
from ottla.errors import OttlaError
from ottla.object_store.store import ObjectStoreError
from ottla.records.batch import iter_headers
from ottla.records.stream import end_offset, without_empty_batches
from ottla.records.transactions import AbortedBatches, AbortedTransaction
from ottla.storage.disk_reads import DiskReads, read_without_blocking
from ottla.storage.errors import NotCachedError, OffsetOutOfRangeError

EMPTY = memoryview(b"")
DISK_BYTES_MAX, DISK_READS_MAX = 4 << 20, 8
"""One fetch reads at most this much that is not cached. This bounds its duration, and its memory while it waits."""
DOWNLOAD_WAIT_S = 0.5
"""A fetch of remote records waits this much longer for the first ones (Kafka's `remote.fetch.max.wait.ms`)."""
FILTERED_BATCHES_MAX = 500
"""A read from which aborted batches are removed ends after this many batches, which take a millisecond."""
SKIP_BYTES = 32 << 10
"""One step of the search for the next batch with records reads this much: 500 empty batches."""


class FetchPosition(NamedTuple):
    """The position to read in one partition."""

    topic: str
    partition: int
    offset: int
    leader_epoch: int
    """The epoch that the client knows, or -1."""
    max_bytes: int
    subscription_id: int = 0
    """The client's own number, which is returned to it."""
    topic_id: UUID | None = None
    """The topic that the offset belongs to, if the client says so."""


class Isolation(Enum):
    """Which records of transactions a reader gets."""

    READ_COMMITTED = "read_committed"
    """Those below the last stable offset, without aborted batches. Markers stay."""
    READ_STABLE = "read_stable"
    """All below the last stable offset. This is Kafka's `read_committed`, whose clients drop aborted batches."""
    READ_UNCOMMITTED = "read_uncommitted"
    """All below the high watermark."""


class FetchClient(NamedTuple):
    """The options of a reader."""

    any_replica: bool = False
    """Whether followers may serve it, too (KIP-392)."""
    near: Callable[[int], bool] | None = None
    """Returns whether a node is in the reader's rack; None if the reader must not be sent to another replica."""
    isolation: Isolation = Isolation.READ_COMMITTED
    skips_empty_batches: bool = False
    """For `fetch`: the reader gets a batch without records only if none with records follows. Compaction and restores
    leave such batches. kafkajs cannot get past them, and kafka-go goes back to earlier records."""


FROM_LEADER = FetchClient()


class Fetched(NamedTuple):
    """The result of a read of one partition."""

    topic: str
    partition: int
    error: OttlaError | None
    high_watermark: int = -1
    log_start_offset: int = -1
    batches: memoryview = EMPTY
    """Whole batches. The first may begin before the requested offset."""
    next_offset: int = -1
    """The offset after the last batch."""
    read_from: int = -1
    """The node to read from instead, or -1."""
    last_stable_offset: int = -1
    """No transaction below it is open."""
    aborted: Sequence[AbortedTransaction] = ()
    """The aborted transactions in `batches`, by first offset."""
    pending: DownloadPendingError | None = None
    """Set if the read must wait for a download: repeat it when the partition's `on_commit` runs. The result has no
    records and no `error`. `fetch` waits itself, and reports this error if it gives up."""

    @property
    def urgent(self) -> bool:
        """Whether the reader must get this result now instead of waiting.

        An unknown leader epoch is not urgent: this node usually learns it within milliseconds, whereas a client that
        gets the error pauses (librdkafka for half a second). Nor is a failed download, which a client would repeat
        without a pause.
        """
        if self.error is None:
            return self.read_from >= 0
        return not isinstance(self.error, UnknownLeaderEpochError | ObjectStoreError)


class FetchService:
    """Reads committed records for consumers and waits for new ones."""

    def __init__(
        self, partitions: ServedPartitions, traffic: TrafficCounters, remote: Callable[[], RemoteTier] | None = None
    ) -> None:
        self._remote = remote
        self._partitions = partitions
        self._find = partitions.find
        self._traffic = traffic
        self.clients = self._traffic.clients

    def partition(self, caller: Caller, topic: str, index: int) -> Partition:
        """Return a partition that the caller may read. Raises the errors of ServedPartitions.find."""
        return self._find(caller, "Fetch", topic, index)

    def read(
        self,
        caller: Caller,
        request: FetchPosition,
        max_bytes: int,
        *,
        min_one_batch: bool = True,
        reader: FetchClient = FROM_LEADER,
        reads: DiskReads,
    ) -> Fetched:
        """Read one partition without waiting. Errors are returned, not raised.

        Call it through `read_without_blocking`, which passes `reads` and repeats it after a miss of the page cache.
        With `min_one_batch`, it returns the first batch even above the limit.
        """
        try:
            partition = self._find(caller, "Fetch", request.topic, request.partition)
            if request.topic_id is not None and request.topic_id != partition.identity.topic_id:
                raise TopicRecreatedError.of(request.topic, partition.identity.topic_id, str(request.topic_id))
            partition.check_epoch(request.leader_epoch)
            if not reader.any_replica:
                partition.require_leader()
            elif not isinstance(partition.role, LeaderState):
                require_known_gaps(partition)
                if request.offset >= partition.high_watermark:
                    self._partitions.require_in_sync(partition)
            if reader.near is not None:
                redirect = _preferred_replica(partition, request, reader.near)
                if redirect is not None:
                    return redirect
            offset, max_bytes = request.offset, min(max_bytes, request.max_bytes)
            if self._remote is not None and is_remote(partition, offset):
                read, aborted = self._remote().read(partition, offset, max_bytes, min_one_batch=min_one_batch)
            else:
                read = partition.read_to_high_watermark(
                    offset,
                    max_bytes,
                    min_one_batch=min_one_batch,
                    only_stable=reader.isolation is not Isolation.READ_UNCOMMITTED,
                    reads=reads,
                )
                aborted = partition.log.aborted_transactions(offset, read.next_offset, reads)
            batches, next_offset = read
            if aborted and reader.isolation is Isolation.READ_COMMITTED:
                batches, aborted = AbortedBatches(aborted).removed_from(batches, FILTERED_BATCHES_MAX), []
                next_offset = end_offset(batches)
        except DownloadPendingError as error:
            return _without_records(partition, request)._replace(pending=error)
        except OttlaError as error:
            return Fetched(request.topic, request.partition, error)
        return Fetched(
            request.topic,
            request.partition,
            None,
            partition.high_watermark,
            partition.start_offset,
            batches,
            next_offset,
            last_stable_offset=partition.last_stable_offset,
            aborted=aborted,
        )

    def is_beyond_end(self, request: FetchPosition, result: Fetched) -> bool:
        """Return whether a read may have failed only because this node does not know the leader that has replaced it.

        The client would reset a valid offset. Call `confirm_leaders` and read again before it gets such a result.
        """
        if not isinstance(result.error, OffsetOutOfRangeError):
            return False
        try:
            return request.offset >= self._partitions.serve(request.topic, request.partition).start_offset
        except OttlaError:
            # The next read returns this error.
            return True

    async def confirm_leaders(self) -> None:
        """Wait until this broker knows of each leader that has replaced it before the call, or serves nothing."""
        await self._partitions.confirm_roles()

    async def fetch(
        self,
        caller: Caller,
        requests: Sequence[FetchPosition],
        *,
        max_wait_s: float,
        min_bytes: int,
        max_bytes: int,
        reader: FetchClient = FROM_LEADER,
        reservation: Reservation | None = None,
        counted: bool = True,
    ) -> list[Fetched]:
        """Read all partitions and wait up to `max_wait_s` for `min_bytes`, and for leader epochs that the reader knows
        and this node does not. Another error, a lost leader or a preferred replica ends the wait.

        A `reservation` limits the records, and gets their size. If the client may get less than was read, pass
        `counted=False` and call `answered` afterwards.
        """
        if reservation is not None and not reservation.room_bytes:
            with suppress(TimeoutError):
                async with asyncio.timeout(max_wait_s):
                    await reservation.wait_for_room()
            max_wait_s = 0
        progress = _PartialFetch(self, caller, requests, max_bytes, reader, reservation)
        await progress.read_all(range(len(requests)))
        if max_wait_s > 0 and not progress.is_over(min_bytes):
            await self._wait(progress, requests, max_wait_s, min_bytes)
        if any(result.pending is not None for result in progress.results):
            await self._wait_for_downloads(progress, requests)
        if counted:
            for request, result in zip(requests, progress.results, strict=True):
                self.answered(request, result, len(result.batches))
        return progress.results

    async def _wait_for_downloads(self, progress: _PartialFetch, requests: Sequence[FetchPosition]) -> None:
        """Report pending downloads as errors only if there is nothing else: clients pause after an error."""
        if not progress.is_over(1):
            await self._wait(progress, requests, DOWNLOAD_WAIT_S, 1)
        has_records = any(len(result.batches) for result in progress.results)
        for index, result in enumerate(progress.results):
            if result.pending is not None:
                progress.results[index] = result._replace(error=None if has_records else result.pending, pending=None)

    async def _wait(
        self, progress: _PartialFetch, requests: Sequence[FetchPosition], max_wait_s: float, min_bytes: int
    ) -> None:
        changed = ChangedPartitions(max_wait_s)
        watching: list[tuple[Partition, Callable[[], None]]] = []
        try:
            await self._watch(requests, progress, changed, watching)
            while not (changed.has_timed_out or progress.is_over(min_bytes)):
                progress.drop_records()
                await progress.read_all(await changed.take_changed())
            await progress.read_dropped_records()
        finally:
            changed.end()
            for partition, wake in watching:
                partition.on_commit.discard(wake)

    def answered(self, request: FetchPosition, result: Fetched, size: int) -> None:
        """Count what a client gets, not what was read for it: a waiting fetch may read the same records again."""
        if result.error is not None:
            counters = self._traffic.refused(request.topic)
            counters.failed_fetches += 1
            self._traffic.errors[result.error.code] += 1
        else:
            counters = self._traffic.served(request.topic)
            if size:
                counters.records_out += result.next_offset - request.offset
                counters.bytes_out += size
        counters.fetches += 1

    async def _watch(
        self,
        requests: Sequence[FetchPosition],
        progress: _PartialFetch,
        changed: ChangedPartitions,
        watching: list[tuple[Partition, Callable[[], None]]],
    ) -> None:
        """Register callbacks for the commits of the partitions."""
        yield_budget = YieldBudget(SMALL_SHARE)
        for index, request in enumerate(requests):
            await yield_budget.pause()
            wake: Callable[[], None] = partial(changed.note, index)
            try:
                partition = progress.partition(request)
            except OttlaError:
                # The partition was lost after it was read: the next read returns the reason.
                wake()
                continue
            partition.on_commit.add(wake)
            watching.append((partition, wake))
            if progress.is_outdated(index):
                # The event loop may have run other work since the read, such as a commit or the end of a download.
                wake()


class _PartialFetch:
    """The results of one fetch request so far."""

    def __init__(
        self,
        service: FetchService,
        caller: Caller,
        requests: Sequence[FetchPosition],
        max_bytes: int,
        reader: FetchClient,
        reservation: Reservation | None,
    ) -> None:
        self.results = [Fetched(request.topic, request.partition, None) for request in requests]
        self._service = service
        self._caller = caller
        self._requests = list(requests)
        """Their offsets advance beyond skipped batches."""
        self._max_bytes = max_bytes
        self._reader = reader
        self._reservation = reservation
        self._sizes = [0] * len(requests)
        """The bytes that were found in each partition. They still count when the records were dropped."""
        self._dropped: dict[int, None] = {}
        self._total_bytes = self._disk_bytes = self._disk_reads = 0
        self._has_confirmed_leaders = False
        """Once is enough: the client had all its offsets before it sent the request."""

    def partition(self, request: FetchPosition) -> Partition:
        """Return the partition of a request. Raises the errors of FetchService.partition."""
        return self._service.partition(self._caller, request.topic, request.partition)

    def read_partition(self, index: int, max_bytes: int, reads: DiskReads) -> None:
        """Read one partition, for the first time or again."""
        others, room_bytes = self._total_bytes - self._sizes[index], self._room_bytes()
        # Return at least one batch in all: a batch above the limit must not block its reader forever.
        result = self._service.read(
            self._caller,
            self._requests[index],
            max(0, min(max_bytes, self._max_bytes - others, room_bytes - others)),
            min_one_batch=not others and room_bytes > 0,
            reader=self._reader,
            reads=reads,
        )
        self._set_result(index, result, len(result.batches))

    def _room_bytes(self) -> int:
        return sys.maxsize if self._reservation is None else self._reservation.room_bytes

    def _set_result(self, index: int, result: Fetched, size: int) -> None:
        self.results[index] = result
        self._dropped.pop(index, None)
        if size != self._sizes[index]:
            self._total_bytes += size - self._sizes[index]
            self._sizes[index] = size
            if self._reservation is not None:
                self._reservation.resize(self._total_bytes)

    def drop_records(self) -> None:
        """Free the records before a wait, unless they are few. A client can make a fetch wait for a minute."""
        if self._total_bytes > SMALL_BYTES:
            for index in compress(count(), self._sizes):
                self.results[index] = self.results[index]._replace(batches=EMPTY)
                self._dropped[index] = None
            if self._reservation is not None:
                self._reservation.resize(0)

    async def read_dropped_records(self) -> None:
        """Read again what `drop_records` has freed."""
        indexes = sorted(self._dropped)
        for index in indexes:
            self._set_result(index, self.results[index], 0)
        await self.read_all(indexes)

    async def read_all(self, indexes: Iterable[int]) -> None:
        """Read partitions in rounds: each takes a tenth of a millisecond, and a client may request thousands."""
        yield_budget = YieldBudget(SMALL_SHARE)
        for index in indexes:
            await yield_budget.pause()
            while True:
                if not self._read_from_cache(index):
                    await self._read_from_disk(index)
                if self.results[index].error is not None and self._must_confirm_leaders(index):
                    await self._service.confirm_leaders()
                    self._has_confirmed_leaders = True
                    continue
                if not (self._reader.skips_empty_batches and self._sizes[index]) or self._remove_empty_batches(index):
                    break
                await self._advance_to_records(index)

    def _must_confirm_leaders(self, index: int) -> bool:
        request, result = self._requests[index], self.results[index]
        return not self._has_confirmed_leaders and self._service.is_beyond_end(request, result)

    def _remove_empty_batches(self, index: int) -> bool:
        """Remove the empty batches of a result. Returns False if it has no others, but the partition may have."""
        result = self.results[index]
        batches = without_empty_batches(result.batches)
        if batches is result.batches:
            return True
        if len(batches):
            self._set_result(index, result._replace(batches=batches, next_offset=end_offset(batches)), len(batches))
            return True
        if result.next_offset < self._end_offset(result):
            return False
        # The last one takes the reader to the end. It ends no wait, so a reader that cannot use it does not spin.
        last = max(position for position, _ in iter_headers(result.batches))
        self._set_result(index, result._replace(batches=result.batches[last:]), 0)
        return True

    async def _advance_to_records(self, index: int) -> None:
        """Move a request to the next batch with records, to the last batch, or to where a read fails."""
        request = self._requests[index]._replace(offset=self.results[index].next_offset, max_bytes=SKIP_BYTES)
        while True:
            await yield_to_loop(SMALL_SHARE)
            read = partial(self._service.read, self._caller, request, SKIP_BYTES, reader=self._reader)
            result = await read_without_blocking(read)
            headers = (header for _, header in iter_headers(result.batches))
            end = self._end_offset(result)
            first = next((header for header in headers if header.records_count or header.next_offset >= end), None)
            if first is not None or not len(result.batches):
                offset = request.offset if first is None else first.base_offset
                self._requests[index] = self._requests[index]._replace(offset=max(offset, request.offset))
                return
            request = request._replace(offset=result.next_offset)

    def _read_from_cache(self, index: int) -> bool:
        try:
            self.read_partition(index, self._max_bytes, DiskReads())
        except NotCachedError:
            return False
        return True

    async def _read_from_disk(self, index: int) -> None:
        max_bytes = DISK_BYTES_MAX - self._disk_bytes if self._disk_reads < DISK_READS_MAX else 0
        await read_without_blocking(partial(self.read_partition, index, max_bytes))
        self._disk_reads += 1
        self._disk_bytes += len(self.results[index].batches)

    def is_outdated(self, index: int) -> bool:
        """Whether a partition has changed since it was read."""
        request, result = self._requests[index], self.results[index]
        try:
            partition = self.partition(request)
            if not self._reader.any_replica:
                partition.require_leader()
        except OttlaError:
            return True
        return (
            result.error is not None or result.pending is not None or partition.high_watermark != result.high_watermark
        )

    def is_over(self, min_bytes: int) -> bool:
        """Whether there is enough data, or a result that the client must get now."""
        # Waiting for more than the limits allow would always time out.
        min_bytes = min(min_bytes, self._max_bytes, self._room_bytes())
        if self._total_bytes >= min_bytes or any(result.urgent for result in self.results):
            return True
        if not self._total_bytes:
            return False
        return self._disk_reads > 0 or sum(map(self._available_bytes, range(len(self.results)))) >= min_bytes

    def _available_bytes(self, index: int) -> int:
        """A read that has left records behind counts as full, as in Kafka: it would not grow by waiting."""
        result = self.results[index]
        return self._requests[index].max_bytes if result.next_offset < self._end_offset(result) else self._sizes[index]

    def _end_offset(self, result: Fetched) -> int:
        is_uncommitted = self._reader.isolation is Isolation.READ_UNCOMMITTED
        return result.high_watermark if is_uncommitted else result.last_stable_offset


def _preferred_replica(partition: Partition, request: FetchPosition, near: Callable[[int], bool]) -> Fetched | None:
    """Return the replica that the leader sends a reader to, or None. A follower serves every reader itself."""
    state = partition.role
    if not isinstance(state, LeaderState):
        return None
    node = nearest_replica(state, request.offset, partition.log.local_start_offset, near)
    return None if node is None else _without_records(partition, request)._replace(read_from=node)


def _without_records(partition: Partition, request: FetchPosition) -> Fetched:
    return Fetched(
        request.topic,
        request.partition,
        None,
        partition.high_watermark,
        partition.start_offset,
        next_offset=request.offset,
        last_stable_offset=partition.last_stable_offset,
    )
