"""Reads a partition within a limit of bytes, and turns failures into `Unknown`."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection

import grpc.aio

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import BrokerError
from ottla.client.fetching.single_fetch import fetch_batches
from ottla.client.key_trace.states import Unknown
from ottla.client.offsets import OffsetSpec, find_offsets
from ottla.client.records import TopicPartition
from ottla.errors import ErrorCode, OttlaError
from ottla.records.placeholders import decode_with_placeholders
from ottla.records.record import Record
from ottla.v1.log_pb2 import PartitionFetched

FETCH_BYTES_MIN, FETCH_BYTES_MAX = 16 << 10, 1 << 20
FIRST_WINDOW, WINDOW_GROWTH = 8, 4
"""A log can only be read forwards, so a search from its end reads windows of offsets that grow."""
OUT_OF_BYTES = "the scan limit was reached"
OUT_OF_TIME = Unknown("no answer within the time limit")


async def or_unknown[T](work: Awaitable[T], deadline_s: float, raised: Collection[ErrorCode] = ()) -> T | Unknown:
    """Return the result, or why there is none by a time of the event loop. Errors with a code in `raised` pass."""
    try:
        async with asyncio.timeout_at(deadline_s):
            return await work
    except TimeoutError:
        return OUT_OF_TIME
    except (OttlaError, grpc.aio.AioRpcError) as cause:
        error = cause if isinstance(cause, OttlaError) else BrokerError.of_call(cause)
        if error.code in raised:
            raise error from None
        return Unknown(str(error))


class BoundedLog:
    """The committed records that a partition had when it was opened.

    A fetch returns at least one batch, and a window of FIRST_WINDOW offsets is always completed. So the reading may
    exceed `max_bytes` by that many batches.
    """

    def __init__(self, view: ClusterView, topic_partition: TopicPartition, max_bytes: int) -> None:
        self._view = view
        self._topic_partition = topic_partition
        self._topic_id = view.topic_id(topic_partition.topic)
        self._bytes_left = max_bytes
        self._fetch_bytes = FETCH_BYTES_MIN
        self.unread: range | None = None
        """None until it is open."""
        self.uncommitted = range(0)
        """The offsets in and behind an open transaction."""

    async def open(self, before_offset: int | None = None) -> None:
        """Find the offsets to read. This needs the right to read, even if there are none."""
        latest = await find_offsets(self._view, {self._topic_partition: OffsetSpec.LATEST})
        end = latest[self._topic_partition].offset
        fetched = await self._fetch(end, 1)
        stable = min(fetched.last_stable_offset, end) if fetched.HasField("last_stable_offset") else end
        end = end if before_offset is None else min(end, before_offset)
        self.unread, self.uncommitted = range(fetched.log_start_offset, min(stable, end)), range(stable, end)

    async def forwards(self) -> AsyncGenerator[list[Record]]:
        """Yield the records from the start on, one fetch at a time."""
        while self.unread and self._bytes_left > 0:
            records, next_offset = await self._read(self.unread, self.unread)
            self.unread = range(next_offset, self.unread.stop)
            yield records

    async def backwards[T](self, extract: Callable[[Record], T | None]) -> AsyncGenerator[list[T]]:
        """Yield what `extract` keeps of each window, in the order of the log, and the newest window first."""
        size = FIRST_WINDOW
        while self.unread and self._bytes_left > 0:
            window, bytes_before = self.unread[-size:], self._bytes_left
            kept, first, offset = list[T](), window.start, window.start
            while offset < window.stop:
                if self._bytes_left <= 0 and size > FIRST_WINDOW:
                    return
                # The window grows to the start of its first batch, which the next one would have to fetch again.
                wanted = range(offset, window.stop)
                records, offset = await self._read(wanted, self.unread if wanted == window else wanted)
                first = min(first, records[0].offset) if records else first
                kept += (each for each in map(extract, records) if each is not None)
            self.unread = range(self.unread.start, first)
            yield kept
            # A window that the limit interrupts is lost, so it should take only a part of what is left.
            growth = min(WINDOW_GROWTH, self._bytes_left / 2 / (bytes_before - self._bytes_left))
            size = max(int((window.stop - first) * growth), 1)

    async def _read(self, offsets: range, kept: range) -> tuple[list[Record], int]:
        """Fetch the first batches of `offsets`. Returns their records that are in `kept`, and where to continue."""
        fetched = await self._fetch(offsets.start, max(min(self._fetch_bytes, self._bytes_left), 1))
        name = "-".join(map(str, self._topic_partition))
        records = [record for record in decode_with_placeholders(fetched.batches, name) if record.offset in kept]
        # Aborted records are left out, so a fetch without bytes may still have been work.
        self._bytes_left -= max(len(fetched.batches), 1)
        if fetched.next_offset < offsets.stop:
            self._fetch_bytes = min(2 * self._fetch_bytes, FETCH_BYTES_MAX)
        # Compaction may have left nothing after the offset.
        return records, fetched.next_offset if fetched.next_offset > offsets.start else offsets.stop

    async def _fetch(self, offset: int, max_bytes: int) -> PartitionFetched:
        return await fetch_batches(
            self._view, self._topic_partition, offset, max_bytes, "read_committed", self._topic_id
        )
