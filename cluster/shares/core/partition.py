"""The locks and delivery counts of one share-partition (KIP-932).

    AVAILABLE --acquire--> ACQUIRED --accept--> ACKNOWLEDGED
        ^                   |   |
        +----- release -----+   +--reject, or release at the delivery limit--> ARCHIVED

An expired lock and a lost session are releases. Every change takes effect at once. The leader answers a request only
after it has stored the change, and discards the whole object if it cannot. So nothing is ever rolled back.

In Kafka, a released record returns at once, so a short outage of the workers uses up all its deliveries. With Ottla's
defaults it is available only after a delay, like a nacked job. It then takes minutes to reach the limit, so the window
passes over it. The delay is not stored: a failover ends it, which costs the record one of its deliveries.
"""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from operator import itemgetter
from typing import NamedTuple

from ottla.cluster.shares.core.acknowledgements import Acknowledgement, AcknowledgeType
from ottla.cluster.shares.core.errors import InvalidRecordStateError, InvalidShareRequestError
from ottla.cluster.shares.core.log_batches import LogBatches
from ottla.cluster.shares.core.records import DeliveryState, StateBatch
from ottla.kraft.metadata.share_config import ShareSettings
from ottla.retries.core.policy import Exponential

BACKOFF = Exponential()
"""The delays of released records."""
DELAY_STEP_MS = 200
"""Delays end at multiples of this, so that neighbors stay one range, and the leader wakes seldom."""
UNFINISHED_MAX = 5_000
"""How many delivered records may be unfinished, unless the window is larger. Each write has all their states."""
LOST_LOCKS_MAX = 4
"""A record that has lost this many locks goes out alone, without waiting through all delays for its last delivery."""

AVAILABLE, ACQUIRED, ACKNOWLEDGED, ARCHIVED = DeliveryState
_END_OFFSET = itemgetter(1)


class InFlight(NamedTuple):
    """Consecutive records with the same state."""

    first_offset: int
    end_offset: int
    state: DeliveryState = AVAILABLE
    delivery_count: int = 0
    member_id: str = ""
    """The holder of the lock, if the records are acquired."""
    deadline_ms: int = 0
    """When the lock expires or the delay ends, on the monotonic clock; 0 without either."""
    lost_locks: int = 0
    """How many of the deliveries have ended without an acknowledgement, if released records are delayed."""

    @property
    def is_ready(self) -> bool:
        """Whether a member may acquire the records now."""
        return self.state is AVAILABLE and not self.deadline_ms

    @property
    def was_released(self) -> bool:
        """Whether unfinished records have had a delivery that is over."""
        return self.delivery_count > (self.state is ACQUIRED)

    def unlocked(self, state: DeliveryState, deadline_ms: int = 0) -> InFlight:
        """Return these records in a state without a lock."""
        return InFlight(
            self.first_offset, self.end_offset, state, self.delivery_count, "", deadline_ms, self.lost_locks
        )


class Demand(NamedTuple):
    """What a member wants to acquire."""

    member_id: str
    max_records: int
    whole_batches: bool = True
    """Whether it takes more than `max_records` to complete a batch (KIP-1206)."""
    has_other_records: bool = False
    """Whether its response has records of another partition already."""


class SharePartition:
    """Tracks the records from the start offset to the last one delivered.

    It delivers new records only within a window of `max_record_locks` offsets, which begins at the oldest unfinished
    record. If released records are delayed, it begins at the oldest one that was never released.
    """

    def __init__(self, settings: ShareSettings, start_offset: int, stored: Iterable[StateBatch] = ()) -> None:
        self.settings = settings
        self.start_offset = start_offset
        """All records before it are complete. It never decreases."""
        self.in_flight: list[InFlight] = []
        """It begins at the start offset and has no gaps."""
        self.first_deadline_ms: int | None = None
        """When the next lock expires, or the next delay ends."""
        self.has_changes = False
        """Whether anything has changed since `take_state`."""
        self._over_limit: list[InFlight] = []
        for first_offset, last_offset, state, delivery_count in stored:
            if first_offset > self.end_offset:
                self.in_flight.append(InFlight(self.end_offset, first_offset))
            self.in_flight.append(InFlight(first_offset, last_offset + 1, state, delivery_count))

    @property
    def end_offset(self) -> int:
        """No record from this offset on was delivered."""
        return self.in_flight[-1].end_offset if self.in_flight else self.start_offset

    def next_offset(self) -> int | None:
        """Return the offset from which the next fetch reads, or None while the window is full."""
        for records in self.in_flight:
            if records.is_ready:
                return records.first_offset
        return self.end_offset if self.end_offset < self._window_end() else None

    def _window_end(self) -> int:
        """Return the offset before which records may get their first delivery."""
        size = self.settings.max_record_locks
        if not self.settings.delays_releases:
            return self.start_offset + size
        unreleased = (part for part in self.in_flight if not part.state.is_complete and not part.was_released)
        window_start = next((part.first_offset for part in unreleased), self.end_offset)
        return min(window_start + size, self.end_offset + self._unfinished_room())

    @property
    def is_full(self) -> bool:
        """Whether released records keep new ones from being delivered."""
        return (
            self.settings.delays_releases
            and self._unfinished_room() <= 0
            and any(part.was_released and not part.state.is_complete for part in self.in_flight)
        )

    def _unfinished_room(self) -> int:
        """Return how many more records may be unfinished."""
        unfinished = sum(part.end_offset - part.first_offset for part in self.in_flight if not part.state.is_complete)
        return max(UNFINISHED_MAX, self.settings.max_record_locks) - unfinished

    def acquire(self, demand: Demand, batches: LogBatches, now_ms: int) -> list[InFlight]:
        """Lock available records of a read that began at `next_offset`, and return them.

        Other members may have acquired some of them since the read began.
        """
        acquired: list[InFlight] = []
        wanted, deadline_ms = demand.max_records, now_ms + self.settings.lock_duration_ms
        window_end = self._window_end()
        for records, has_records in self._available_in(batches):
            if not has_records:
                self._put(records.unlocked(ARCHIVED))
                continue
            first_offset = records.first_offset
            end_offset = min(records.end_offset, first_offset + wanted)
            if demand.whole_batches:
                end_offset = min(records.end_offset, batches.batch_end(end_offset - 1))
            if first_offset >= self.end_offset:
                # Offsets without records may have moved the start offset meanwhile.
                end_offset = min(end_offset, max(window_end, self.start_offset + self.settings.max_record_locks))
            count = records.delivery_count + 1
            locked = InFlight(
                first_offset, end_offset, ACQUIRED, count, demand.member_id, deadline_ms, records.lost_locks
            )
            if self.goes_alone(locked):
                if acquired or demand.has_other_records:
                    break
                locked, wanted = locked._replace(end_offset=first_offset + 1), 0
            if end_offset <= first_offset:
                break
            self._put(locked)
            acquired.append(locked)
            wanted -= end_offset - first_offset
            if wanted <= 0 or end_offset < records.end_offset:
                break
        self._merge()
        return acquired

    def goes_alone(self, records: InFlight) -> bool:
        """Return whether a delivery has one record, so that one that crashes its consumer takes no others with it."""
        return records.lost_locks >= LOST_LOCKS_MAX or self._is_last_delivery(records)

    def _is_last_delivery(self, records: InFlight) -> bool:
        """Return whether acquired records are archived if they are released."""
        return records.delivery_count >= self.settings.delivery_count_limit

    def _available_in(self, batches: LogBatches) -> Iterator[tuple[InFlight, bool]]:
        for first_offset, end_offset, has_records in batches.runs:
            for records in self._between(first_offset, end_offset):
                if records.is_ready:
                    yield records, has_records
            if end_offset > self.end_offset:
                assert first_offset <= self.end_offset, f"the offsets {self.end_offset} to {first_offset} were not read"
                yield InFlight(self.end_offset, end_offset), has_records

    def acknowledge(self, member_id: str, acknowledgements: Sequence[Acknowledgement], now_ms: int) -> None:
        """Apply all acknowledgements or none. Those before the start offset are repetitions, and succeed.

        Raises InvalidRecordStateError, InvalidShareRequestError.
        """
        self.expire(now_ms)
        changes = [
            (records, acknowledgement.type)
            for acknowledgement in acknowledgements
            for records in self._locked_by(member_id, acknowledgement)
        ]
        for records, acknowledge_type in changes:
            if acknowledge_type is AcknowledgeType.RENEW:
                self._put(records._replace(deadline_ms=now_ms + self.settings.lock_duration_ms))
            elif acknowledge_type is AcknowledgeType.RELEASE:
                self._release(records, now_ms)
            else:
                self._put(records.unlocked(ACKNOWLEDGED if acknowledge_type is AcknowledgeType.ACCEPT else ARCHIVED))
        self._merge()

    def _locked_by(self, member_id: str, acknowledgement: Acknowledgement) -> list[InFlight]:
        first_offset, end_offset, acknowledge_type = acknowledgement
        if acknowledge_type is AcknowledgeType.RENEW and not self.settings.may_renew:
            raise InvalidRecordStateError("the group has share.renew.acknowledge.enable=false, so no lock is renewed")
        if end_offset > self.end_offset:
            error = InvalidShareRequestError if self.in_flight else InvalidRecordStateError
            raise error(f"offset {end_offset - 1} is not locked: this leader has not delivered it")
        locked = self._between(first_offset, end_offset)
        for records in locked:
            if records.state is not ACQUIRED or records.member_id != member_id:
                raise InvalidRecordStateError(
                    f"member {member_id} has no lock on offset {records.first_offset}: acknowledge each record once, "
                    f"within share.record.lock.duration.ms={self.settings.lock_duration_ms}"
                )
        return locked

    def expire(self, now_ms: int) -> None:
        """Release the records whose locks have expired, and end the delays that are over."""
        if self.first_deadline_ms is not None and self.first_deadline_ms <= now_ms:
            for records in tuple(self.in_flight):
                if records.state is ACQUIRED and records.deadline_ms <= now_ms:
                    self._lose_lock(records, now_ms)
            # The end of a delay changes nothing that is stored.
            self.in_flight = [
                part.unlocked(AVAILABLE) if 0 < part.deadline_ms <= now_ms else part for part in self.in_flight
            ]
            self._merge()

    def release_member(self, member_id: str, now_ms: int) -> None:
        """Release all locks of a member."""
        if locked := [records for records in self.in_flight if records.member_id == member_id]:
            for records in locked:
                self._lose_lock(records, now_ms)
            self._merge()

    def undo_acquire(self, acquired: Iterable[InFlight]) -> None:
        """Release records that were not delivered after all, as far as they still have these locks."""
        for locked in acquired:
            for records in self._between(locked.first_offset, locked.end_offset):
                if records[2:] == locked[2:]:
                    self._put(records.unlocked(AVAILABLE)._replace(delivery_count=records.delivery_count - 1))
        self._merge()

    def _lose_lock(self, records: InFlight, now_ms: int) -> None:
        if self.settings.delays_releases:
            records = records._replace(lost_locks=records.lost_locks + 1)
        self._release(records, now_ms)

    def _release(self, records: InFlight, now_ms: int) -> None:
        if self._is_last_delivery(records):
            self._put(records.unlocked(ARCHIVED))
            self._over_limit.append(records)
        elif self.settings.delays_releases:
            due_ms = now_ms + BACKOFF.after(records.delivery_count)
            self._put(records.unlocked(AVAILABLE, due_ms - due_ms % DELAY_STEP_MS))
        else:
            self._put(records.unlocked(AVAILABLE))

    def log_start_moved(self, log_start_offset: int) -> None:
        """Forget the records that retention or DeleteRecords has removed, whatever their state."""
        if log_start_offset > self.start_offset:
            self.in_flight = self._between(log_start_offset, self.end_offset)
            self.start_offset, self.has_changes = log_start_offset, True
            self._merge()

    def state_batches(self) -> list[StateBatch]:
        """Return the state to store. A delivery in progress is left out, so that a failover does not count as one.

        So is a transaction's marker between unfinished records: the next leader finds it in the log again.
        """
        batches: list[StateBatch] = []
        for first_offset, end_offset, state, delivery_count, _, _, _ in self.in_flight:
            if state is ACQUIRED:
                state, delivery_count = AVAILABLE, delivery_count - 1
            if delivery_count or (state.is_complete and end_offset - first_offset > 1):
                batches.append(StateBatch(first_offset, end_offset - 1, state, delivery_count))
        return batches

    def take_state(self) -> tuple[list[StateBatch], list[InFlight]]:
        """Return the state to store, and the records that have reached the delivery limit since the last call."""
        over_limit, self._over_limit, self.has_changes = self._over_limit, [], False
        return self.state_batches(), over_limit

    def _between(self, first_offset: int, end_offset: int) -> list[InFlight]:
        """Return the parts of the window within these offsets."""
        parts = []
        for index in range(bisect_right(self.in_flight, first_offset, key=_END_OFFSET), len(self.in_flight)):
            records = self.in_flight[index]
            first, end = max(first_offset, records.first_offset), min(end_offset, records.end_offset)
            if first >= end:
                break
            parts.append(InFlight(first, end, *records[2:]))
        return parts

    def _put(self, records: InFlight) -> None:
        """Replace a part that `_between` has returned, or extend the window. Call `_merge` after the last change."""
        in_flight, self.has_changes = self.in_flight, True
        index = bisect_right(in_flight, records.first_offset, key=_END_OFFSET)
        parts = [records]
        if index < len(in_flight):
            old = in_flight[index]
            assert old.first_offset <= records.first_offset < records.end_offset <= old.end_offset, (old, records)
            parts = [old._replace(end_offset=records.first_offset), records]
            parts.append(old._replace(first_offset=records.end_offset))
        in_flight[index : index + 1] = [part for part in parts if part.first_offset < part.end_offset]
        while in_flight and in_flight[0].state.is_complete:
            self.start_offset = in_flight.pop(0).end_offset

    def _merge(self) -> None:
        """Join equal or complete neighbors, move the start offset, and find the next deadline."""
        merged: list[InFlight] = []
        for records in self.in_flight:
            if not merged and records.state.is_complete:
                self.start_offset = records.end_offset
            elif merged and merged[-1][2:] == records[2:]:
                merged[-1] = merged[-1]._replace(end_offset=records.end_offset)
            elif merged and merged[-1].state.is_complete and records.state.is_complete:
                # Nothing depends on how a record was completed, and each further range enlarges every write.
                delivery_count = max(merged[-1].delivery_count, records.delivery_count)
                merged[-1] = InFlight(merged[-1].first_offset, records.end_offset, ARCHIVED, delivery_count)
            else:
                merged.append(records)
        self.in_flight = merged
        self.first_deadline_ms = min((part.deadline_ms for part in merged if part.deadline_ms), default=None)
