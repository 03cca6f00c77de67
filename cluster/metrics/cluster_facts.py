"""Facts about the whole cluster, from any node.

Metadata comes from the node's own image, offsets and groups from the nodes that lead and coordinate them.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from ottla.cluster.event_loop.recent_result import RecentResult
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.metrics.record_timestamps import NextRecordTimestamps
from ottla.cluster.metrics.reports import (
    ASK_REPORTER,
    CommittedPosition,
    GetNodeReport,
    GetScrapeAge,
    GroupReport,
    NodeReport,
    PositionState,
    Reporter,
    ReporterQuery,
    ReporterReply,
    join_share_positions,
)
from ottla.cluster.metrics.scrape_times import is_first
from ottla.cluster.peers.rpc import PeerRpc
from ottla.common.clock import Clock
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata_cache import Metadata

TIMEOUT_S = 2.0
FRESH_S = 1.0
"""Several clients, usually two Prometheus servers, share one result."""


class PartitionOffsets(NamedTuple):
    """The readable offsets of a partition: [log_start, high_watermark)."""

    log_start: int
    high_watermark: int


class GroupLag(NamedTuple):
    """A group's position in one partition."""

    topic: str
    partition: int
    offset: int
    """The committed offset or the start offset, or -1 if that is unknown."""
    lag: int
    """The records that the group has not read, or -1 if that is unknown."""
    lag_s: float
    """The age of the next record to read, or -1 if that is unknown."""


class CoordinatedGroup(NamedTuple):
    """A group with its lags. `retries` and `is_outage` are those of `GroupState`."""

    group_id: str
    coordinator: int
    """The node that coordinates it."""
    members: int
    lags: tuple[GroupLag, ...]
    retries: int = 0
    is_outage: bool = False
    uncommitted: Mapping[str, int] = {}
    """By topic, the records in assigned partitions in which the group has never committed. Their lag is unknown."""


class ClusterFacts(NamedTuple):
    """The topics, partitions and groups of the cluster, as all nodes report them."""

    image: MetadataImage
    offsets: Mapping[tuple[str, int], PartitionOffsets]
    """By topic and partition. The partitions of nodes that did not answer are missing."""
    groups: Sequence[CoordinatedGroup]


class ClusterCollector:
    """Queries all nodes, at most once a second."""

    def __init__(self, reporter: Reporter, peers: PeerRpc, metadata: Metadata, clock: Clock) -> None:
        self._reporter = reporter
        self.reporters = peers.register(ASK_REPORTER, reporter)
        self._metadata = metadata
        self._now_wall_ms = clock.wall_ms
        self._facts = RecentResult(self.collect_facts, FRESH_S)
        self._timestamps = NextRecordTimestamps(self.reporters, TIMEOUT_S)

    async def facts(self) -> ClusterFacts:
        """Return facts that are at most a second old."""
        return await self._facts.get_recent()

    async def is_scraped_first(self) -> bool:
        """Record a scrape of this node and return whether it reports the cluster's metrics.

        Of the live nodes that are scraped, the one with the lowest id does.
        """
        own_id = self._reporter.node_id
        window_s = self._reporter.scrapes.add(asyncio.get_running_loop().time())
        brokers = self._metadata.image.brokers.values()
        lower = [broker.node_id for broker in brokers if broker.node_id < own_id and not broker.fenced]
        replies = await asyncio.gather(*(self._ask(node_id, GetScrapeAge()) for node_id in lower))
        return is_first(window_s, [reply.scrape_age_s for reply in replies])

    async def collect_facts(self) -> ClusterFacts:
        """Ask all unfenced nodes now."""
        image = self._metadata.image
        others = [broker.node_id for broker in image.brokers.values() if not broker.fenced]
        reports = [await self._reporter.report()]
        requests = (self._ask(node_id, GetNodeReport()) for node_id in others if node_id != reports[0].node_id)
        reports += [reply.report for reply in await asyncio.gather(*requests) if reply.report is not None]
        offsets = await _offsets(image, reports)
        all_groups = [
            (report.node_id, group, await _positions(image, group, reports))
            for report in reports
            async for group in in_slices(report.groups, 10)
        ]
        behind = {
            _committed(position): offsets[position.topic, position.partition].high_watermark
            async for position in in_slices(position for *_, positions in all_groups for position in positions)
            if _lag(position, offsets) > 0
        }
        await self._timestamps.look_up(image, behind)
        groups, records = [], await _records_by_topic(image, offsets)
        for node_id, group, positions in all_groups:
            lags = [self._lag(position, offsets) async for position in in_slices(positions)]
            details = group.retries, group.is_outage, await uncommitted_records(group, records)
            groups.append(CoordinatedGroup(group.group_id, node_id, group.members, tuple(lags), *details))
        return ClusterFacts(image, offsets, groups)

    def _lag(self, position: PositionState, offsets: Mapping[tuple[str, int], PartitionOffsets]) -> GroupLag:
        lag = _lag(position, offsets)
        lag_s = float(min(lag, 0))
        if lag > 0:
            record = self._timestamps.records[_committed(position)]
            if record.offset >= offsets[position.topic, position.partition].high_watermark:
                # Only markers and aborted records are left.
                lag = 0
            else:
                lag_s = max(self._now_wall_ms() - record.timestamp_ms, 0) / 1000 if record.timestamp_ms >= 0 else -1.0
        return GroupLag(position.topic, position.partition, position.offset, lag, lag_s)

    async def _ask(self, node_id: int, query: ReporterQuery) -> ReporterReply:
        """Return an empty reply for a node that is down; monitoring then shows a gap."""
        return await self.reporters.call_or_none(node_id, query, TIMEOUT_S) or ReporterReply()


async def _offsets(image: MetadataImage, reports: Sequence[NodeReport]) -> dict[tuple[str, int], PartitionOffsets]:
    """Return the offsets reported by each partition's current leader; a former leader may still report its own."""
    by_partition = {}
    for report in reports:
        async for led in in_slices(report.partitions):
            partition = image.partition(led.topic, led.partition)
            if partition is not None and partition.leader == report.node_id:
                offsets = PartitionOffsets(led.log_start, led.high_watermark)
                by_partition[led.topic, led.partition] = offsets
    return by_partition


async def _records_by_topic(
    image: MetadataImage, offsets: Mapping[tuple[str, int], PartitionOffsets]
) -> dict[str, dict[int, int]]:
    """Return the records of the partitions that may have some: 0 for one whose leader has not answered."""
    records: dict[str, dict[int, int]] = {}
    async for topic, number, _ in in_slices(image.partitions()):
        bounds = offsets.get((topic.name, number))
        if bounds is None or bounds.high_watermark > bounds.log_start:
            records.setdefault(topic.name, {})[number] = bounds.high_watermark - bounds.log_start if bounds else 0
    return records


async def uncommitted_records(group: GroupReport, records: Mapping[str, Mapping[int, int]]) -> dict[str, int]:
    """Return a group's `CoordinatedGroup.uncommitted`, given the records of each topic's partitions."""
    waiting = {topic: dict(records.get(topic, {})) async for topic in in_slices(group.subscribed, 10)}
    async for position in in_slices(group.positions):
        waiting.get(position.topic, {}).pop(position.partition, None)
    return {topic: sum(partitions.values()) for topic, partitions in waiting.items() if partitions}


async def _positions(image: MetadataImage, group: GroupReport, reports: Sequence[NodeReport]) -> list[PositionState]:
    """Return a group's positions. Those of a share group that no node has reported have the offset -1."""
    if not group.share_topics:
        return [PositionState(at.topic, at.partition, at.offset) async for at in in_slices(group.positions)]
    stored = await join_share_positions(group.group_id, (report.share_positions for report in reports))
    topics = filter(None, map(image.topic, group.share_topics))
    partitions = ((topic.name, number) for topic in topics for number in topic.partitions)
    return [stored.get(partition) or PositionState(*partition, -1) async for partition in in_slices(partitions)]


def _committed(position: PositionState) -> CommittedPosition:
    return CommittedPosition(position.topic, position.partition, position.offset)


def _lag(position: PositionState, offsets: Mapping[tuple[str, int], PartitionOffsets]) -> int:
    bounds = offsets.get((position.topic, position.partition))
    return -1 if bounds is None or position.offset < 0 else position.lag(*bounds)


def total_lag(lags: Iterable[int | None]) -> int | None:
    """Return the sum of the known lags. None and negative values are unknown.

    Returns None instead of a 0 that would claim that a group has caught up although a lag is unknown, or none is given.
    """
    lags = list(lags)
    known = [lag for lag in lags if lag is not None and lag >= 0]
    return sum(known) if any(known) or 0 < len(known) == len(lags) else None
