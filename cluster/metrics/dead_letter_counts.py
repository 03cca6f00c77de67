"""Counts the dead letters that wait for a decision, reading as little as `open_numbers.py` allows."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.errors import OttlaError
from ottla.kraft.metadata.image import MetadataImage
from ottla.records.stream import decode_batches
from ottla.retries import topic_names
from ottla.retries.core.dead_letter_records import read
from ottla.retries.core.open_numbers import OpenNumbers, longer_piece
from ottla.storage.disk_reads import read_without_blocking

READ_BYTES = 256 << 10
UNPACKED_BYTES_MAX = 2 << 20
ENOUGH = 50_000
"""With this many open dead letters, older records are not read. It also limits the ranges that are kept."""
BEHIND_MAX = 20_000
"""After so many new records, counting begins again at the end. They may all be decided, or arrive faster than they are
read."""


class WaitingCount(NamedTuple):
    """The dead letters that wait. None is unknown."""

    total: int | None = None
    is_lower_bound: bool = False


class DeadLetterCount:
    """Follows one dead-letter topic on its leader. It reads only when somebody asks for the count."""

    def __init__(self, partition: Partition) -> None:
        self._partition = partition
        self._counted = self._piece(partition.high_watermark)
        self._longer: OpenNumbers | None = None
        """It replaces `_counted` when it has reached the end. Until then, it may lack decisions."""
        self._is_unreadable = False

    @property
    def waiting(self) -> WaitingCount:
        """The count is unknown until a piece is read to the end."""
        counted = self._counted
        counted.on_deleted(self._partition.log.local_start_offset)
        if counted.read_to < self._partition.high_watermark or not (counted.is_whole or counted.numbers.count):
            return WaitingCount()
        return WaitingCount(counted.numbers.count, not counted.is_whole)

    def _piece(self, too_short_from: int) -> OpenNumbers:
        start = self._partition.log.local_start_offset
        return OpenNumbers(start, longer_piece(start, self._partition.high_watermark, too_short_from))

    def _next_to_read(self) -> OpenNumbers | None:
        start, end = self._partition.log.local_start_offset, self._partition.high_watermark
        if self._longer is not None and self._longer.read_to >= end:
            self._counted, self._longer = self._longer, None
        counted = self._counted
        if end - counted.read_to > BEHIND_MAX:
            self._counted = counted = self._piece(end)
        counted.on_deleted(start)
        if counted.read_to < end:
            return counted
        if counted.is_whole or counted.numbers.count >= ENOUGH:
            self._longer = None
            return None
        self._longer = self._longer or self._piece(counted.first)
        self._longer.on_deleted(start)
        return self._longer

    async def read_more(self) -> bool:
        """Read the next READ_BYTES. Returns False if there is nothing to read."""
        if self._is_unreadable or (piece := self._next_to_read()) is None:
            return False
        try:
            fetched = await read_without_blocking(
                partial(self._partition.read_to_high_watermark, piece.read_to, READ_BYTES)
            )
            async for record in in_slices(decode_batches(bytes(fetched.batches), max_bytes=UNPACKED_BYTES_MAX)):
                if record.offset >= piece.read_to:
                    piece.read(record.offset, read(*record))
        except OttlaError:
            # The count stays unknown. The page of the dead letters reads the topic itself, and shows the error.
            self._is_unreadable = True
            return False
        piece.keep_only_count(ENOUGH)
        piece.read_to = max(piece.read_to, fetched.next_offset)
        return True


class DeadLetterCounts:
    """Follows the dead-letter topics that this node leads."""

    def __init__(self, replicas: ReplicaManager) -> None:
        self._replicas = replicas
        self._counts: dict[tuple[Partition, int], DeadLetterCount] = {}
        self._reading = asyncio.Lock()

    async def count_waiting(self, reads_max: int, group: str | None = None) -> dict[str, WaitingCount]:
        """Return `DeadLetterCount.waiting` by topic, for one group or all. A later call reads on where this ends."""
        async with self._reading:
            led = [
                (partition, partition.leader_epoch)
                async for partition in in_slices(list(self._replicas.led()))
                if partition.topic.endswith(f".{topic_names.DEAD_LETTERS}") and not partition.identity.partition
            ]
            self._counts = {key: self._counts.get(key) or DeadLetterCount(key[0]) for key in led}
            only = None if group is None else topic_names.dead_letters(group)
            counts = {key[0].topic: count for key, count in self._counts.items() if only in (None, key[0].topic)}
            for count in counts.values():
                while reads_max and await count.read_more():
                    reads_max -= 1
            return {topic: count.waiting async for topic, count in in_slices(counts.items())}


def dead_letters_of(group: str, image: MetadataImage, reported: Callable[[int, str], WaitingCount]) -> WaitingCount:
    """Return a group's dead letters that wait. `reported` takes a node and a topic."""
    topic = topic_names.dead_letters(group)
    partition = image.partition(topic, 0)
    return WaitingCount(0) if partition is None else reported(partition.leader, topic)
