"""Turns entries of the metadata log into events. Pure.

Events belong to entries and not to images: nodes apply different numbers of entries at once, but all of them must
report the same events.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from uuid import UUID

from msgspec.structs import replace

from ottla.cluster.console.events.cluster_event import PARTITIONS_LISTED, ClusterEvent, EventKind, EventPartition
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import (
    NO_LEADER,
    BrokerChange,
    PartitionChange,
    Record,
    RegisterBroker,
    UnregisterBroker,
)
from ottla.kraft.metadata.topic_names import is_internal
from ottla.kraft.metadata_cache import AppliedEntry


class MetadataEvents:
    """Finds the events of the entries between two images."""

    def __init__(self, old: MetadataImage, node_id: int, time_ms: int) -> None:
        self._old = old
        self._node_id = node_id
        self._time_ms = time_ms
        self._changed: dict[tuple[UUID, int], EventPartition] = {}
        self.moved: list[tuple[int, UUID, EventPartition]] = []
        """The partitions that this node has come to lead, each with its previous leader and its topic's id."""

    def events_of(self, entry: AppliedEntry) -> Iterator[ClusterEvent]:
        """Yield the events of an entry. Call it for all entries in their order."""
        base = ClusterEvent(self._time_ms, "registered", self._node_id, offset=entry.offset, term=entry.term)
        for record in entry.records:
            if change := self._broker_event(record, entry.offset):
                yield replace(base, kind=change[0], broker=change[1])
        for (kind, broker), partitions in self._partition_changes(entry.records).items():
            yield replace(
                base,
                kind=kind,
                broker=broker,
                count=len(partitions),
                leaderless=sum(partition.leader == NO_LEADER for partition in partitions),
                partitions=tuple(
                    sorted(partitions, key=lambda partition: is_internal(partition.topic))[:PARTITIONS_LISTED]
                ),
            )

    def _broker_event(self, record: Record, offset: int) -> tuple[EventKind, int] | None:
        if isinstance(record, RegisterBroker) and record.broker_epoch == offset:
            return "registered", record.node_id
        if isinstance(record, UnregisterBroker):
            return "unregistered", record.node_id
        if not isinstance(record, BrokerChange):
            return None
        if record.fenced is not None:
            return "fenced" if record.fenced else "unfenced", record.node_id
        broker = self._old.brokers.get(record.node_id)
        return None if broker is None or broker.in_controlled_shutdown else ("shutdown", record.node_id)

    def _partition_changes(self, records: Sequence[Record]) -> dict[tuple[EventKind, int], list[EventPartition]]:
        changes: defaultdict[tuple[EventKind, int], list[EventPartition]] = defaultdict(list)
        for change in records:
            if not isinstance(change, PartitionChange) or (before := self._state_before(change)) is None:
                continue
            after = self._changed[change.topic_id, change.partition] = EventPartition(
                before.topic,
                change.partition,
                before.leader if change.leader is None else change.leader,
                before.leader_epoch if change.leader_epoch is None else change.leader_epoch,
                before.isr if change.isr is None else change.isr,
            )
            if after.leader != before.leader:
                changes["leader_change", before.leader].append(after)
                if after.leader == self._node_id:
                    self.moved.append((before.leader, change.topic_id, after))
            for replica in set(before.isr).symmetric_difference(after.isr):
                changes["isr_expand" if replica in after.isr else "isr_shrink", replica].append(after)
        return changes

    def _state_before(self, change: PartitionChange) -> EventPartition | None:
        """Return None for a partition that these entries have created."""
        if known := self._changed.get((change.topic_id, change.partition)):
            return known
        topic = self._old.topics_by_id.get(change.topic_id)
        if topic is None or (old := topic.partitions.get(change.partition)) is None:
            return None
        return EventPartition(topic.name, change.partition, old.leader, old.leader_epoch, old.isr)
