"""Collects the partitions that a node leads and the groups that it coordinates, for metrics and for the console."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from functools import cache
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from ottla.cluster.coordination.runtime import CoordinatorRuntime
from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.groups.views import described
from ottla.cluster.metrics.scrape_times import ScrapeTimes
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import RpcMethod
from ottla.cluster.replication.next_record import NextRecord, find_next_record
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.cluster.shares.coordinator import ShareCoordinator
from ottla.errors import OttlaError
from ottla.kraft.metadata_cache import Metadata
from ottla.retries.core import retry_summary

POSITIONS_MAX = 20_000
"""Maximum number of offsets in a report, which must fit into a frame between nodes. Further groups are left out."""
AGES_MAX = 2_000
"""The maximum number of records looked up for one request."""
EarlierOffsets = Callable[[str, str], Sequence[float]]
"""Returns the earlier offsets of a topic and a group, by partition."""


class LedPartition(Struct, frozen=True, array_like=True):
    """The leader's report of a partition."""

    topic: str
    partition: int
    log_start: int
    high_watermark: int
    """The offset after the last readable record."""


class CommittedPosition(Struct, frozen=True, array_like=True):
    """The committed offset of a group in one partition."""

    topic: str
    partition: int
    offset: int


class PositionState(Struct, frozen=True, array_like=True, gc=False):
    """A committed offset, with what the console needs to judge its progress."""

    topic: str
    partition: int
    offset: int
    committed_ms: int = 0
    offset_before: int = -1
    """The offset at the time that trends compare with, or -1 if it is unknown."""
    is_pending: bool = False
    """Whether an open transaction has the next offset."""
    complete_count: int | None = None
    """Only in a share group, where `offset` is the start offset: the later records that are never delivered again."""

    @property
    def progress(self) -> int:
        """The number of offsets that the group has finished with. `offset_before` is an earlier value of it."""
        return self.offset + (self.complete_count or 0)

    def lag(self, log_start: int, high_watermark: int) -> int:
        """Return the records that are left. A stored start offset follows the log's start only when it is loaded."""
        return max(
            high_watermark - (self.progress if self.complete_count is None else max(self.progress, log_start)), 0
        )


SharePositions = dict[str, list[PositionState]]
"""The positions that the share coordinators of one node store, by group. Other nodes may coordinate the groups."""


class GroupState(Struct, frozen=True, array_like=True):
    """A group as its coordinator sees it."""

    group: str
    state: str
    members: int
    positions: list[PositionState]
    retries: int = 0
    """How many records wait for a retry."""
    is_outage: bool = False
    """Whether the group's handlers fail for many keys."""
    subscribed: list[str] = []
    """The existing topics that its members read, and those in which a share group has start offsets."""
    is_share: bool = False
    """The `positions` of a share group come from the `SharePositions` of all nodes."""


class CollectedGroups(NamedTuple):
    """What the coordinators of one node know. left_out: the number of groups beyond POSITIONS_MAX."""

    groups: list[GroupState]
    left_out: int
    share_positions: SharePositions


class GroupReport(Struct, frozen=True, array_like=True):
    """The part of a `GroupState` that is sent for metrics."""

    group_id: str
    members: int
    positions: tuple[CommittedPosition, ...]
    retries: int = 0
    is_outage: bool = False
    share_topics: Sequence[str] = ()
    """The topics of a share group."""
    subscribed: Sequence[str] = ()
    """The topics that the members of a consumer group read."""


class NodeReport(Struct, frozen=True, array_like=True):
    """One node's part of the cluster's metrics."""

    node_id: int
    partitions: tuple[LedPartition, ...] = ()
    groups: tuple[GroupReport, ...] = ()
    dropped: int = 0
    """How many groups did not fit into the report."""
    share_positions: SharePositions = {}


class GetNodeReport(Struct, frozen=True, tag="report"):
    """Request a NodeReport."""


class GetScrapeAge(Struct, frozen=True, tag="scraped"):
    """Request the seconds since the node was last scraped with `?from=one` (`scrape_times`)."""


class GetRecordTimestamps(Struct, frozen=True, tag="ages"):
    """Request the timestamps of the records at these positions, in order; -1 where there is none."""

    positions: tuple[CommittedPosition, ...]


class ReporterReply(Struct, frozen=True):
    """A node's answer. Each field belongs to one request; the default means that the node knows nothing."""

    report: NodeReport | None = None
    scrape_age_s: float | None = None
    timestamps_ms: Sequence[int] = ()
    """Unused. A node of release 0.4.0 sends it beside `next_records`."""
    next_records: Sequence[NextRecord] = ()


ReporterQuery = GetNodeReport | GetScrapeAge | GetRecordTimestamps
ASK_REPORTER: RpcMethod[ReporterQuery, ReporterReply] = RpcMethod(
    "Reporter", ReporterQuery, ReporterReply, TrafficClass.CONTROL
)
"""Sent to any node."""


class Reporter:
    """Reports the state of this node, in steps that yield to the event loop."""

    def __init__(
        self,
        node_id: int,
        replicas: ReplicaManager,
        coordinators: Coordinators,
        share_coordinators: CoordinatorRuntime[ShareCoordinator],
        metadata: Metadata,
    ) -> None:
        self.node_id = node_id
        self.scrapes = ScrapeTimes()
        self._replicas = replicas
        self._coordinators = coordinators
        self._share_coordinators = share_coordinators
        self._metadata = metadata

    async def handle_rpc(self, query: ReporterQuery) -> ReporterReply:
        """Answer another node."""
        match query:
            case GetNodeReport():
                return ReporterReply(report=await self.report())
            case GetScrapeAge():
                return ReporterReply(scrape_age_s=self.scrapes.ago_s(asyncio.get_running_loop().time()))
            case GetRecordTimestamps(positions):
                return ReporterReply(next_records=await self._next_records(positions))

    async def report(self) -> NodeReport:
        """Return the partitions that this node leads and the groups that it coordinates."""
        partitions = [_led(partition) async for partition in in_slices(list(self._replicas.led()))]
        groups, left_out, share_positions = await self.collect_groups(lambda _topic, _group: ())
        reports = []
        async for group in in_slices(groups, 10):
            positions = [
                CommittedPosition(at.topic, at.partition, at.offset) async for at in in_slices(group.positions)
            ]
            topics = (group.subscribed, ()) if group.is_share else ((), group.subscribed)
            reports.append(
                GroupReport(group.group, group.members, tuple(positions), group.retries, group.is_outage, *topics)
            )
        return NodeReport(self.node_id, tuple(partitions), tuple(reports), left_out, share_positions)

    async def collect_groups(self, earlier_offsets: EarlierOffsets) -> CollectedGroups:
        """Return the groups that this node coordinates, and the positions of share groups that it stores."""
        groups, entries, left_out = [], 0, 0
        async for coordinator, group in in_slices(coordinated_groups(self._coordinators.shards()), 10):
            if entries > POSITIONS_MAX:
                left_out += 1
                continue
            groups.append(await self._group(coordinator, group, earlier_offsets))
            entries += 1 + len(group) // 100 + len(groups[-1].positions) + len(groups[-1].subscribed)
        share_positions: SharePositions = {}
        earlier_offsets = cache(earlier_offsets)
        async for group, position in self.share_positions():
            if entries > POSITIONS_MAX:
                # The lag in the other partitions is shown as unknown.
                break
            entries += 1 if group in share_positions else 2 + len(group) // 100
            earlier = offset_in(earlier_offsets(position.topic, group), position.partition)
            share_positions.setdefault(group, []).append(replace(position, offset_before=earlier))
        return CollectedGroups(groups, left_out, share_positions)

    async def share_positions(self) -> AsyncIterator[tuple[str, PositionState]]:
        """Yield the group and the position of each snapshot that this node stores for an existing topic."""
        for shard in self._share_coordinators.shards():
            snapshots = list(shard.machine.snapshots.items()) if shard.is_loaded else []
            async for (group, topic_id, number), snapshot in in_slices(snapshots, 10):
                if (topic := self._metadata.image.topics_by_id.get(topic_id)) is not None:
                    position = topic.name, number, snapshot.start_offset, snapshot.written_wall_ms
                    yield group, PositionState(*position, complete_count=snapshot.complete_count)

    async def _group(self, coordinator: Coordinator, group: str, earlier_offsets: EarlierOffsets) -> GroupState:
        before: dict[str, Sequence[float]] = {}
        positions, summaries = [], []
        pending = coordinator.offsets.unstable(group)
        async for (topic, partition), at in in_slices(list(coordinator.offsets.of(group).items())):
            if topic not in before:
                before[topic] = earlier_offsets(topic, group)
            earlier = offset_in(before[topic], partition)
            positions.append(
                PositionState(topic, partition, at.offset, at.committed_wall_ms, earlier, (topic, partition) in pending)
            )
            if at.metadata:
                summaries.append(retry_summary.read(at.metadata))
        retries, state = retry_summary.total(summaries), described(coordinator, group).state
        kind = coordinator.groups.kind_of(group)
        members = kind.member_count(group)
        image, topics = self._metadata.image, kind.subscribed_topics(group)
        if (share := coordinator.groups.share.groups.get(group)) is not None:
            topics |= {topic.name for key, topic in share.committed.topics.items() if key in image.topics_by_id}
        return GroupState(
            group=group,
            state=state,
            members=members,
            positions=positions,
            retries=retries.waiting,
            is_outage=retries.is_outage,
            subscribed=sorted(topics & image.topics_by_name.keys()),
            is_share=share is not None,
        )

    async def _next_records(self, positions: Sequence[CommittedPosition]) -> list[NextRecord]:
        led = {
            (partition.topic, partition.identity.partition): partition
            async for partition in in_slices(list(self._replicas.led()))
        }
        # The positions share the reads, so that the answer is in time. The next request continues a longer search.
        reads = 3 + 100 // max(len(positions), 1)
        return [await _next_record(led.get((at.topic, at.partition)), at.offset, reads) for at in positions[:AGES_MAX]]


def coordinated_groups(shards: list[CoordinatorShard[Coordinator]]) -> Iterator[tuple[Coordinator, str]]:
    """Yield each group of the shards that are loaded, with its coordinator."""
    for shard in shards:
        try:
            coordinator = shard.require_loaded()
        except OttlaError:
            # The shard is loading or moving to another node.
            continue
        for group in coordinator.group_ids():
            yield coordinator, group


async def join_share_positions(group: str, reports: Iterable[SharePositions]) -> dict[tuple[str, int], PositionState]:
    """Return a share group's positions by topic and partition. If two nodes report one, the later report counts."""
    positions = (position for report in reports for position in report.get(group, ()))
    return {(position.topic, position.partition): position async for position in in_slices(positions)}


def offset_in(sample: Sequence[float], partition: int) -> int:
    """Return a partition's offset in a sample of its topic, or -1."""
    return int(sample[partition]) if 0 <= partition < len(sample) else -1


def _led(partition: Partition) -> LedPartition:
    number = partition.identity.partition
    start = partition.start_offset
    return LedPartition(partition.topic, number, start, partition.high_watermark)


async def _next_record(partition: Partition | None, offset: int, reads_max: int) -> NextRecord:
    try:
        return NextRecord(offset) if partition is None else await find_next_record(partition, offset, reads_max)
    except OttlaError:
        return NextRecord(offset)
