"""Received batches of one partition, and the position that moves as their records are returned. Pure."""

from collections.abc import Iterator
from itertools import chain

import msgspec

from ottla.client.claim_checks.claim_check import has_claim_check
from ottla.client.fetching.fetch_link import FetchLink
from ottla.client.offsets import OffsetSpec
from ottla.client.records import TopicPartition
from ottla.records.record import Record
from ottla.records.stream import UnreadableBatchError


class ReadPosition(msgspec.Struct):
    """The consumer's position in a partition, and its subscription at the leader."""

    next_offset: int
    """The next record to return; -1 while it must be looked up."""
    spec: OffsetSpec | None = None
    """What to look up at the leader."""
    committed: bool = False
    """Whether to look up the group's committed offset first."""
    link: FetchLink | None = None
    subscription_id: int = 0
    """The present subscription. Data of earlier ones may still arrive, and begin at another offset."""
    end_offset: int = -1
    """The end of the log, for the isolation level."""
    paused: bool = False
    refused_offset: int = -1
    """The offset that was outside the log, until the lookup has found where to continue."""
    topic_id: str = ""
    """The topic that the offsets belong to; "" until the first lookup or fetch. It never changes afterwards."""
    missing_since_s: float | None = None
    """Since when the metadata lacks the partition; infinite once that is reported."""

    def end_subscription(self) -> None:
        """Accept no more data until there is a new subscription."""
        self.link, self.subscription_id = None, 0


class Chunk(msgspec.Struct):
    """Received batches that were not returned yet."""

    topic_partition: TopicPartition
    link: FetchLink
    subscription_id: int
    size: int
    records: Iterator[Record]
    next_offset: int
    """The offset after the batches, including markers and aborted records."""
    decoded: tuple[Record, ...] = ()
    """The record at which `take` has stopped. Without one, a `take` has reached the end or the damage."""
    resolved_offset: int = -1
    """The record in `decoded` has its value if it has this offset."""
    damage: UnreadableBatchError | None = None

    def take(self, position: ReadPosition, max_records: int) -> list[Record]:
        """Return the next records before any claim check or damage, and move the position behind them. With the last
        record, it moves to the end of the chunk.
        """
        records: list[Record] = []
        decoded, self.decoded = self.decoded, ()
        try:
            for record in chain(decoded, self.records):
                if record.offset < position.next_offset:
                    continue
                if len(records) == max_records or (
                    record.headers and record.offset != self.resolved_offset and has_claim_check(record)
                ):
                    self.decoded = (record,)
                    break
                records.append(record)
        except UnreadableBatchError as error:
            self.damage = error
        if not self.decoded and self.damage is None:
            position.next_offset = max(position.next_offset, self.next_offset)
        elif records:
            position.next_offset = records[-1].offset + 1
        return records
