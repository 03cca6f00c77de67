"""The records that are delivered to one client, over all its partitions."""

import asyncio
from collections.abc import Iterable, Iterator, Mapping

from ottla.cluster.counters import ConsumerCounters
from ottla.cluster.messaging.consumers.ack_ids import by_reading, check_ack_ids, parse_ack_id, reading_of, tag_of
from ottla.cluster.messaging.consumers.in_flight_records import DeliveredRecord, InFlightLimit, InFlightRecords
from ottla.cluster.messaging.consumers.leases import Leases
from ottla.cluster.messaging.consumers.node_log_reader import NodeLogReader
from ottla.cluster.messaging.consumers.offset_committer import OffsetCommitter
from ottla.cluster.messaging.consumers.record_memory import RecordMemory
from ottla.retries.core.dead_letter_records import FailureReason
from ottla.retries.core.priority_queue import PriorityQueue
from ottla.retries.dispatcher import Dispatcher


class OutstandingRecords:
    """Delivers the records of all partitions in turn, and passes acknowledgements on to the partitions."""

    def __init__(
        self,
        name: str,
        limit: InFlightLimit,
        memory: RecordMemory,
        commits: OffsetCommitter,
        consumer_changed: asyncio.Event,
        priorities: Mapping[str, int],
        counters: ConsumerCounters,
        leases: Leases | None = None,
    ) -> None:
        """`name` must be unique in the cluster. `consumer_changed` is set when there may be something to send."""
        self.leases = leases
        """Only for Pull."""
        self._priorities = priorities
        self.counters = counters
        self._name = name
        self._limit = limit
        self.memory = memory
        self._commits = commits
        self._consumer_changed = consumer_changed
        self._partitions: dict[str, InFlightRecords] = {}
        """By `_key_of` their names and their ack ids."""
        self._key_of = reading_of if leases is None else tag_of
        self._latest: dict[tuple[str, int], InFlightRecords] = {}
        """The same objects as in `_partitions`, by topic and partition. Claiming one again replaces it."""
        self._ready = PriorityQueue[InFlightRecords]()
        """The partitions that may have a record to deliver, in the order of their turns."""
        self._claim_count = 0
        """Gives each claim its own name, so that an ack id of an earlier one is recognized as late."""
        self._held: DeliveredRecord | None = None
        """A record in flight that the client lacks: it did not fit into the last response, or must come alone."""
        self._last: DeliveredRecord | None = None
        """The last record that `take_records` has returned. It may be settled by now."""
        self._deleted = 0
        """Records that were deleted unfinished, and that no response has reported yet."""

    # Partitions.

    def open_partition(self, dispatcher: Dispatcher, reader: NodeLogReader, name: str = "") -> InFlightRecords:
        """Deliver records of a partition from now on. Pull gives the `name`, which has the partition's tag."""
        self._claim_count += 1
        name = name or f"{self._name}-{self._claim_count}"
        opened = InFlightRecords(name, dispatcher, reader, self._limit, self.memory, self, self.leases)
        topic_partition = dispatcher.source.topic, dispatcher.source.partition
        before = self._latest.get(topic_partition)
        if before is not None:
            # The partition was claimed again: records whose acknowledgement was not committed are delivered again.
            self._forget(before, committed=False)
        self._partitions[self._key_of(name)] = self._latest[topic_partition] = opened
        return opened

    def close_partition(self, topic_partition: tuple[str, int], *, committed: bool) -> None:
        """Stop delivering a partition. `committed` says whether the committed offset covers all acknowledgements."""
        closed = self._latest.pop(topic_partition, None)
        if closed is not None:
            self._forget(closed, committed=committed)

    def release_records(self) -> None:
        """Release the memory of all records."""
        for partition in tuple(self._partitions.values()):
            self._forget(partition, committed=False)
        # They refer to this object. Breaking the reference cycle frees their memory at once.
        self._latest.clear()

    def _forget(self, closed: InFlightRecords, *, committed: bool) -> None:
        self._commits.close_partition(closed.dispatcher, committed=committed)
        del self._partitions[self._key_of(closed.name)]
        self._ready.discard(closed, self._priority(closed))
        closed.release()

    def mark_ready(self, partition: InFlightRecords) -> None:
        """Add a partition that may have a record to deliver."""
        self._ready.add(partition, self._priority(partition))
        # Records that went to the retry log or the dead letters have moved the committed offset, too.
        self.note_progress()

    def _priority(self, partition: InFlightRecords) -> int:
        return self._priorities.get(partition.dispatcher.source.topic, 0)

    def note_progress(self) -> None:
        """Commit soon, and wake the client's stream."""
        self._commits.schedule_commit()
        self._consumer_changed.set()

    # Deliveries.

    def note_deleted(self, count: int) -> None:
        """Count records that were deleted before the group had finished them."""
        self._deleted += count
        self._consumer_changed.set()

    def take_deleted(self) -> int:
        """Return what `note_deleted` has counted since the last call, for the next response."""
        count, self._deleted = self._deleted, 0
        return count

    def take_records(self, max_bytes: int, max_records: int) -> list[DeliveredRecord]:
        """Return the next records. Only the first one may exceed `max_bytes`."""
        records: list[DeliveredRecord] = []
        size = 0
        # A turn for each record is slow, but priorities need it: their shares are counted in turns.
        share = min(max_records, self._limit.free_records) // max(1, len(self._partitions))
        per_turn = 1 if self._priorities else max(1, share)
        while len(records) < max_records and not self._must_wait_for_last():
            held, self._held = self._held_record(), None
            if held and self.end_if_obsolete(held):
                continue
            turn = [held] if held else self._next_turn(min(per_turn, max_records - len(records)), max_bytes - size)
            if not turn:
                break
            records += turn
            for record in turn:
                size += record.size
            must_wait = turn[-1].alone and self.count > 1
            if must_wait or (len(records) > 1 and size > max_bytes):
                self._held = records.pop()
                break
            self._last = turn[-1]
        return records

    def _must_wait_for_last(self) -> bool:
        """Return whether the client has a record that may crash it. Such a record must be its only one."""
        return self._last is not None and self._last.alone and self.is_in_flight(self._last)

    def _held_record(self) -> DeliveredRecord | None:
        """Return the record that did not fit into the last response, unless its partition was released."""
        return self._held if self._held is not None and self.is_in_flight(self._held) else None

    def _next_turn(self, max_records: int, max_bytes: int) -> list[DeliveredRecord]:
        """Return records of the partition whose turn it is, as `InFlightRecords.deliver` does."""
        while self._ready and not self._limit.is_spent:
            partition = self._ready.pop()
            if records := partition.deliver(max_records, max_bytes):
                self._ready.add(partition, self._priority(partition))
                return records
        return []

    @property
    def is_client_busy(self) -> bool:
        """Return whether the client has nearly all the records that it may have, and has not settled the latest."""
        return self._limit.is_nearly_spent and self._last is not None and self.is_in_flight(self._last)

    @property
    def are_exhausted(self) -> bool:
        """Return whether nothing can be delivered until a record is published, settled or due."""
        if self._limit.is_spent or self._must_wait_for_last() or self._held_record() is not None:
            return True
        return all(partition.is_exhausted for partition in self._partitions.values())

    @property
    def count(self) -> int:
        """Return the number of unsettled records, including the one that waits for the next response."""
        count = 0
        for partition in self._partitions.values():
            count += len(partition.deliveries)
        return count

    @property
    def has_sent_records(self) -> bool:
        """Return whether a record is unsettled, apart from the one that waits for the next response."""
        return self.count > (self._held_record() is not None)

    def is_in_flight(self, record: DeliveredRecord) -> bool:
        """Return whether a record is unsettled and still belongs to this consumer."""
        partition = self._partitions.get(self._key_of(record.ack_id))
        return partition is not None and partition.is_in_flight(record)

    @property
    def partitions(self) -> Iterable[InFlightRecords]:
        """Return the partitions that are read."""
        return self._partitions.values()

    def with_clients(self, partition: InFlightRecords) -> Iterator[DeliveredRecord]:
        """Yield the records that clients have, oldest first. Others in flight wait for a response or a larger pull."""
        for ack_id, record in partition.deliveries.items():
            if record is not self._held and (self.leases is None or ack_id in self.leases):
                yield record

    def must_be_leased_alone(self, record: DeliveredRecord, max_deliveries: int) -> bool:
        """Return whether this delivery has to show if the record is the one that makes clients miss their deadlines."""
        dispatcher = self._partitions[self._key_of(record.ack_id)].dispatcher
        return dispatcher.must_be_delivered_alone(record.record.offset, max_deliveries)

    def last_failures(self, records: Iterable[DeliveredRecord]) -> dict[str, str]:
        """Return why the previous deliveries of records in flight have failed, by ack id, as far as that is known."""
        return {
            record.ack_id: text
            for record in records
            if record.attempt > 1
            and (text := self._partitions[self._key_of(record.ack_id)].dispatcher.last_failure(record.record.offset))
        }

    def end_if_obsolete(self, record: DeliveredRecord) -> bool:
        """Return whether a delivery that has waited for a later response is over. If it is useless by now, end it."""
        return not self.is_in_flight(record) or self._partitions[self._key_of(record.ack_id)].end_if_obsolete(record)

    def end_finished(self, records: Iterable[DeliveredRecord]) -> list[DeliveredRecord]:
        """End the unsent deliveries whose records a late ack has finished, and return the others."""
        return [record for record in records if record.attempt == 1 or not self.end_if_obsolete(record)]

    # Outcomes.

    def can_settle(self, ack_ids: Iterable[str]) -> bool:
        """Return whether the partitions of ack ids are read here, and know what has become of these deliveries."""
        return all(
            (partition := self._partitions.get(self._key_of(reading))) is not None and partition.can_settle(its_ids)
            for reading, its_ids in by_reading(ack_ids).items()
        )

    def acknowledge(self, ack_ids: Iterable[str], *, through: bool = False) -> None:
        """Acknowledge records, and with `through` all earlier ones of their partitions. Raises InvalidRequestError.

        `OffsetCommitter.take_outcomes` reports when that is committed.
        """
        for reading, its_ids in by_reading(ack_ids).items():
            if (partition := self._partitions.get(self._key_of(reading))) is None:
                for ack_id in its_ids:
                    check_ack_ids([ack_id])  # A malformed id is an error, not a late acknowledgement.
                    self._commits.add_late_ack(ack_id)
                continue
            try:
                for ack_id in its_ids:
                    if through:
                        self.acknowledge(partition.ack_ids_before(parse_ack_id(ack_id).offset))
                    is_finished = partition.acknowledge(ack_id)
                    if is_finished:
                        self._commits.add_ack(partition.dispatcher, ack_id)
                    else:
                        self._commits.add_late_ack(ack_id)
            finally:
                partition.wake()
        self.note_progress()

    def nack(
        self,
        ack_id: str,
        after_ms: int,
        reason: FailureReason,
        *,
        reject: bool,
        postpone: bool = False,
        max_deliveries: int = 0,
    ) -> None:
        """Deliver a record again after a delay, or make it a dead letter."""
        partition = self._partitions.get(self._key_of(ack_id))
        was_in_flight = partition is not None and partition.nack(
            ack_id, after_ms, reason, reject=reject, postpone=postpone, max_deliveries=max_deliveries
        )
        if not was_in_flight:
            self._commits.add_late_ack(ack_id)
        self.note_progress()

    def nack_too_large(self, record: DeliveredRecord, reason: str) -> None:
        """Count a record that exceeds the client's maximum size as a failed delivery."""
        self._partitions[self._key_of(record.ack_id)].nack_too_large(record, reason)
        self.note_progress()

    def return_unprocessed(self, ack_id: str) -> None:
        """Return a record that the client never received. This does not count as a delivery."""
        partition = self._partitions.get(self._key_of(ack_id))
        if partition is not None:
            partition.return_unprocessed(ack_id)
            self.note_progress()

    def miss_deadline(self, ack_id: str, max_deliveries: int, *, alone: bool) -> None:
        """Count a record whose lease has expired like one of a disconnected client."""
        partition = self._partitions.get(self._key_of(ack_id))
        if partition is not None:
            partition.miss_deadline(ack_id, max_deliveries, alone=alone)
            self.note_progress()

    def return_held_record(self) -> None:
        """Return the record that waits for the next response, because no further record will be sent."""
        held, self._held = self._held_record(), None
        if held is not None:
            self.return_unprocessed(held.ack_id)

    def return_unsent(self) -> None:
        """Return all records that were prepared for a response, so that the engines decide about them again."""
        self.return_held_record()
        for partition in self._partitions.values():
            partition.return_unsent()

    def abandon(self, reason: FailureReason, *, may_give_up: bool) -> None:
        """Count all records of a disconnected client as delivered, because it did not ack or nack them."""
        held = self._held_record()
        alone = may_give_up and self.count - (held is not None) == 1
        for partition in tuple(self._partitions.values()):
            partition.abandon(held, reason, alone=alone)
