"""Searches the partitions of a topic, and merges their matches by time."""

import heapq
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple, Self

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import NoBrokerError, NoPartitionError
from ottla.client.offsets import OffsetSpec, find_offsets
from ottla.client.open_transactions import OpenTransactions
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.common.wording import counted
from ottla.console_worker.messages.partition_scan import BackwardScan, ForwardScan, PartitionScan, ScanContext
from ottla.console_worker.messages.record_matcher import RecordMatcher
from ottla.console_worker.messages.requests import MessageRange, MessageSelection, decode_positions

KEPT_BYTES_MAX = 16 << 20
"""For the matches of all partitions together, but each keeps at least one."""
MATCHES_PER_STEP = 200
LATER_RECORDS_MAX = 100_000
"""How many records a search reads unasked behind the end of its time."""


class ScanExtent(NamedTuple):
    """What a scan covers, and what it leaves out."""

    partition_count: int
    ends: dict[int, int]
    """The end offsets of the partitions that are read, when the scan began."""
    offline: list[int]
    """The selected partitions without a leader."""
    unsearched: int
    """The offsets behind the first records that are too new. They may have older ones again."""


class TopicScan:
    """Returns the matches of one request. Those of one partition are in the order of their offsets."""

    def __init__(self, view: ClusterView, scans: Sequence[PartitionScan], extent: ScanExtent) -> None:
        self._view = view
        self.extent = extent
        self.total = sum(scan.unread for scan in scans)
        self._heap = [(scan.rank, scan.topic_partition.partition, scan) for scan in scans if scan.unread]
        heapq.heapify(self._heap)

    @classmethod
    async def open_scan(cls, view: ClusterView, request: MessageRange, matcher: RecordMatcher) -> Self:
        """Look up the offsets to read. Raises OttlaError, also if no selected partition has a leader."""
        topic, count = request.topic, await count_partitions(view, request.topic)
        selected = select_partitions(request, count)
        # Without any leader, the lookup waits for one, and then says why it has failed.
        partitions = with_leaders(view, topic, selected) or selected
        earliest = await offsets_of(view, topic, partitions, OffsetSpec.EARLIEST)
        latest = await offsets_of(view, topic, partitions, OffsetSpec.LATEST)
        starts, ends = [earliest], [latest]
        if request.from_ms is not None:
            starts.append(latest | await offsets_of(view, topic, partitions, request.from_ms))
        if request.from_offset is not None:
            starts.append(dict.fromkeys(partitions, request.from_offset))
        if request.to_offset is not None:
            ends.append(dict.fromkeys(partitions, request.to_offset + 1))
        if request.positions:
            (ends if request.order == "newest" else starts).append(decode_positions(request.positions))
        ranges = {each: range(max(at[each] for at in starts), min(at[each] for at in ends)) for each in partitions}
        unsearched = 0
        if request.to_ms is not None and not request.exhaustive:
            ranges, unsearched = _ended_at(ranges, await offsets_of(view, topic, partitions, request.to_ms + 1))
        times_ms = range(request.from_ms or -(2**63), 2**63 if request.to_ms is None else request.to_ms + 1)
        context = ScanContext(view, matcher, times_ms, KEPT_BYTES_MAX // max(len(partitions), 4))
        kind = BackwardScan if request.order == "newest" else ForwardScan
        scans = [kind(context, TopicPartition(topic, each), span.start, span.stop) for each, span in ranges.items()]
        return cls(view, scans, ScanExtent(count, latest, sorted({*selected} - {*partitions}), unsearched))

    @property
    def is_finished(self) -> bool:
        """Whether all matches were taken."""
        return not self._heap

    @property
    def unread(self) -> int:
        """The number of offsets that are left."""
        return sum(scan.unread for _, _, scan in self._heap)

    async def open_transactions(self) -> OpenTransactions:
        """Find the transactions that make unread records pending. Raises OttlaError."""
        return await OpenTransactions.before(self._view, {scan.topic_partition: scan.end for _, _, scan in self._heap})

    @property
    def positions(self) -> dict[int, int]:
        """The offsets at which a later request continues, for the partitions that are not finished."""
        return {partition: scan.position for _, partition, scan in self._heap}

    async def take_matches(self, count_max: int) -> list[ConsumerRecord]:
        """Return the next matches, after at most one fetch; so there may be none yet. Raises OttlaError."""
        if self._heap and not self._heap[0][2].matches:
            await self._heap[0][2].read_step()
            self._reorder_first()
        matches: list[ConsumerRecord] = []
        while self._heap and self._heap[0][2].matches and len(matches) < min(count_max, MATCHES_PER_STEP):
            matches.append(self._heap[0][2].matches.popleft())
            self._reorder_first()
        return matches

    def _reorder_first(self) -> None:
        _, partition, scan = heapq.heappop(self._heap)
        if scan.matches or scan.unread:
            heapq.heappush(self._heap, (scan.rank, partition, scan))


async def count_partitions(view: ClusterView, topic: str) -> int:
    """Return the number of a topic's partitions. Raises OttlaError."""
    await view.refresh([topic])
    if topic not in view.topics:
        raise view.errors.get(topic) or NoBrokerError(f"the metadata of topic {topic} is not available yet")
    return len(view.topics[topic].leaders)


def select_partitions(selection: MessageSelection, count: int) -> list[int]:
    """Return the partitions that a request reads. Raises NoPartitionError."""
    named = sorted(decode_positions(selection.positions) or set(selection.partitions))
    if named and named[-1] >= count:
        raise NoPartitionError(
            f"{selection.topic} has {counted(count, 'partition')}, numbered from 0; there is no partition {named[-1]}"
        )
    return named or list(range(count))


def with_leaders(view: ClusterView, topic: str, partitions: Iterable[int]) -> list[int]:
    """Return those partitions that had a leader at the view's last refresh."""
    return [partition for partition in partitions if view.leader(topic, partition).node_id >= 0]


def _ended_at(ranges: dict[int, range], too_new: Mapping[int, int]) -> tuple[dict[int, range], int]:
    """End each range at its first record that is too new, if that saves much. Also returns how much."""
    ended = {each: range(span.start, min(span.stop, too_new.get(each, span.stop))) for each, span in ranges.items()}
    saved = sum(map(len, ranges.values())) - sum(map(len, ended.values()))
    return (ended, saved) if saved > LATER_RECORDS_MAX else (ranges, 0)


async def offsets_of(view: ClusterView, topic: str, partitions: list[int], spec: OffsetSpec | int) -> dict[int, int]:
    """Look up offsets, but leave out the partitions that have no record at or after a time. Raises OttlaError."""
    offsets = await find_offsets(view, {(topic, partition): spec for partition in partitions})
    return {partition: listed.offset for (_, partition), listed in offsets.items() if listed.offset >= 0}
