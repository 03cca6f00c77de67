"""The state of idempotent producers in a partition: the epoch and the last five batches of each (KIP-98). Pure.

The state is a function of the log: `update` with every batch in order, live or replayed, gives the same entries.
`check` validates a new batch without changing them, so a failed append has no effect (KAFKA-9666). Producer ids from
FIRST_ID on stand for single requests, which `request_ids` manages.
"""

from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from ottla.common import formats
from ottla.common.wording import counted
from ottla.records.batch import NO_SEQUENCE, TRANSACTIONAL_BIT, BatchHeader
from ottla.records.errors import InvalidRecordError
from ottla.records.transactions import Marker
from ottla.storage.producers.errors import (
    InvalidProducerEpochError,
    InvalidTransactionStateError,
    OutOfOrderSequenceError,
    UnfamiliarProducerError,
)
from ottla.storage.producers.open_transactions import OpenTransactions
from ottla.storage.producers.request_ids import FIRST_ID, RequestEntry, RequestTable, rows_at_end

WINDOW = 5
"""The number of batches kept per producer: the maximum that a Kafka client may have in flight."""
REJECTED_PRODUCERS_MAX = 1000
PRODUCERS_MAX = 100_000
"""The maximum number of producers per partition; beyond it, those silent for longest (by offset) are removed."""
SEQUENCE_MAX = 2**31 - 1
VERSION = 2
"""The version of new snapshots. Each contains one of version 1, which lacks transactions and is also read alone."""
_VERSION_1 = b"\x01"
MANY_ROWS = b"\xdd"
"""The first byte of a msgpack array with a four-byte length."""


class BatchMetadata(NamedTuple):
    """One appended batch of a producer: its sequence numbers and offsets."""

    first_sequence: int
    last_sequence: int
    first_offset: int
    last_offset: int


class MarkerMetadata(NamedTuple):
    """One appended transaction marker of a producer."""

    offset: int
    coordinator_epoch: int


NO_MARKER = MarkerMetadata(-1, -1)


class ProducerEntry:
    """One producer. `last_append_ms` is when the log received its last batch, not a record timestamp (KAFKA-9144)."""

    __slots__ = ("batches", "epoch", "last_append_ms", "last_decision", "last_marker")

    def __init__(
        self, epoch: int, batches: list[BatchMetadata], last_append_ms: int, last_marker: MarkerMetadata = NO_MARKER
    ) -> None:
        self.epoch = epoch
        self.batches = batches
        """The last batches of this epoch. Empty if a marker has begun the epoch."""
        self.last_append_ms = last_append_ms
        self.last_marker = last_marker
        self.last_decision = (-1, -1)
        """Identifies the last marker that this node has appended as the leader. It is not stored."""

    @property
    def last_sequence(self) -> int:
        """The sequence number of the last record of this epoch, or -1."""
        return self.batches[-1].last_sequence if self.batches else NO_SEQUENCE

    @property
    def last_offset(self) -> int:
        """The offset of the last record or marker."""
        return max(self.batches[-1].last_offset if self.batches else -1, self.last_marker.offset)


def advance_sequence(sequence: int, steps: int) -> int:
    """Return `sequence` plus `steps`; 0 follows 2^31 - 1 (KAFKA-14920)."""
    return (sequence + steps) & SEQUENCE_MAX


def _is_before(sequence: int, other: int) -> bool:
    steps_to_other = (other - sequence) & SEQUENCE_MAX
    return 0 < steps_to_other <= SEQUENCE_MAX // 2


class ProducerStates:
    """All producers of one partition."""

    __slots__ = ("_entries", "_rejected_producers", "requests", "skipped", "transactions")

    def __init__(self) -> None:
        self._entries: dict[int, ProducerEntry] = {}  # By producer id, without requests.
        self._rejected_producers: dict[int, tuple[int, int]] = {}
        """The epoch and the lowest sequence with which an unknown producer was refused. It is not stored."""
        self.requests = RequestTable()
        self.transactions = OpenTransactions()
        """The producer of an open transaction always has an entry."""
        self.skipped: list[range] = []
        """The damaged offsets that a replay has left out. They are not part of a snapshot."""

    def __len__(self) -> int:
        return len(self._entries) + len(self.requests)

    def __iter__(self) -> Iterator[tuple[int, ProducerEntry]]:
        """Iterate over the producers, without requests."""
        return iter(self._entries.items())

    def last_offsets(self) -> set[int]:
        """Return the offsets of each producer's last record and last marker, and the last offset of each request."""
        offsets = {entry.batches[-1].last_offset for entry in self._entries.values() if entry.batches}
        offsets.update(entry.last_marker.offset for entry in self._entries.values())
        offsets.update(request.last_offset for _, request in self.requests)
        return offsets

    def get(self, producer_id: int) -> ProducerEntry | None:
        """Return the state of a producer, or None."""
        return self._entries.get(producer_id)

    def check(self, header: BatchHeader) -> BatchMetadata | None:
        """Validate a batch before the leader appends it. Returns None if it is new, or else the earlier append.

        Raises InvalidProducerEpochError, OutOfOrderSequenceError, UnfamiliarProducerError, InvalidRecordError,
        InvalidTransactionStateError.
        """
        if header.producer_id < 0:
            return None
        if header.producer_epoch < 0 or header.base_sequence < 0 or header.records_count < 1:
            raise InvalidRecordError(
                f"producer {header.producer_id} sent epoch {header.producer_epoch}, base sequence "
                f"{header.base_sequence}, {header.records_count} records"
            )
        if header.producer_id >= FIRST_ID:
            return _check_request(header, self.requests.get(header.producer_id))
        entry = self._entries.get(header.producer_id)
        if entry is None:
            if header.base_sequence:
                self._check_unknown_producer(header)
            return None
        if header.producer_id in self.transactions.first_offsets and not header.is_transactional:
            raise InvalidTransactionStateError(
                f"producer {header.producer_id} has an open transaction, but the batch is not transactional: end the "
                "transaction first"
            )
        if header.producer_epoch != entry.epoch:
            _check_new_epoch(header, entry)
            return None
        return _check_sequence(header, entry)

    def _check_unknown_producer(self, header: BatchHeader) -> None:
        """Refuse a batch of an unknown producer that does not begin at sequence 0, but only once.

        The topic may have been recreated, or the producer was silent for long. But after a failover, its previous
        batches may have been refused a moment ago and will be sent again. So the batch is accepted at the second
        attempt, because clients retry in order. Kafka accepts it at once, and loses the order after such a failover.
        """
        epoch, sequence = header.producer_epoch, header.base_sequence
        rejected = self._rejected_producers.get(header.producer_id)
        if rejected == (epoch, sequence):
            del self._rejected_producers[header.producer_id]
            return
        # If several batches are in flight, wait for the first one.
        if rejected is None or rejected[0] != epoch or _is_before(sequence, rejected[1]):
            self._rejected_producers[header.producer_id] = epoch, sequence
            if len(self._rejected_producers) > REJECTED_PRODUCERS_MAX:
                del self._rejected_producers[next(iter(self._rejected_producers))]
        raise UnfamiliarProducerError(
            f"producer {header.producer_id} continues at sequence {header.base_sequence}, but this log has no state "
            "of it: the batch is accepted when it is sent again"
        )

    def update(self, header: BatchHeader, base_offset: int, now_ms: int, marker: Marker | None = None) -> None:
        """Record a batch of the log at `base_offset`, with its marker. This never validates: the log is right."""
        is_transactional = header.attributes & TRANSACTIONAL_BIT
        if header.producer_id < 0 or (header.base_sequence < 0 and not is_transactional):
            return
        last_offset = base_offset + header.last_offset_delta
        if header.producer_id >= FIRST_ID:
            self.requests.add(header.producer_id, base_offset, last_offset, now_ms)
            return
        entry = self._entries.get(header.producer_id)
        if entry is None:
            if len(self._entries) >= PRODUCERS_MAX:
                self._forget_oldest()
            entry = self._entries[header.producer_id] = ProducerEntry(header.producer_epoch, [], now_ms)
        elif entry.epoch != header.producer_epoch:
            entry.epoch, entry.batches = header.producer_epoch, []
        entry.last_append_ms = now_ms
        if marker is not None:
            entry.last_marker = MarkerMetadata(base_offset, marker.coordinator_epoch)
            self.transactions.end(header.producer_id, base_offset)
        elif is_transactional and header.records_count:
            # A batch that compaction has emptied opens nothing, because its marker may be gone.
            self.transactions.first_offsets.setdefault(header.producer_id, base_offset)
        if header.base_sequence >= 0:
            last = advance_sequence(header.base_sequence, header.last_offset_delta)
            entry.batches.append(BatchMetadata(header.base_sequence, last, base_offset, last_offset))
            if len(entry.batches) > WINDOW:
                del entry.batches[0]

    def note_decision(self, producer_id: int, decision: tuple[int, int]) -> None:
        """Remember the coordinator epoch and the decision offset of the marker that was just appended."""
        self._entries[producer_id].last_decision = decision

    def _forget_oldest(self) -> None:
        idle = [pid for pid in self._entries if pid not in self.transactions.first_offsets]
        by_age = sorted(idle, key=lambda pid: self._entries[pid].last_offset)
        for producer_id in by_age[: max(1, PRODUCERS_MAX // 10)]:
            del self._entries[producer_id]

    def expire(self, now_ms: int, expiration_ms: int) -> int:
        """Remove producers that appended nothing for `expiration_ms`, and old requests; returns how many."""
        old = [
            producer_id
            for producer_id, entry in self._entries.items()
            if now_ms - entry.last_append_ms >= expiration_ms and producer_id not in self.transactions.first_offsets
        ]
        for producer_id in old:
            del self._entries[producer_id]
        return len(old) + self.requests.expire(now_ms)

    @property
    def count(self) -> int:
        """The number of producers, without requests."""
        return len(self._entries)

    def correct_times(self, first_ms: int, last_ms: int, by_ms: int) -> None:
        """Shift append times that were taken while the clock was wrong."""
        for entry in self._entries.values():
            if first_ms <= entry.last_append_ms <= last_ms:
                entry.last_append_ms += by_ms
        self.requests.correct_times(first_ms, last_ms, by_ms)

    def before(self, offset: int) -> ProducerStates:
        """Return the state that a copy of the log needs if it begins at `offset`. After its batches, the copy has the
        same state as this log.
        """
        copy = ProducerStates()
        begun = {pid: first for pid, first in self.transactions.first_offsets.items() if first < offset}
        copy.transactions.first_offsets.update(begun)
        for producer_id, entry in self._entries.items():
            batches = [batch for batch in entry.batches if batch.last_offset < offset]
            marker = entry.last_marker if entry.last_marker.offset < offset else NO_MARKER
            if batches or marker != NO_MARKER or producer_id in begun:
                copy._entries[producer_id] = ProducerEntry(entry.epoch, batches, entry.last_append_ms, marker)
        copy.requests = self.requests.before(offset)
        return copy

    def without_requests(self) -> ProducerStates:
        """Return a view of the producers and their transactions. It shares them with this object."""
        view = ProducerStates()
        view._entries, view.transactions = self._entries, self.transactions
        return view

    def rewound(self, offset: int, producers: ProducerStates) -> ProducerStates:
        """Return the state as of an earlier offset: `producers` as they were there, and the requests before it."""
        state = ProducerStates()
        state._entries, state.requests = dict(producers), self.requests.before(offset)
        state.transactions, state.skipped = producers.transactions, producers.skipped
        return state

    def fork(self, producer_ids: set[int]) -> ProducerStates:
        """Return a copy of these producers, on which several batches can be tried."""
        copy = ProducerStates()
        copy._rejected_producers = self._rejected_producers
        for producer_id in producer_ids:
            entry = self._entries.get(producer_id)
            if entry is not None:
                copy._entries[producer_id] = ProducerEntry(entry.epoch, list(entry.batches), entry.last_append_ms)
            if producer_id in self.transactions.first_offsets:
                copy.transactions.first_offsets[producer_id] = self.transactions.first_offsets[producer_id]
            request = self.requests.get(producer_id)
            if request is not None:
                copy.requests.add(producer_id, *request)
        return copy

    def view(self) -> dict[int, tuple[int, tuple[BatchMetadata, ...]]]:
        """Return producer id -> (epoch, batches): everything that follows from the log alone, for comparisons."""
        by_id = {pid: (entry.epoch, tuple(entry.batches)) for pid, entry in self._entries.items()}
        by_id.update((request, (0, (_batch_of(entry),))) for request, entry in self.requests)
        return by_id

    def encode(self) -> bytes:
        """Return a snapshot for `decode`. Its second byte is the version."""
        markers = {pid: entry.last_marker for pid, entry in self._entries.items() if entry.last_marker != NO_MARKER}
        return msgspec.msgpack.encode((VERSION, self._encode_batches(), markers, self.transactions.first_offsets))

    def _encode_batches(self) -> bytes:
        """Return a snapshot of version 1."""
        rows = [(pid, entry.epoch, entry.last_append_ms, entry.batches) for pid, entry in self._entries.items()]
        if not len(self.requests):
            return msgspec.msgpack.encode((1, rows))
        # An array of two: the version, and an array of this many rows, the last of which are already encoded.
        begin = b"\x92\x01" + MANY_ROWS + len(self).to_bytes(4)
        return b"".join((begin, *map(msgspec.msgpack.encode, rows), self.requests.encode()))

    @classmethod
    def decode(cls, data: bytes) -> ProducerStates:
        """Decode a snapshot whose integrity was checked. Raises UnknownFormatError, msgspec.DecodeError."""
        if len(data) > 1:
            formats.PRODUCER_STATE.check(data[1], "a snapshot of producers")
        states = cls()
        markers: dict[int, MarkerMetadata] = {}
        if data[1:2] != _VERSION_1:
            _, data, markers, states.transactions.first_offsets = _transactions_decoder.decode(data)
            states.transactions.last_restored_marker = max((marker.offset for marker in markers.values()), default=-1)
        if data[2:3] == MANY_ROWS:
            # The bytes 3 to 6 count the rows. The requests are cut off, so that only the others are decoded.
            requests = memoryview(data)[rows_at_end(data) :]
            states.requests.load_rows(requests)
            others = int.from_bytes(data[3:7]) - len(states.requests)
            data = data[:3] + others.to_bytes(4) + data[7 : len(data) - len(requests)]
        _, rows = _snapshot_decoder.decode(data)
        for producer_id, epoch, last_append_ms, batches in rows:
            states._entries[producer_id] = ProducerEntry(
                epoch, batches, last_append_ms, markers.get(producer_id, NO_MARKER)
            )
        return states


_Row = tuple[int, int, int, list[BatchMetadata]]
_snapshot_decoder = msgspec.msgpack.Decoder(tuple[int, list[_Row]])
_transactions_decoder = msgspec.msgpack.Decoder(tuple[int, bytes, dict[int, MarkerMetadata], dict[int, int]])


def open_transactions_in(snapshot: bytes) -> dict[int, int]:
    """Return the first offsets of a snapshot's open transactions. Raises as `ProducerStates.decode`."""
    if len(snapshot) > 1:
        formats.PRODUCER_STATE.check(snapshot[1], "a snapshot of producers")
    return {} if snapshot[1:2] == _VERSION_1 else _transactions_decoder.decode(snapshot)[3]


def _batch_of(request: RequestEntry) -> BatchMetadata:
    return BatchMetadata(0, request.last_offset - request.first_offset, request.first_offset, request.last_offset)


def _check_request(header: BatchHeader, request: RequestEntry | None) -> BatchMetadata | None:
    if header.producer_epoch or header.base_sequence:
        raise InvalidRecordError(
            f"producer id {header.producer_id} belongs to a single request, but has epoch {header.producer_epoch} and "
            f"sequence {header.base_sequence}: get a producer id with InitProducerId"
        )
    if request is None:
        return None
    batch = _batch_of(request)
    if batch.last_sequence != header.last_offset_delta:
        raise InvalidRecordError(
            f"the request with this id had {counted(batch.last_sequence + 1, 'record')} for this partition before, "
            f"and now has {header.last_offset_delta + 1}: other records need another request id"
        )
    return batch


def _check_new_epoch(header: BatchHeader, entry: ProducerEntry) -> None:
    if header.producer_epoch < entry.epoch:
        raise InvalidProducerEpochError(
            f"producer {header.producer_id} of epoch {header.producer_epoch} was replaced by epoch {entry.epoch}"
        )
    if header.base_sequence:
        raise OutOfOrderSequenceError(
            f"producer {header.producer_id} begins epoch {header.producer_epoch} at sequence "
            f"{header.base_sequence}; a new epoch begins at 0"
        )


def _check_sequence(header: BatchHeader, entry: ProducerEntry) -> BatchMetadata | None:
    last = advance_sequence(header.base_sequence, header.last_offset_delta)
    for batch in entry.batches:
        if batch.first_sequence == header.base_sequence and batch.last_sequence == last:
            return batch
    expected = advance_sequence(entry.last_sequence, 1)
    if header.base_sequence != expected:
        raise OutOfOrderSequenceError(
            f"producer {header.producer_id} epoch {header.producer_epoch} sent sequence "
            f"{header.base_sequence}, expected {expected}"
        )
    return None
