"""Searches the partitions of a topic, and merges their matches by time."""

import heapq
from collections.abc import Sequence
from typing import Self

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


class TopicScan:
    """Returns the matches of one request. Those of one partition are in the order of their offsets."""

    def __init__(
        self, view: ClusterView, scans: Sequence[PartitionScan], ends: dict[int, int], partition_count: int
    ) -> None:
        """`ends` has the end offsets of the selected partitions when the scan began."""
        self._view = view
        self.ends = ends
        self.partition_count = partition_count
        self.total = sum(scan.unread for scan in scans)
        self._heap = [(scan.rank, scan.topic_partition.partition, scan) for scan in scans if scan.unread]
        heapq.heapify(self._heap)

    @classmethod
    async def open_scan(cls, view: ClusterView, request: MessageRange, matcher: RecordMatcher) -> Self:
        """Look up the offsets to read. Raises OttlaError."""
        topic, count = request.topic, await count_partitions(view, request.topic)
        partitions = select_partitions(request, count)
        earliest = await _offsets(view, topic, partitions, OffsetSpec.EARLIEST)
        latest = await _offsets(view, topic, partitions, OffsetSpec.LATEST)
        starts, ends = [earliest], [latest]
        if request.from_ms is not None:
            starts.append(latest | await _offsets(view, topic, partitions, request.from_ms))
        if request.to_ms is not None:
            ends.append(latest | await _offsets(view, topic, partitions, request.to_ms + 1))
        if request.from_offset is not None:
            starts.append(dict.fromkeys(partitions, request.from_offset))
        if request.to_offset is not None:
            ends.append(dict.fromkeys(partitions, request.to_offset + 1))
        if request.positions:
            (ends if request.order == "newest" else starts).append(decode_positions(request.positions))
        times_ms = range(request.from_ms or -(2**63), 2**63 if request.to_ms is None else request.to_ms + 1)
        context = ScanContext(view, matcher, times_ms, KEPT_BYTES_MAX // max(len(partitions), 4))
        kind = BackwardScan if request.order == "newest" else ForwardScan
        scans = [
            kind(
                context,
                TopicPartition(topic, partition),
                max(bound[partition] for bound in starts),
                min(bound[partition] for bound in ends),
            )
            for partition in partitions
        ]
        return cls(view, scans, latest, count)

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


async def _offsets(view: ClusterView, topic: str, partitions: list[int], spec: OffsetSpec | int) -> dict[int, int]:
    """Leave out the partitions that have no record at or after a time."""
    offsets = await find_offsets(view, {(topic, partition): spec for partition in partitions})
    return {partition: listed.offset for (_, partition), listed in offsets.items() if listed.offset >= 0}
