"""Collects the partitions that a node leads and the groups that it coordinates, for metrics and for the console."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from functools import cache
from heapq import nsmallest
from typing import NamedTuple, Protocol

from msgspec import Struct
from msgspec.structs import replace

from ottla.cluster.coordination.runtime import CoordinatorRuntime
from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.groups.views import described
from ottla.cluster.metrics.dead_letter_counts import DeadLetterCounts
from ottla.cluster.metrics.positions import STUCK_S, CommittedPosition, HostedGroups, Job, PositionState
from ottla.cluster.metrics.scrape_times import ScrapeTimes
from ottla.cluster.metrics.stored_retries import StoredRetries
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import RpcMethod
from ottla.cluster.replication.next_record import NextRecord, find_next_record
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.cluster.shares.core.coordinator import ShareCoordinator
from ottla.common.clock import Clock
from ottla.errors import OttlaError
from ottla.kraft.metadata_cache import Metadata
from ottla.retries import topic_names
from ottla.retries.core import resets, retry_summary
from ottla.retries.core.partition_work import CALLS_MAX, PartitionWork, calls_in, finished_count, work_in
from ottla.retries.core.queue_figures import without_owner

POSITIONS_MAX = 20_000
"""Maximum number of offsets in a report, which must fit into a frame between nodes. Further groups are left out."""
AGES_MAX = 2_000
"""The maximum number of records looked up for one request."""
DEAD_LETTER_READS = 32
"""The reads of dead-letter topics for one `NodeReport`."""
EarlierOffsets = Callable[[str, str], Sequence[float]]
"""Returns the earlier offsets of a topic and a group, by partition."""


class LedPartition(Struct, frozen=True, array_like=True):
    """The leader's report of a partition."""

    topic: str
    partition: int
    log_start: int
    high_watermark: int
    """The offset after the last readable record."""
    high_watermark_before: int = -1
    """That of STUCK_S ago, if it is known."""


SharePositions = dict[str, list[PositionState]]
"""The positions that the share coordinators of one node store, by group. Other nodes may coordinate the groups."""


class GroupState(Struct, frozen=True, array_like=True):
    """A group as its coordinator sees it."""

    group: str
    state: str
    members: int
    positions: list[PositionState]
    retries: int = 0
    """How many records are in the retry logs."""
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
    hosted: HostedGroups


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
    work: Sequence[PartitionWork] = ()
    """In a queue, the `PositionState.work` of each position."""
    standing: Sequence[int] = ()
    pending: Sequence[int] = ()
    """The indexes of the positions with `PositionState.is_standing` and `is_pending`."""


class NodeReport(Struct, frozen=True, array_like=True):
    """One node's part of the cluster's metrics."""

    node_id: int
    partitions: tuple[LedPartition, ...] = ()
    groups: tuple[GroupReport, ...] = ()
    dropped: int = 0
    """How many groups did not fit into the report."""
    share_positions: SharePositions = {}
    hosted: HostedGroups = {}
    dead_letters: dict[str, int | None] = {}
    """The dead letters that wait, by the topics that it leads."""
    jobs: Sequence[Job] = ()
    pulls_end_in_ms: int | None = None
    """This and `jobs` are only in the report of a single group. See `QueueHost`."""
    partly_counted: tuple[str, ...] = ()
    """The topics for which `dead_letters` is a lower bound."""


class GetNodeReport(Struct, frozen=True, tag="report"):
    """Request a NodeReport."""

    group: str | None = None
    """Leave out all other groups. An earlier release reports them anyway."""


class GetScrapeAge(Struct, frozen=True, tag="scraped"):
    """Request the seconds since the node was last scraped with `?from=one` (`scrape_times`)."""


class GetRecordTimestamps(Struct, frozen=True, tag="ages"):
    """Request the timestamps of the records at these positions, in order; -1 where there is none."""

    positions: tuple[CommittedPosition, ...]


class ReporterReply(Struct, frozen=True):
    """A node's answer. Each field belongs to one request; the default means that the node knows nothing."""

    report: NodeReport | None = None
    scrape_age_s: float | None = None
    next_records: Sequence[NextRecord] = ()


ReporterQuery = GetNodeReport | GetScrapeAge | GetRecordTimestamps
ASK_REPORTER: RpcMethod[ReporterQuery, ReporterReply] = RpcMethod(
    "Reporter", ReporterQuery, ReporterReply, TrafficClass.CONTROL
)
"""Sent to any node."""


class QueueHost(Protocol):
    """Reads groups for the clients of Consume and Pull."""

    async def hosted_work(self, group: str | None) -> HostedGroups:
        """Return the work of one group, or with None of all."""
        ...

    async def hosted_jobs(self, group: str) -> list[Job]:
        """Return the oldest jobs that clients have got from this node."""
        ...

    def pulls_end_in_ms(self, group: str) -> int | None:
        """Return when the member for Pull leaves the group unless a worker calls; None while a pull waits."""
        ...


class History(Protocol):
    """Knows earlier offsets by partition. A sample is empty if there is none."""

    def progress_at(self, topic: str, group: str, at_s: int) -> Sequence[float]:
        """Return a group's `PositionState.progress`."""
        ...

    def high_watermarks_at(self, topic: str, at_s: int) -> Sequence[float]:
        """Return a topic's high watermarks."""
        ...


class Reporter:
    """Reports the state of this node, in steps that yield to the event loop."""

    def __init__(
        self,
        node_id: int,
        replicas: ReplicaManager,
        coordinators: Coordinators,
        share_coordinators: CoordinatorRuntime[ShareCoordinator],
        metadata: Metadata,
        queues: QueueHost,
        clock: Clock,
    ) -> None:
        self.node_id = node_id
        self.scrapes = ScrapeTimes()
        self.history: History | None = None
        """The console's sampler, if the node has one."""
        self.dead_letters = DeadLetterCounts(replicas)
        self._stored_retries = StoredRetries(replicas, metadata)
        self._queues = queues
        self._clock = clock
        self._replicas = replicas
        self._coordinators = coordinators
        self._share_coordinators = share_coordinators
        self._metadata = metadata

    async def handle_rpc(self, query: ReporterQuery) -> ReporterReply:
        """Answer another node."""
        match query:
            case GetNodeReport(group):
                return ReporterReply(report=await self.report(group))
            case GetScrapeAge():
                return ReporterReply(scrape_age_s=self.scrapes.ago_s(asyncio.get_running_loop().time()))
            case GetRecordTimestamps(positions):
                return ReporterReply(next_records=await self._next_records(positions))

    async def report(self, only: str | None = None) -> NodeReport:
        """Return the partitions that this node leads and the groups that it coordinates, or `only` one group."""
        counts = await self.dead_letters.count_waiting(DEAD_LETTER_READS, only)
        history, before_s = self.history, self._clock.wall_ms() // 1000 - STUCK_S
        ends = cache(lambda topic: history.high_watermarks_at(topic, before_s) if history else ())
        partitions = [_led(each, ends(each.topic)) async for each in in_slices(list(self._replicas.led()))]
        groups, left_out, share_positions, hosted = await self.collect_groups(before_s, only)
        reports = []
        async for group in in_slices(groups):
            positions = [
                CommittedPosition(at.topic, at.partition, at.offset) async for at in in_slices(group.positions)
            ]
            shared, read = (group.subscribed, ()) if group.is_share else ((), group.subscribed)
            work = [at.work for at in group.positions if at.work is not None]
            standing = [index for index, at in enumerate(group.positions) if at.is_standing]
            pending = [index for index, at in enumerate(group.positions) if at.is_pending]
            state = group.group, group.members, tuple(positions), group.retries, group.is_outage
            reports.append(GroupReport(*state, shared, read, work, standing, pending))
        report = NodeReport(
            self.node_id,
            tuple(partitions),
            tuple(reports),
            left_out,
            share_positions,
            hosted,
            dead_letters={topic: waiting.total for topic, waiting in counts.items()},
            partly_counted=tuple(topic for topic, waiting in counts.items() if waiting.is_lower_bound),
        )
        if only is None:
            return report
        jobs = oldest_jobs([*await self._queues.hosted_jobs(only), *await self._jobs_of_handlers(only)])
        return replace(report, jobs=jobs, pulls_end_in_ms=self._queues.pulls_end_in_ms(only))

    async def _jobs_of_handlers(self, group: str) -> list[Job]:
        jobs: list[Job] = []
        for coordinator, _ in coordinated_groups(self._coordinators.shards(), group):
            topics = coordinator.groups.kind_of(group).subscribed_topics(group)
            async for (topic, partition), at in in_slices(list(coordinator.offsets.of(group).items())):
                calls = calls_in(at.metadata) if topic in topics else ()
                jobs = oldest_jobs(
                    [*jobs, *(Job(topic, partition, offset, nth, at_ms) for at_ms, offset, nth in calls)]
                )
        return jobs

    async def collect_groups(self, before_s: int, only: str | None = None) -> CollectedGroups:
        """Return the groups that this node coordinates or reads, and the positions of share groups that it stores.

        before_s: The time that their progress is compared with.
        """

        def earlier_offsets(topic: str, group: str) -> Sequence[float]:
            return self.history.progress_at(topic, group, before_s) if self.history else ()

        groups, entries, left_out = [], 0, 0
        async for coordinator, group in in_slices(coordinated_groups(self._coordinators.shards(), only)):
            if entries > POSITIONS_MAX:
                left_out += 1
                continue
            groups.append(await self._group(coordinator, group, earlier_offsets))
            entries += 1 + len(group) // 100 + len(groups[-1].positions) + len(groups[-1].subscribed)
        share_positions: SharePositions = {}
        earlier_shares, now_ms = cache(earlier_offsets), self._clock.wall_ms()
        async for group, position in self.share_positions(only):
            if entries > POSITIONS_MAX:
                # The lag in the other partitions is shown as unknown.
                break
            entries += 1 if group in share_positions else 2 + len(group) // 100
            earlier = offset_in(earlier_shares(position.topic, group), position.partition)
            share_positions.setdefault(group, []).append(position.with_earlier_offset(earlier, now_ms))
        hosted = await self._queues.hosted_work(only)
        room = max(POSITIONS_MAX - sum(map(len, hosted.values())), 0) // 2
        async for stored in in_slices((await self._stored_retries.stored_work(self._clock.wall_ms(), only))[:room]):
            hosted.setdefault(f"{stored.topic.partition('.')[0]}.", []).append(stored)
        return CollectedGroups(groups, left_out, share_positions, hosted)

    async def share_positions(self, only: str | None = None) -> AsyncIterator[tuple[str, PositionState]]:
        """Yield the group and the position of each snapshot that this node stores for an existing topic."""
        for shard in self._share_coordinators.shards():
            snapshots = list(shard.machine.snapshots.items()) if shard.is_loaded else []
            async for (group, topic_id, number), snapshot in in_slices(snapshots):
                if only in (None, group) and (topic := self._metadata.image.topics_by_id.get(topic_id)) is not None:
                    position = topic.name, number, snapshot.start_offset, snapshot.written_wall_ms
                    given_up = () if only is None else snapshot.given_up
                    yield group, PositionState(*position, complete_count=snapshot.complete_count, given_up=given_up)

    async def _group(self, coordinator: Coordinator, group: str, earlier_offsets: EarlierOffsets) -> GroupState:
        before: dict[str, Sequence[float]] = {}
        positions, summaries = [], []
        pending = coordinator.offsets.unstable(group)
        kind = coordinator.groups.kind_of(group)
        members, state = kind.member_count(group), described(coordinator, group).state
        image, topics = self._metadata.image, kind.subscribed_topics(group)
        commits = list(coordinator.offsets.of(group).items())
        is_queue = any(resets.continued(at.offset, at.metadata) is not None for _, at in commits if at.metadata)
        if not (is_queue or members):
            # After a replay, only its retry logs show that a group is a queue.
            sources = {topic for (topic, _), _ in commits}
            is_queue = any(topic_names.retry_log(group, topic) in image.topics_by_name for topic in sources)
        async for (topic, partition), at in in_slices(commits):
            if topic not in before:
                before[topic] = earlier_offsets(topic, group)
            earlier = offset_in(before[topic], partition)
            finished = work = None
            if is_queue:
                finished = finished_count(at.offset, at.metadata)
                work = work_in(at.offset, at.metadata)
                if work is None:
                    work = PartitionWork(at.offset, finished, oldest=at.offset)
                    if topic not in topics:
                        work = self._after_reset(work, topic_names.retry_log(group, topic), partition)
                elif topic not in topics:
                    work = without_owner(work, self._clock.wall_ms())
            is_pending = (topic, partition) in pending
            position = PositionState(topic, partition, at.offset, at.committed_wall_ms, -1, is_pending, finished, work)
            positions.append(position.with_earlier_offset(earlier, self._clock.wall_ms()))
            if at.metadata:
                summaries.append(retry_summary.read(at.metadata))
        retries = retry_summary.total(summaries)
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

    def _after_reset(self, work: PartitionWork, retry_log: str, partition: int) -> PartitionWork:
        """Return the work of a partition that nobody reads. Only the leader of its retry log knows the retries."""
        has_retry_log = self._metadata.image.partition(retry_log, partition) is not None
        return replace(work, in_progress=0, retrying=None if has_retry_log else 0, has_owner=False)

    async def _next_records(self, positions: Sequence[CommittedPosition]) -> list[NextRecord]:
        led = {
            (partition.topic, partition.identity.partition): partition
            async for partition in in_slices(list(self._replicas.led()))
        }
        # The positions share the reads, so that the answer is in time. The next request continues a longer search.
        reads = 3 + 100 // max(len(positions), 1)
        return [await _next_record(led.get((at.topic, at.partition)), at.offset, reads) for at in positions[:AGES_MAX]]


def coordinated_groups(
    shards: list[CoordinatorShard[Coordinator]], only: str | None = None
) -> Iterator[tuple[Coordinator, str]]:
    """Yield each group of the shards that are loaded, or `only` one, with its coordinator."""
    for shard in shards:
        try:
            coordinator = shard.require_loaded()
        except OttlaError:
            # The shard is loading or moving to another node.
            continue
        for group in coordinator.group_ids():
            if only in (None, group):
                yield coordinator, group


def oldest_jobs(jobs: Iterable[Job]) -> list[Job]:
    """Return the jobs that a list shows: those that have been in progress longest, oldest first."""
    return nsmallest(CALLS_MAX, jobs, key=lambda job: (job.began_ms, job.topic, job.partition, job.offset))


async def join_share_positions(group: str, reports: Iterable[SharePositions]) -> dict[tuple[str, int], PositionState]:
    """Return a share group's positions by topic and partition. If two nodes report one, the later report counts."""
    positions = (position for report in reports for position in report.get(group, ()))
    return {(position.topic, position.partition): position async for position in in_slices(positions)}


def offset_in(sample: Sequence[float], partition: int) -> int:
    """Return a partition's offset in a sample of its topic, or -1."""
    return int(sample[partition]) if 0 <= partition < len(sample) else -1


def _led(partition: Partition, earlier_ends: Sequence[float]) -> LedPartition:
    number = partition.identity.partition
    start = partition.start_offset
    return LedPartition(partition.topic, number, start, partition.high_watermark, offset_in(earlier_ends, number))


async def _next_record(partition: Partition | None, offset: int, reads_max: int) -> NextRecord:
    try:
        return NextRecord(offset) if partition is None else await find_next_record(partition, offset, reads_max)
    except OttlaError:
        return NextRecord(offset)
