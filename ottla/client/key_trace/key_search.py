"""Finds the records of a key, from the end of each partition backwards.

Producers choose partitions, and librdkafka hashes keys in another way than Publish and Java do. So all partitions are
searched, and the one that Publish chooses gets half of the bytes. The search continues beyond the records that are
shown, because the one that holds up a key is its oldest unfinished record.
"""

from collections.abc import Sequence
from contextlib import aclosing

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import DENIALS
from ottla.client.key_trace.log_reading import OUT_OF_BYTES, BoundedLog, or_unknown
from ottla.client.key_trace.results import Unsearched
from ottla.client.key_trace.states import KeyOffsets, Unknown
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.records.key_partition import partition_for_key
from ottla.records.placeholders import placeholder_reason
from ottla.records.record import Record
from ottla.v1 import admin_pb2

OFFSETS_MAX = 10_000
"""The search of a partition ends when it has found this many records of the key."""


def byte_shares(topic: admin_pb2.Topic, key: bytes, max_bytes: int) -> dict[int, int]:
    """Divide the bytes among the partitions, the likely ones first. A topic that has grown has two of those."""
    count = len(topic.partitions)
    likely = sorted({partition_for_key(key, each) for each in (count, topic.original_partitions or count)})
    others = [number for number in range(count) if number not in likely]
    parts = [part for part in (likely, others) if part]
    return {number: max(max_bytes // len(parts) // len(part), 1) for part in parts for number in part}


class PartitionSearch:
    """Owns what was found in one partition. That stays valid if the search ends early."""

    def __init__(self, view: ClusterView, partition: TopicPartition, key: bytes, shown: int, max_bytes: int) -> None:
        self.partition = partition
        self._view = view
        self._key = key
        self._shown = shown
        self._log = BoundedLog(view, partition, max_bytes)
        self._offsets: list[int] = []
        self._ending = OUT_OF_BYTES
        self._undecodable: int | None = None
        self.latest: list[ConsumerRecord] = []
        """The newest first."""

    async def run(self, before_offset: int | None, deadline_s: float) -> None:
        """Search until a limit is reached. Raises BrokerError without the right to read."""
        if self._view.leader(*self.partition).node_id < 0:
            self._ending = "no leader at the moment"
        elif isinstance(result := await or_unknown(self._search(before_offset), deadline_s, DENIALS), Unknown):
            self._ending = result.reason

    async def _search(self, before_offset: int | None) -> None:
        await self._log.open(before_offset)
        topic, number = self.partition
        topic_id = self._view.topic_id(topic)
        async with aclosing(self._log.backwards(self._match)) as windows:
            async for matches in windows:
                self._offsets += (record.offset for record in matches)
                wanted = matches[::-1][: self._shown - len(self.latest)]
                self.latest += (ConsumerRecord(topic, number, *record[:5], topic_id) for record in wanted)
                if len(self._offsets) >= OFFSETS_MAX:
                    self._ending = f"{OFFSETS_MAX:,} newer records have the key"
                    return

    def _match(self, record: Record) -> Record | None:
        if record.key is None and placeholder_reason("-".join(map(str, self.partition)), record):
            self._undecodable = record.offset
        return record if record.key == self._key else None

    @property
    def found(self) -> KeyOffsets:
        """The offsets of all records that were found."""
        return KeyOffsets(self._key, sorted(self._offsets), self._log.unread or range(0))

    def unsearched(self) -> Sequence[Unsearched]:
        """Return where more records of the key may be."""
        number, log = self.partition.partition, self._log
        if log.unread is None:
            return [Unsearched(number, None, None, self._ending)]
        parts = (log.unread, self._ending), (log.uncommitted, "an open transaction holds them back")
        gaps = [Unsearched(number, offsets[0], offsets[-1], reason) for offsets, reason in parts if offsets]
        if self._undecodable is not None:
            reason = f"batches that cannot be decoded, such as the one that ends at offset {self._undecodable}"
            gaps.append(Unsearched(number, None, None, reason))
        return gaps
