"""The transactional ids of one partition of `__transaction_state`: their states, timeouts and limits. Pure.

`requests` makes the transitions. They decide on the *latest* state, which includes records that are not committed yet,
so that they need not wait for each other. Answers and markers depend only on committed records.
"""

from collections import Counter, deque
from collections.abc import Iterable, Iterator
from itertools import islice, takewhile
from typing import NamedTuple

from ottla.cluster.coordination.step import CoordinatorStep
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.counters import TransactionCounters
from ottla.cluster.transactions.core.errors import CoordinatorFullError, ProducerIdNeededError
from ottla.cluster.transactions.core.records import (
    TRANSITIONS,
    TransactionMetadata,
    TransactionRecord,
    TransactionState,
    decode_record,
)
from ottla.errors import OttlaError
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.storage.producers.request_ids import KEPT_MS

FENCING_EPOCH = 2**15 - 1
"""The last epoch. Only markers have it; a producer gets a new id instead."""
PUBLISH_PREFIX = "__publish/"
"""The id of an atomic publish is this, a hash of its principal, a slash, and a hash of its request id."""
OWNER_BYTES_MAX = 6 << 20
"""The memory for the ids of one principal: about 10,000."""
TOTAL_BYTES_MAX = 4 * OWNER_BYTES_MAX
PUBLISHER_BYTES_MAX = 16 << 20
"""Separately, for its atomic publishes of the last five minutes: about 85 a second. It leaves others a full share."""
RESERVE = 0.5
"""Only known ids may exceed the limits, by this fraction, so that new ids never stop a running producer."""
EVICTABLE_MS = 3_600_000
"""At these limits, ids that were unused for this long are deleted. At its own, a principal evicts only its own."""
IDS_PER_STEP = 200
RETRY_ABORT_MS = 500


class TransactionStep(CoordinatorStep[TransactionRecord]):
    """A transaction coordinator's decision."""


class Decision(NamedTuple):
    """A prepared transaction, which needs markers."""

    transactional_id: str
    metadata: TransactionMetadata
    offset: int
    """The coordinator's `applied_offset` once it was prepared."""


def _is_publish(transactional_id: str) -> bool:
    return transactional_id.startswith(PUBLISH_PREFIX)


def _owner(transactional_id: str, metadata: TransactionMetadata) -> str:
    return transactional_id.rpartition("/")[0] if _is_publish(transactional_id) else metadata.principal


def _size(transactional_id: str, metadata: TransactionMetadata | None) -> int:
    """Estimate the memory of an id in bytes."""
    if metadata is None:
        return 0
    return 500 + len(transactional_id) + len(metadata.receipt) + 150 * len(metadata.partitions)


def aborted(metadata: TransactionMetadata, previous: ProducerIdAndEpoch | None) -> TransactionMetadata:
    """Return the state in which the coordinator aborts a transaction. The new epoch fences its remaining requests."""
    return metadata._replace(
        producer=bumped(metadata.producer), state=TransactionState.PREPARE_ABORT, previous=previous
    )


def bumped(producer: ProducerIdAndEpoch) -> ProducerIdAndEpoch:
    """Return a producer with its next epoch."""
    return ProducerIdAndEpoch(producer.producer_id, producer.epoch + 1)


class TransactionCoordinator:
    """Implements `CoordinatorStateMachine` for transactions."""

    def __init__(self, counters: TransactionCounters) -> None:
        self._counters = counters
        self.committed: dict[str, TransactionMetadata] = {}
        self.open: dict[str, TransactionMetadata] = {}
        """Those of `committed` whose transaction is open."""
        self.applied_offset = -1
        """The offset of the last committed step."""
        self._latest: dict[str, TransactionMetadata] = {}
        """The least recently updated id comes first."""
        self._owner_bytes = Counter[str]()
        self._total_bytes = 0
        self._loading: dict[bytes, bytes] = {}
        self._timeouts_ms: dict[str, int] = {}
        """When each open transaction times out, on the monotonic clock."""
        self._decisions: list[Decision] = []
        self._new_producer_id: int | None = None
        self._publishers: deque[ProducerIdAndEpoch] = deque(maxlen=100)
        """The producers of complete atomic publishes. Later ones reuse them, so that partitions see few producers."""
        self._conflicts: set[str] = set()
        """The open atomic publishes that are being aborted for their conditions."""

    # Loading and replay.

    def next_at(self, offset: int) -> None:
        """Note the offset of the next committed record."""
        self.applied_offset = max(self.applied_offset, offset)

    def read(self, key: bytes, value: bytes | None, _now: Timestamps) -> None:
        """Load one record. Only the last one of each id is decoded."""
        self._loading.pop(key, None)
        if value is not None:
            self._loading[key] = value

    def read_all(self) -> Iterator[None]:
        """Decode the loaded records in steps."""
        for number, (key, value) in enumerate(self._loading.items(), 1):
            record = decode_record(key, value)
            self._set_latest(*record)
            self.replay((record,))
            if number % IDS_PER_STEP == 0:
                yield
        self._loading.clear()

    def loaded(self, now: Timestamps) -> TransactionStep:
        """Start the timeouts. A wrong clock of the last coordinator can at most make one start again."""
        for transactional_id, metadata in self.committed.items():
            if metadata.state is TransactionState.ONGOING:
                age_ms = max(0, now.wall_ms - metadata.start_ms)
                self._timeouts_ms[transactional_id] = now.now_ms + metadata.timeout_ms - age_ms
        return TransactionStep()

    def replay(self, records: Iterable[TransactionRecord]) -> None:
        """Apply committed records."""
        for transactional_id, metadata in records:
            if metadata is None:
                del self.committed[transactional_id]
                continue
            self.committed[transactional_id] = metadata
            if metadata.state.is_open:
                self.open[transactional_id] = metadata
            elif self.open.pop(transactional_id, None) is not None:
                self._counters.commits += metadata.state.is_commit
                self._counters.aborts += not metadata.state.is_commit
            if metadata.state.is_prepared:
                self._decisions.append(Decision(transactional_id, metadata, self.applied_offset))

    def take_decisions(self) -> list[Decision]:
        """Return the transactions that were prepared since the last call. Each stays so until `complete`."""
        decisions, self._decisions = self._decisions, []
        return decisions

    # Changes.

    def latest(self, transactional_id: str) -> TransactionMetadata | None:
        """Return the state that an id will have once all appended records are committed."""
        return self._latest.get(transactional_id)

    def is_committed(self, transactional_id: str) -> bool:
        """Return whether all appended records of an id are committed."""
        return self.committed.get(transactional_id) is self._latest.get(transactional_id)

    def write(self, transactional_id: str, metadata: TransactionMetadata, now: Timestamps) -> TransactionStep:
        """Store the next state of an id. Raises CoordinatorFullError at a limit."""
        before = self.latest(transactional_id)
        assert metadata.state in TRANSITIONS[None if before is None else before.state], (before, metadata)
        records = self._make_room(transactional_id, metadata, now)
        if metadata.state is TransactionState.ONGOING and (before is None or not before.state.is_open):
            metadata = metadata._replace(start_ms=now.wall_ms)
            self._timeouts_ms[transactional_id] = now.now_ms + metadata.timeout_ms
            if _is_publish(transactional_id):
                self._publishers.remove(metadata.producer)
        return self._append([*records, TransactionRecord(transactional_id, metadata._replace(update_ms=now.wall_ms))])

    def note_conflict(self, transactional_id: str) -> None:
        """Let a later atomic publish reuse the producer of this one, although it aborts."""
        self._conflicts.add(transactional_id)

    def complete(self, decision: Decision, now: Timestamps) -> TransactionStep:
        """Complete a prepared transaction, all of whose markers are committed."""
        transactional_id, metadata, _ = decision
        if self.latest(transactional_id) is not metadata:
            # An earlier attempt has appended the record, and then the log has failed.
            return TransactionStep()
        state = TransactionState.COMPLETE_COMMIT if metadata.state.is_commit else TransactionState.COMPLETE_ABORT
        step = self.write(transactional_id, metadata._replace(state=state, partitions=()), now)

        def release_producer() -> TransactionStep:
            # With a higher epoch than the markers, so that a repeated one can never match the next transaction.
            self._publishers.append(bumped(metadata.producer))
            return TransactionStep()

        # Any other abort may be due to a forged batch with this producer's id, which would stop the next request, too.
        is_sound = state.is_commit or transactional_id in self._conflicts
        self._conflicts.discard(transactional_id)
        if _is_publish(transactional_id) and is_sound and metadata.producer.epoch + 2 < FENCING_EPOCH:
            step.on_commit = release_producer
        return step

    def _append(self, records: list[TransactionRecord]) -> TransactionStep:
        before = [(record.transactional_id, self.latest(record.transactional_id)) for record in records]
        for record in records:
            self._set_latest(*record)

        def revert(_cause: OttlaError) -> TransactionStep:
            # Either the log has refused the records at once, or this coordinator's leader epoch is over.
            for transactional_id, metadata in before:
                self._set_latest(transactional_id, metadata)
            return TransactionStep()

        return TransactionStep(records=records, on_failure=revert)

    def _set_latest(self, transactional_id: str, metadata: TransactionMetadata | None) -> None:
        for sign, counted in ((-1, self._latest.pop(transactional_id, None)), (1, metadata)):
            if counted is not None:
                owner, size = _owner(transactional_id, counted), sign * _size(transactional_id, counted)
                self._total_bytes += size
                self._owner_bytes[owner] += size
                if not self._owner_bytes[owner]:
                    del self._owner_bytes[owner]
        if metadata is not None:
            self._latest[transactional_id] = metadata
        if metadata is None or not metadata.state.is_open:
            self._timeouts_ms.pop(transactional_id, None)

    def _make_room(
        self, transactional_id: str, metadata: TransactionMetadata, now: Timestamps
    ) -> list[TransactionRecord]:
        """Return the tombstones that a larger state needs. The end of a transaction is never refused."""
        owner, before = _owner(transactional_id, metadata), self.latest(transactional_id)
        growth = _size(transactional_id, metadata) - _size(transactional_id, before)
        factor = 1 if before is None else 1 + RESERVE
        owner_max = int(factor * (PUBLISHER_BYTES_MAX if _is_publish(transactional_id) else OWNER_BYTES_MAX))
        total_max = int(factor * TOTAL_BYTES_MAX)
        excess = growth + max(self._owner_bytes[owner] - owner_max, self._total_bytes - total_max)
        if min(growth, excess) <= 0 or metadata.state.is_prepared:
            return []
        tombstones = []
        for name, unused in takewhile(
            lambda item: now.wall_ms - item[1].update_ms >= EVICTABLE_MS, self._latest.items()
        ):
            is_evictable = _owner(name, unused) == owner or self._owner_bytes[owner] + growth <= owner_max
            if is_evictable and name != transactional_id and not unused.state.is_open:
                tombstones.append(TransactionRecord(name, None))
                excess -= _size(name, unused)
                if excess <= 0:
                    return tombstones
        self._counters.refusals += 1
        if _is_publish(transactional_id):
            subject, remedy = "another atomic publish", "send fewer and larger requests"
        elif before is None:
            subject, remedy = (
                "a new transactional id",
                "let producers reuse their ids (Flink: the naming strategy POOLING)",
            )
        else:
            subject, remedy = "more partitions in open transactions", "use smaller transactions"
        raise CoordinatorFullError(
            f"this coordinator has no room for {subject}: this principal uses {self._owner_bytes[owner]} of "
            f"{owner_max} bytes, and all use {self._total_bytes} of {total_max}; try again, and {remedy}"
        )

    # Producer ids.

    def supply_producer_id(self, producer_id: int) -> None:
        """Provide an unused producer id, after ProducerIdNeededError."""
        self._new_producer_id = producer_id

    def new_producer(self) -> ProducerIdAndEpoch:
        """Return a producer with an unused id. Raises ProducerIdNeededError."""
        producer_id, self._new_producer_id = self._new_producer_id, None
        if producer_id is None:
            raise ProducerIdNeededError("the coordinator has no unused producer id yet: try again")
        return ProducerIdAndEpoch(producer_id, 0)

    def new_publisher(self) -> ProducerIdAndEpoch:
        """Return a producer with an unused epoch for an atomic publish. It stays available until `write` stores it.

        Raises ProducerIdNeededError.
        """
        if not self._publishers:
            self._publishers.append(self.new_producer())
        return self._publishers[-1]

    # Time.

    def next_deadline_ms(self, transactional_id: str) -> int | None:
        """Return when an id's transaction times out."""
        metadata = self.latest(transactional_id)
        is_ongoing = metadata is not None and metadata.state is TransactionState.ONGOING
        return self._timeouts_ms.get(transactional_id) if is_ongoing else None

    def deadlines(self) -> Iterable[tuple[str, int]]:
        """Return the timeouts of all open transactions."""
        return self._timeouts_ms.items()

    def expire(self, transactional_id: str, now: Timestamps) -> TransactionStep:
        """Abort a transaction that has timed out. Its producer may continue once it has the new epoch."""
        metadata, deadline_ms = self.latest(transactional_id), self.next_deadline_ms(transactional_id)
        if metadata is None or deadline_ms is None or now.now_ms < deadline_ms:
            return TransactionStep()
        self._timeouts_ms[transactional_id] = now.now_ms + RETRY_ABORT_MS
        step = self.write(transactional_id, aborted(metadata, metadata.producer), now)
        step.on_commit = self._count_timeout
        return step

    def _count_timeout(self) -> TransactionStep:
        self._counters.timeouts += 1
        return TransactionStep()

    def expire_ids(self, expiration_ms: int, now: Timestamps) -> TransactionStep:
        """Delete up to IDS_PER_STEP ids that were unused for `expiration_ms`, or are old atomic publishes."""
        tombstones = (
            TransactionRecord(name, None)
            for name, metadata in self._latest.items()
            if now.wall_ms - metadata.update_ms >= (KEPT_MS if _is_publish(name) else expiration_ms)
            and not metadata.state.is_open
        )
        return self._append(list(islice(tombstones, IDS_PER_STEP)))
