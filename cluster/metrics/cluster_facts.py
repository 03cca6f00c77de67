"""Facts about the whole cluster, from any node.

Metadata comes from the node's own image, offsets and groups from the nodes that lead and coordinate them.
"""

import asyncio
from collections.abc import Container, Iterable, Mapping, Sequence
from itertools import zip_longest
from typing import NamedTuple

from ottla.cluster.event_loop.recent_result import RecentResult
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.metrics.dead_letter_counts import WaitingCount, dead_letters_of
from ottla.cluster.metrics.positions import (
    Job,
    PositionState,
    expected_topics,
    group_figures,
    is_stuck,
    measure,
    waiting_record,
    with_hosted_work,
)
from ottla.cluster.metrics.record_timestamps import NextRecordTimestamps
from ottla.cluster.metrics.reports import (
    ASK_REPORTER,
    GetNodeReport,
    GetScrapeAge,
    GroupReport,
    NodeReport,
    Reporter,
    ReporterQuery,
    ReporterReply,
    join_share_positions,
    oldest_jobs,
)
from ottla.cluster.metrics.scrape_times import is_first
from ottla.cluster.peers.rpc import PeerRpc
from ottla.common.clock import Clock
from ottla.kraft.metadata.group_controls import pause_of
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import GroupPause
from ottla.kraft.metadata_cache import Metadata
from ottla.retries.core.queue_figures import QueueFigures

TIMEOUT_S = 2.0
FRESH_S = 1.0
"""Several clients, usually two Prometheus servers, share one result."""


class PartitionOffsets(NamedTuple):
    """The readable offsets of a partition: [log_start, high_watermark)."""

    log_start: int
    high_watermark: int
    high_watermark_before: int = -1


class GroupLag(NamedTuple):
    """A group's position in one partition."""

    topic: str
    partition: int
    offset: int
    """The committed offset or the start offset, or -1 if that is unknown."""
    lag: int
    """The records that the group has not finished, or -1 if that is unknown."""
    lag_s: float
    """The age of the next record to read, or -1 if that is unknown."""
    queue: QueueFigures | None = None
    given_up: Sequence[int] = ()
    is_stuck: bool = False
    limit: str = ""
    """As in `PartitionWork`, if jobs are ready."""


class CoordinatedGroup(NamedTuple):
    """A group with its lags. `is_outage` is that of `GroupState`. `retries` and `dead_letters` may be unknown."""

    group_id: str
    coordinator: int
    """The node that coordinates it."""
    members: int
    lags: tuple[GroupLag, ...]
    retries: int | None = 0
    is_outage: bool = False
    uncommitted: Mapping[str, int] = {}
    """By topic, the records in assigned partitions in which the group has never committed. Their lag is unknown."""
    queue: QueueFigures | None = None
    """None unless it uses Consume, Pull or handlers."""
    dead_letters: int | None = None
    may_have_more_dead_letters: bool = False
    pause: GroupPause | None = None
    paused_s: float = 0.0


class QueueFacts(NamedTuple):
    """One group with the oldest of its jobs in progress. pulls_end_in_ms: see `QueueHost`."""

    group: CoordinatedGroup
    jobs: Sequence[Job]
    pulls_end_in_ms: int | None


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
        return await self._join(image, await self._reports(image, None), self._timestamps, None)

    async def collect_queue(self, group: str) -> QueueFacts | None:
        """Ask all unfenced nodes about one group now. Returns None if no coordinator reports it."""
        image = self._metadata.image
        reports = await self._reports(image, group)
        facts = await self._join(image, reports, NextRecordTimestamps(self.reporters, TIMEOUT_S), group)
        if not facts.groups:
            return None
        pulls_end_in_ms = max(
            (each.pulls_end_in_ms for each in reports if each.pulls_end_in_ms is not None), default=None
        )
        return QueueFacts(facts.groups[-1], oldest_jobs(job for each in reports for job in each.jobs), pulls_end_in_ms)

    async def _reports(self, image: MetadataImage, only: str | None) -> list[NodeReport]:
        others = [broker.node_id for broker in image.brokers.values() if not broker.fenced]
        reports = [await self._reporter.report(only)]
        requests = (self._ask(node_id, GetNodeReport(only)) for node_id in others if node_id != reports[0].node_id)
        return reports + [reply.report for reply in await asyncio.gather(*requests) if reply.report is not None]

    async def _join(
        self, image: MetadataImage, reports: Sequence[NodeReport], timestamps: NextRecordTimestamps, only: str | None
    ) -> ClusterFacts:
        offsets = await _offsets(image, reports)
        all_groups = [
            (report.node_id, group, await _positions(image, group, reports))
            for report in reports
            async for group in in_slices(report.groups)
            if only in (None, group.group_id)
        ]
        behind = {
            record: bounds.high_watermark
            async for position in in_slices(position for *_, positions in all_groups for position in positions)
            if (bounds := offsets.get((position.topic, position.partition))) is not None
            for record in position.records_to_look_up(bounds.high_watermark)
        }
        await timestamps.look_up(image, behind)
        groups, records = [], await _records_by_topic(image, offsets)
        by_node = {report.node_id: report for report in reports}

        def counted(node_id: int, topic: str) -> WaitingCount:
            report = by_node.get(node_id) or NodeReport(node_id)
            return WaitingCount(report.dead_letters.get(topic), topic in report.partly_counted)

        for node_id, group, positions in all_groups:
            pause = pause_of(image, group.group_id, now_ms := self._now_wall_ms())
            paused_s = 0.0 if pause is None else max(now_ms - pause.since_ms, 0) / 1000
            topics = group.subscribed or group.share_topics
            expected = expected_topics(group.members, topics, positions, is_paused=pause is not None)
            lags = [self._lag(at, offsets, timestamps, expected) async for at in in_slices(positions)]
            uncommitted = await uncommitted_records(group, records)
            queue = group_figures([lag.queue for lag in lags], has_uncommitted=bool(uncommitted))
            dead = dead_letters_of(group.group_id, image, counted)
            details = group.retries if queue is None else queue.retries, group.is_outage, uncommitted, queue, *dead
            groups.append(
                CoordinatedGroup(group.group_id, node_id, group.members, tuple(lags), *details, pause, paused_s)
            )
        return ClusterFacts(image, offsets, groups)

    def _lag(
        self,
        at: PositionState,
        offsets: Mapping[tuple[str, int], PartitionOffsets],
        timestamps: NextRecordTimestamps,
        expected: Container[str],
    ) -> GroupLag:
        led = offsets.get((at.topic, at.partition))
        lag, lag_s, queue = backlog = measure(at, led and led[:2], timestamps.records, self._now_wall_ms())
        waiting = led and waiting_record(at, backlog, timestamps.records, led.high_watermark_before)
        known = -1 if lag is None else lag, -1.0 if lag_s is None else lag_s
        stuck = is_stuck(at, backlog, waiting, expected)
        limit = at.work.limit if at.work is not None and at.work.has_owner and queue and queue.ready else ""
        return GroupLag(at.topic, at.partition, at.offset, *known, queue, at.given_up, stuck, limit)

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
                offsets = PartitionOffsets(led.log_start, led.high_watermark, led.high_watermark_before)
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
    waiting = {topic: dict(records.get(topic, {})) async for topic in in_slices(group.subscribed)}
    async for position in in_slices(group.positions):
        waiting.get(position.topic, {}).pop(position.partition, None)
    return {topic: sum(partitions.values()) for topic, partitions in waiting.items() if partitions}


async def _positions(image: MetadataImage, group: GroupReport, reports: Sequence[NodeReport]) -> list[PositionState]:
    """Return a group's positions. Those of a share group that no node has reported have the offset -1."""
    if not group.share_topics:
        standing, pending = set(group.standing), set(group.pending)
        committed = [
            PositionState(
                at.topic, at.partition, at.offset, is_pending=index in pending, work=work, is_standing=index in standing
            )
            async for index, (at, work) in in_slices(
                enumerate(zip_longest(group.positions, group.work[: len(group.positions)]))
            )
        ]
        return with_hosted_work(group.group_id, committed, (report.hosted for report in reports))
    stored = await join_share_positions(group.group_id, (report.share_positions for report in reports))
    topics = filter(None, map(image.topic, group.share_topics))
    partitions = ((topic.name, number) for topic in topics for number in topic.partitions)
    return [stored.get(partition) or PositionState(*partition, -1) async for partition in in_slices(partitions)]


def total_lag(lags: Iterable[int | None]) -> int | None:
    """Return the sum of the known lags. None and negative values are unknown.

    Returns None instead of a 0 that would claim that a group has caught up although a lag is unknown, or none is given.
    """
    lags = list(lags)
    known = [lag for lag in lags if lag is not None and lag >= 0]
    return sum(known) if any(known) or 0 < len(known) == len(lags) else None
