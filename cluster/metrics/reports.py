"""Reports that nodes exchange for metrics: the partitions each one leads and the groups it coordinates."""

import asyncio
from collections.abc import Iterable, Sequence

from msgspec import Struct

from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.groups.coordinator import Coordinator
from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.groups.views import members_count
from ottla.cluster.metrics.scrape_times import ScrapeTimes
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import RpcMethod
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.errors import OttlaError
from ottla.records.batch import parse_header
from ottla.retries.core import retry_summary

POSITIONS_MAX = 20_000
"""Maximum number of offsets in a report, which must fit into a frame between nodes. Further groups are left out."""
AGES_MAX = 2_000
"""The maximum number of records looked up for one request."""


class LedPartition(Struct, frozen=True, array_like=True):
    """The leader's report of a partition.

    high_watermark: the offset after the last readable record.
    """

    topic: str
    partition: int
    log_start: int
    high_watermark: int


class CommittedPosition(Struct, frozen=True, array_like=True):
    """The committed offset of a group in one partition."""

    topic: str
    partition: int
    offset: int


class GroupReport(Struct, frozen=True, array_like=True):
    """One group. members: the current number of members. retries: records that wait for a retry. is_outage: the group's
    handlers fail for most keys.
    """

    group_id: str
    members: int
    positions: tuple[CommittedPosition, ...]
    retries: int = 0
    is_outage: bool = False


class NodeReport(Struct, frozen=True, array_like=True):
    """One node's part of the cluster. dropped: the number of groups left out."""

    node_id: int
    partitions: tuple[LedPartition, ...] = ()
    groups: tuple[GroupReport, ...] = ()
    dropped: int = 0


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


ReporterQuery = GetNodeReport | GetScrapeAge | GetRecordTimestamps
ASK_REPORTER: RpcMethod[ReporterQuery, ReporterReply] = RpcMethod(
    "Reporter", ReporterQuery, ReporterReply, TrafficClass.CONTROL
)
"""Sent to any node."""


class Reporter:
    """Reports the state of this node, in steps that yield to the event loop."""

    def __init__(self, node_id: int, replicas: ReplicaManager, coordinators: Coordinators) -> None:
        self.node_id = node_id
        self.scrapes = ScrapeTimes()
        self._replicas = replicas
        self._coordinators = coordinators

    async def handle_rpc(self, question: ReporterQuery) -> ReporterReply:
        """Answer another node."""
        match question:
            case GetNodeReport():
                return ReporterReply(report=await self.report())
            case GetScrapeAge():
                return ReporterReply(scrape_age_s=self.scrapes.ago_s(asyncio.get_running_loop().time()))
            case GetRecordTimestamps(positions):
                return ReporterReply(timestamps_ms=await self.ages(positions))

    async def report(self) -> NodeReport:
        """Return the partitions that this node leads and the groups that it coordinates."""
        partitions = [_led(each) async for each in in_slices(list(self._replicas.led()))]
        groups: list[GroupReport] = []
        positions = dropped = 0
        for shard in self._coordinators.shards():
            for group_id in _group_ids(shard):
                if positions > POSITIONS_MAX:
                    dropped += 1
                    continue
                groups.append(await _group(shard, group_id))
                positions += 1 + len(groups[-1].positions)
                await asyncio.sleep(0)
        return NodeReport(self.node_id, tuple(partitions), tuple(groups), dropped)

    async def ages(self, positions: Iterable[CommittedPosition]) -> list[int]:
        """Return the timestamps of records in milliseconds since the Unix epoch."""
        led = {(each.topic, each.identity.partition): each async for each in in_slices(list(self._replicas.led()))}
        found = []
        for each in tuple(positions)[:AGES_MAX]:
            partition = led.get((each.topic, each.partition))
            found.append(-1 if partition is None else _timestamp_ms(partition, each.offset))
            await asyncio.sleep(0)
        return found


def _led(partition: Partition) -> LedPartition:
    number = partition.identity.partition
    start = partition.log.log_start_offset
    return LedPartition(partition.topic, number, start, partition.high_watermark)


def _group_ids(shard: CoordinatorShard[Coordinator]) -> list[str]:
    try:
        return shard.require_loaded().group_ids()
    except OttlaError:
        # The shard is loading or moving to another node.
        return []


async def _group(shard: CoordinatorShard[Coordinator], group_id: str) -> GroupReport:
    offsets = shard.machine.offsets.of(group_id)
    positions = [CommittedPosition(*where, at.offset) async for where, at in in_slices(list(offsets.items()))]
    retries = retry_summary.total([retry_summary.read(at.metadata) for at in offsets.values() if at.metadata])
    members = members_count(shard.machine, group_id)
    return GroupReport(group_id, members, tuple(positions), retries.waiting, retries.is_outage)


def _timestamp_ms(partition: Partition, offset: int) -> int:
    """Return the timestamp of the first record in the batch that contains the offset."""
    try:
        start = max(offset, partition.log.log_start_offset)
        read = partition.read(start, 1, end_offset=partition.high_watermark)
    except OttlaError:
        return -1
    return parse_header(read.batches).base_timestamp if len(read.batches) else -1
