"""Finds the timestamps of the records that groups read next, which give their lag in time."""

import asyncio
from collections.abc import Sequence

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.metrics.reports import AGES_MAX, CommittedPosition, GetRecordTimestamps, ReporterQuery, ReporterReply
from ottla.cluster.peers.rpc import RpcEndpoint
from ottla.kraft.metadata.image import MetadataImage


class NextRecordTimestamps:
    """Asks the leaders for timestamps. A group that makes no progress costs only one lookup."""

    def __init__(self, reporters: RpcEndpoint[ReporterQuery, ReporterReply], timeout_s: float) -> None:
        self._reporters = reporters
        self._timeout_s = timeout_s
        self.written_ms: dict[CommittedPosition, int] = {}
        """The result of the last lookup; -1 where there is no record."""

    async def look_up(self, image: MetadataImage, behind: Sequence[CommittedPosition]) -> None:
        """Look up the timestamps of the records at these positions."""
        known = self.written_ms
        self.written_ms = {each: known[each] for each in behind if each in known}
        by_leader: dict[int, list[CommittedPosition]] = {}
        async for each in in_slices(behind):
            partition = image.partition(each.topic, each.partition)
            if each not in known and partition is not None:
                by_leader.setdefault(partition.leader, []).append(each)
        await asyncio.gather(*(self._look_up_at(*each) for each in by_leader.items()))

    async def _look_up_at(self, leader: int, positions: Sequence[CommittedPosition]) -> None:
        question = GetRecordTimestamps(tuple(positions[:AGES_MAX]))
        if found := await self._reporters.call_or_none(leader, question, self._timeout_s):
            self.written_ms.update(zip(question.positions, found.timestamps_ms, strict=False))
