"""The transactional ids of one partition of `__transaction_state`: their states, timeouts and limits. Pure.

`requests` has the transitions. They decide on the *latest* state, which includes records that are not committed yet,
so that they need not wait for each other. Answers and markers depend only on committed records.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from typing import NamedTuple

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.step import CoordinatorStep
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.transactions.errors import ProducerIdNeededError
from ottla.cluster.transactions.records import TransactionMetadata, TransactionRecord, TransactionState, decode_record
from ottla.errors import OttlaError
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.storage.producers.request_ids import KEPT_MS

FENCING_EPOCH = 2**15 - 1
"""The last epoch. Only markers have it; a producer gets a new id instead."""
PUBLISH_PREFIX = "__publish/"
"""The id of an atomic publish is this, a hash of its principal, a slash, and a hash of its request id."""
IDS_MAX = 10_000
"""The limit for the ids that clients name, and separately for the atomic publishes of each principal."""
EVICTABLE_MS = 3_600_000
"""At that limit, a new id replaces one that was unused for this long."""
PARTITIONS_MAX = 200_000
"""The limit for the partitions of all open transactions."""
RECEIPT_BYTES_MAX = 2 << 20
"""The limit for all receipts. One principal may use a quarter."""
IDS_PER_STEP = 200
RETRY_ABORT_MS = 500


class TransactionStep(CoordinatorStep[TransactionRecord]):
    """A transaction coordinator's decision."""


class Decision(NamedTuple):
    """A prepared transaction, which needs markers. offset: the `applied_offset` once it was prepared."""

    transactional_id: str
    metadata: TransactionMetadata
    offset: int


class _Owner:
    """Ids that share a limit and an expiry time, the least recently updated one first."""

    def __init__(self) -> None:
        self.ids: dict[str, TransactionMetadata] = {}
        self.receipt_bytes = 0


def _owner_of(transactional_id: str) -> str:
    return transactional_id.rpartition("/")[0] if transactional_id.startswith(PUBLISH_PREFIX) else ""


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

    def __init__(self) -> None:
        self.committed: dict[str, TransactionMetadata] = {}
        self.applied_offset = -1
        """The offset of the last committed step."""
        self._owners: dict[str, _Owner] = {}
        self._partitions = self._receipt_bytes = 0
        self._loading: dict[bytes, bytes] = {}
        self._timeouts_ms: dict[str, int] = {}
        """When each open transaction times out, on the monotonic clock."""
        self._decisions: list[Decision] = []
        self._new_producer_id: int | None = None
        self._publishers: deque[ProducerIdAndEpoch] = deque(maxlen=100)
        """The producers of complete atomic publishes. Later ones reuse them, so that partitions see few producers."""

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
            if metadata.state.is_prepared:
                self._decisions.append(Decision(transactional_id, metadata, self.applied_offset))

    def take_decisions(self) -> list[Decision]:
        """Return the transactions that were prepared since the last call. Each stays so until `complete`."""
        decisions, self._decisions = self._decisions, []
        return decisions

    # Changes.

    def latest(self, transactional_id: str) -> TransactionMetadata | None:
        """Return the state that an id will have once all appended records are committed."""
        owner = self._owners.get(_owner_of(transactional_id))
        return None if owner is None else owner.ids.get(transactional_id)

    def write(self, transactional_id: str, metadata: TransactionMetadata, now: Timestamps) -> TransactionStep:
        """Store the next state of an id. Raises CoordinatorNotAvailableError at a limit."""
        before = self.latest(transactional_id)
        records = self._make_room(transactional_id, now) if before is None else []
        if self._partitions + len(metadata.partitions) - len(before.partitions if before else ()) > PARTITIONS_MAX:
            raise CoordinatorNotAvailableError(
                f"the open transactions of this coordinator have {self._partitions} partitions, and the limit is "
                f"{PARTITIONS_MAX}: try again when some have ended"
            )
        if metadata.state is TransactionState.ONGOING and (before is None or not before.state.is_open):
            metadata = metadata._replace(start_ms=now.wall_ms)
            self._timeouts_ms[transactional_id] = now.now_ms + metadata.timeout_ms
        return self._append([*records, TransactionRecord(transactional_id, metadata._replace(update_ms=now.wall_ms))])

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

        if _owner_of(transactional_id) and metadata.producer.epoch + 2 < FENCING_EPOCH:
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
        name = _owner_of(transactional_id)
        owner = self._owners.get(name) or self._owners.setdefault(name, _Owner())
        for sign, counted in ((-1, owner.ids.pop(transactional_id, None)), (1, metadata)):
            if counted is not None:
                self._partitions += sign * len(counted.partitions)
                self._receipt_bytes += sign * len(counted.receipt)
                owner.receipt_bytes += sign * len(counted.receipt)
        if metadata is not None:
            owner.ids[transactional_id] = metadata
        elif not owner.ids:
            del self._owners[name]
        if metadata is None or not metadata.state.is_open:
            self._timeouts_ms.pop(transactional_id, None)

    def _make_room(self, transactional_id: str, now: Timestamps) -> list[TransactionRecord]:
        """Return the tombstones that a new id needs."""
        owner = self._owners.get(_owner_of(transactional_id))
        if owner is None or len(owner.ids) < IDS_MAX:
            return []
        unused = next(_unused(owner.ids, now.wall_ms - EVICTABLE_MS), None)
        if unused is None:
            raise CoordinatorNotAvailableError(
                f"this coordinator has {IDS_MAX} transactional ids that were used in the last hour: let producers "
                "keep their ids when they restart"
            )
        return [TransactionRecord(unused, None)]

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

    def new_publisher(self, transactional_id: str) -> ProducerIdAndEpoch:
        """Return a producer with an unused epoch, for an atomic publish.

        Raises ProducerIdNeededError, and CoordinatorNotAvailableError if there is no room for its outcome.
        """
        owner = self._owners.get(_owner_of(transactional_id)) or _Owner()
        if len(owner.ids) >= IDS_MAX or max(4 * owner.receipt_bytes, self._receipt_bytes) >= RECEIPT_BYTES_MAX:
            raise CoordinatorNotAvailableError(
                f"this coordinator has no room for more outcomes of atomic publishes; it keeps {len(owner.ids)} of "
                "this principal, each for five minutes: send fewer and larger requests"
            )
        return self._publishers.pop() if self._publishers else self.new_producer()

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
        return self.write(transactional_id, aborted(metadata, metadata.producer), now)

    def expire_ids(self, expiration_ms: int, now: Timestamps) -> TransactionStep:
        """Delete up to IDS_PER_STEP ids that were unused for `expiration_ms`, or are old atomic publishes."""
        tombstones = (
            TransactionRecord(transactional_id, None)
            for name, owner in self._owners.items()
            for transactional_id in _unused(owner.ids, now.wall_ms - (KEPT_MS if name else expiration_ms))
        )
        return self._append(list(islice(tombstones, IDS_PER_STEP)))


def _unused(ids: Mapping[str, TransactionMetadata], since_ms: int) -> Iterator[str]:
    return (name for name, metadata in ids.items() if metadata.update_ms <= since_ms and not metadata.state.is_open)
