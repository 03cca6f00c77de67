"""Finds the records that groups read next, which give their lag in time, and tell whether any record is left."""

import asyncio
from collections.abc import Mapping, Sequence

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.metrics.positions import CommittedPosition
from ottla.cluster.metrics.reports import AGES_MAX, GetRecordTimestamps, ReporterQuery, ReporterReply
from ottla.cluster.peers.rpc import RpcEndpoint
from ottla.cluster.replication.next_record import NextRecord
from ottla.kraft.metadata.image import MetadataImage


class NextRecordTimestamps:
    """Asks the leaders for the next records. A group that makes no progress costs only one lookup."""

    def __init__(self, reporters: RpcEndpoint[ReporterQuery, ReporterReply], timeout_s: float) -> None:
        self._reporters = reporters
        self._timeout_s = timeout_s
        self.records: dict[CommittedPosition, NextRecord] = {}
        """The result of the last lookup."""

    async def look_up(self, image: MetadataImage, behind: Mapping[CommittedPosition, int]) -> None:
        """Look up the records at these positions.

        Args:
            behind: Each with the high watermark of its partition.
        """
        known, self.records = self.records, {}
        by_leader: dict[int, list[CommittedPosition]] = {}
        async for position, high_watermark in in_slices(behind.items()):
            record = self.records[position] = known.get(position) or NextRecord(position.offset)
            partition = image.partition(position.topic, position.partition)
            may_change = record.is_open or (record.timestamp_ms < 0 and record.offset < high_watermark)
            if may_change and partition is not None:
                by_leader.setdefault(partition.leader, []).append(position)
        await asyncio.gather(
            *(self._look_up_at(leader, positions[:AGES_MAX]) for leader, positions in by_leader.items())
        )

    async def _look_up_at(self, leader: int, positions: Sequence[CommittedPosition]) -> None:
        # Each search continues where the last one has ended.
        starts = tuple(CommittedPosition(at.topic, at.partition, self.records[at].offset) for at in positions)
        if reply := await self._reporters.call_or_none(leader, GetRecordTimestamps(starts), self._timeout_s):
            self.records.update(zip(positions, reply.next_records, strict=False))
