"""Counts the dead letters that wait for a decision, by reading each record of a dead-letter topic once."""

import asyncio
from collections.abc import Callable
from functools import partial

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.errors import OttlaError
from ottla.kraft.metadata.image import MetadataImage
from ottla.records.record import Record
from ottla.records.stream import decode_batches
from ottla.retries import topic_names
from ottla.retries.core.dead_letter_records import DeadLetterDecision, DeadLetterVerdict, read
from ottla.storage.disk_reads import read_without_blocking

READ_BYTES = 256 << 10
UNPACKED_BYTES_MAX = 2 << 20
OFFSETS_MAX = 200_000
"""A longer topic is not counted. Each offset takes one byte."""


class DeadLetterCount:
    """Follows one dead-letter topic on its leader. It reads only when somebody asks for the count."""

    def __init__(self, partition: Partition) -> None:
        self._partition = partition
        self._start = partition.log.local_start_offset
        self._waiting = bytearray()
        self._is_unreadable = False

    @property
    def is_behind(self) -> bool:
        """Whether there are records to read."""
        partition = self._partition
        is_countable = not self._is_unreadable and partition.high_watermark - self._log_start <= OFFSETS_MAX
        return is_countable and max(self._end, self._log_start) < partition.high_watermark

    @property
    def waiting(self) -> int | None:
        """The number of dead letters that wait; None until the whole topic is read."""
        self._drop_deleted()
        return self._waiting.count(1) if self._end >= self._partition.high_watermark else None

    @property
    def _end(self) -> int:
        return self._start + len(self._waiting)

    @property
    def _log_start(self) -> int:
        return self._partition.log.local_start_offset

    def _drop_deleted(self) -> None:
        if self._log_start > self._start:
            del self._waiting[: self._log_start - self._start]
            self._start = self._log_start

    async def read_more(self) -> None:
        """Read the next READ_BYTES."""
        self._drop_deleted()
        try:
            fetched = await read_without_blocking(
                partial(self._partition.read_to_high_watermark, self._end, READ_BYTES)
            )
            async for record in in_slices(decode_batches(bytes(fetched.batches), max_bytes=UNPACKED_BYTES_MAX), 10):
                if record.offset >= self._end:
                    self._apply(record)
        except OttlaError:
            # The count stays unknown. The page of the dead letters reads the topic itself, and shows the error.
            self._is_unreadable = True
            return
        self._waiting += bytes(max(fetched.next_offset - self._end, 0))

    def _apply(self, record: Record) -> None:
        decoded = read(*record)
        self._waiting += bytes(record.offset + 1 - self._end)
        if isinstance(decoded, DeadLetterDecision):
            for number in decoded.about:
                if self._start <= number < record.offset:
                    self._waiting[number - self._start] = decoded.verdict is DeadLetterVerdict.EDITED
        elif decoded is not None:
            self._waiting[-1] = 1


class DeadLetterCounts:
    """Follows the dead-letter topics that this node leads."""

    def __init__(self, replicas: ReplicaManager) -> None:
        self._replicas = replicas
        self._counts: dict[tuple[Partition, int], DeadLetterCount] = {}
        self._reading = asyncio.Lock()

    async def count_waiting(self, reads_max: int, group: str | None = None) -> dict[str, int | None]:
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
                while reads_max and count.is_behind:
                    reads_max -= 1
                    await count.read_more()
            return {topic: count.waiting async for topic, count in in_slices(counts.items(), 10)}


def dead_letters_of(group: str, image: MetadataImage, reported: Callable[[int, str], int | None]) -> int | None:
    """Return a group's dead letters that wait, or None if that is unknown. `reported` takes a node and a topic."""
    topic = topic_names.dead_letters(group)
    partition = image.partition(topic, 0)
    return 0 if partition is None else reported(partition.leader, topic)
