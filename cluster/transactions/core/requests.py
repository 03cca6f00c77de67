"""The requests to a transaction coordinator, and the transitions that they cause. Pure.

    Empty or Complete -> Ongoing -> PrepareCommit or PrepareAbort -> (markers) -> CompleteCommit or CompleteAbort

`records.TRANSITIONS` lists all of them. A request that raises has changed nothing.
Source: KIP-98, KIP-360 and KIP-890.
"""

from collections.abc import Iterable

from msgspec import Struct

from ottla.cluster.coordination.step import PendingReply
from ottla.cluster.coordination.timestamps import Timestamps
from ottla.cluster.transactions.core.coordinator import (
    FENCING_EPOCH,
    PUBLISH_PREFIX,
    Decision,
    TransactionCoordinator,
    TransactionStep,
    aborted,
    bumped,
)
from ottla.cluster.transactions.core.errors import (
    InvalidProducerIdMappingError,
    ProducerFencedError,
    TransactionAbortableError,
)
from ottla.cluster.transactions.core.records import TopicPartition, TransactionMetadata, TransactionState
from ottla.common.wording import counted
from ottla.errors import OttlaError
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.storage.producers.errors import ConcurrentTransactionsError, InvalidTransactionStateError

TRANSACTION_PARTITIONS_MAX, TRANSACTION_TOPICS_MAX = 10_000, 2000
"""The limits of one transaction. With them, its state always fits into one batch."""
_ABORTED = (TransactionState.PREPARE_ABORT, TransactionState.COMPLETE_ABORT)


class InitProducer(Struct, frozen=True):
    """Gives a producer its id and epoch, after aborting what is open."""

    key: str
    timeout_ms: int
    current: ProducerIdAndEpoch | None = None
    """The id and epoch of a running producer; None for a new one."""
    principal: str = ""

    def decide(
        self, coordinator: TransactionCoordinator, pending_reply: PendingReply[ProducerIdAndEpoch], now: Timestamps
    ) -> TransactionStep:
        """Begin a new epoch. A repeated request of a running producer gets the same one again (KIP-360)."""
        metadata = coordinator.latest(self.key)
        if metadata is None:
            producer = coordinator.new_producer()
        elif self.current not in (None, metadata.producer, metadata.previous):
            raise _fenced_error(coordinator, self.key, self.current)
        elif metadata.state.is_prepared:
            raise _concurrent_error(self.key)
        elif metadata.state is TransactionState.ONGOING:
            step = coordinator.write(self.key, aborted(metadata, self.current), now)
            return step.answer(pending_reply, _concurrent_error(self.key))
        else:
            is_repeated = self.current is not None and self.current == metadata.previous
            producer = metadata.producer if is_repeated else bumped(metadata.producer)
            if producer.epoch >= FENCING_EPOCH:
                producer = coordinator.new_producer()
        metadata = TransactionMetadata(producer, self.timeout_ms, previous=self.current, principal=self.principal)
        return coordinator.write(self.key, metadata, now).answer(pending_reply, producer)


class AddPartitions(Struct, frozen=True):
    """Adds partitions to a transaction, which the first ones begin.

    The answer is an offset of the coordinator's log. The decision on this transaction will have a higher one.
    """

    key: str
    producer: ProducerIdAndEpoch
    partitions: tuple[TopicPartition, ...]
    verify_only: bool = False
    """Whether partitions that the transaction lacks are refused instead."""

    def decide(
        self, coordinator: TransactionCoordinator, pending_reply: PendingReply[int], now: Timestamps
    ) -> TransactionStep:
        """Answer once the partitions are committed as part of the transaction."""
        metadata = _require_producer(coordinator, self.key, self.producer)
        if metadata.state.is_prepared and not self.verify_only:
            raise _concurrent_error(self.key)
        missing = set(self.partitions)
        if metadata.state is TransactionState.ONGOING:
            missing.difference_update(metadata.partitions)
        if missing and self.verify_only:
            topic, index = min(missing)
            raise TransactionAbortableError(
                f"{topic}-{index} is not part of an ongoing transaction of {self.key!r}: abort, and begin a new one"
            )
        step = TransactionStep()
        if missing:
            partitions = _within_limits(missing.union(metadata.partitions))
            ongoing = metadata._replace(state=TransactionState.ONGOING, partitions=partitions, previous=None)
            step = coordinator.write(self.key, ongoing, now)
        elif self.partitions and not coordinator.is_committed(self.key):
            # Writing the state again makes the answer wait for the earlier record.
            step = coordinator.write(self.key, metadata, now)
        return step.answer(pending_reply, coordinator.applied_offset)


class EndTransaction(Struct, frozen=True):
    """Commits or aborts a transaction. The answer is the producer's next epoch, and does not wait for the markers."""

    key: str
    producer: ProducerIdAndEpoch
    commit: bool
    bumps_epoch: bool
    """Every transaction has its own epoch (KIP-890). Otherwise a late request can end a later transaction."""
    receipt: bytes = b""
    is_conflict: bool = False
    """An atomic publish aborts only because its condition does not hold."""

    def decide(
        self, coordinator: TransactionCoordinator, pending_reply: PendingReply[ProducerIdAndEpoch], now: Timestamps
    ) -> TransactionStep:
        """Store the decision, or repeat the answer to it."""
        metadata = coordinator.latest(self.key)
        if self.bumps_epoch and metadata is not None and metadata.previous == self.producer:
            if metadata.state is TransactionState.EMPTY or (self.commit and not metadata.state.is_commit):
                raise _fenced_error(coordinator, self.key, self.producer)
            return self._repeat(coordinator, metadata, pending_reply, now)
        metadata = _require_producer(coordinator, self.key, self.producer)
        if metadata.state is not TransactionState.ONGOING:
            if not self.bumps_epoch:
                return self._repeat(coordinator, metadata, pending_reply, now)
            if self.commit:
                raise self._wrong_state(metadata)
            # The producer cannot know whether a failed Produce has begun a transaction, so it may always abort.
            if metadata.state.is_prepared:
                raise _concurrent_error(self.key)
            metadata = metadata._replace(start_ms=now.wall_ms)
        state = TransactionState.PREPARE_COMMIT if self.commit else TransactionState.PREPARE_ABORT
        metadata = metadata._replace(state=state, receipt=self.receipt or metadata.receipt)
        if self.bumps_epoch:
            metadata = metadata._replace(producer=bumped(self.producer), previous=self.producer)
        # After its last epoch the producer needs a new id, which it gets when the markers with the old one are written.
        answer = metadata.producer if metadata.producer.epoch < FENCING_EPOCH else _concurrent_error(self.key)
        step = coordinator.write(self.key, metadata, now)
        if self.is_conflict:
            coordinator.note_conflict(self.key)
        return step.answer(pending_reply, answer)

    def _repeat(
        self,
        coordinator: TransactionCoordinator,
        metadata: TransactionMetadata,
        pending_reply: PendingReply[ProducerIdAndEpoch],
        now: Timestamps,
    ) -> TransactionStep:
        _require_committed(coordinator, self.key)
        if metadata.state is TransactionState.EMPTY or metadata.state.is_commit != self.commit:
            raise self._wrong_state(metadata)
        if metadata.producer.epoch < FENCING_EPOCH:
            return TransactionStep().answer(pending_reply, metadata.producer)
        if metadata.state.is_prepared:
            raise _concurrent_error(self.key)
        producer = coordinator.new_producer()
        return coordinator.write(self.key, metadata._replace(producer=producer), now).answer(pending_reply, producer)

    def _wrong_state(self, metadata: TransactionMetadata) -> InvalidTransactionStateError:
        return InvalidTransactionStateError(
            f"transactional id {self.key!r} is in the state {metadata.state.label}, so it has no transaction to "
            f"{'commit' if self.commit else 'abort'}"
        )


class BeginPublish(Struct, frozen=True):
    """Begins the transaction of an atomic publish. The answer is an earlier attempt's, unless that has aborted."""

    key: str
    timeout_ms: int
    partitions: tuple[TopicPartition, ...]
    """Empty to only ask for an earlier attempt. Without one, the answer's state is EMPTY."""
    receipt: bytes

    def decide(
        self, coordinator: TransactionCoordinator, pending_reply: PendingReply[TransactionMetadata], now: Timestamps
    ) -> TransactionStep:
        """Store a new transaction, or find the earlier one."""
        metadata = coordinator.latest(self.key)
        if not self.partitions and (metadata is None or metadata.state in _ABORTED):
            _require_committed(coordinator, self.key)
            empty = TransactionMetadata(ProducerIdAndEpoch(-1, -1), 0, TransactionState.EMPTY)
            return TransactionStep().answer(pending_reply, empty)
        if metadata is None or metadata.state is TransactionState.COMPLETE_ABORT:
            partitions, producer = _within_limits(self.partitions), coordinator.new_publisher()
            metadata = TransactionMetadata(
                producer, self.timeout_ms, TransactionState.ONGOING, partitions, receipt=self.receipt
            )
            return coordinator.write(self.key, metadata, now).answer(pending_reply, metadata)
        if metadata.state is TransactionState.PREPARE_ABORT:
            raise _concurrent_error(self.key)
        _require_committed(coordinator, self.key)
        return TransactionStep().answer(pending_reply, metadata)


class RequireMarkers(Struct, frozen=True):
    """Succeeds once the markers of an id's decided transaction are committed."""

    key: str

    def decide(
        self, coordinator: TransactionCoordinator, pending_reply: PendingReply[bool], _now: Timestamps
    ) -> TransactionStep:
        """Raise ConcurrentTransactionsError until then."""
        if (metadata := coordinator.latest(self.key)) is not None and metadata.state.is_prepared:
            raise _concurrent_error(self.key)
        return TransactionStep().answer(pending_reply, True)


class AbortTransaction(Struct, frozen=True, tag="abort"):
    """Aborts for an operator, and fences the producer. `producer` and `start_ms` name the transaction they saw."""

    key: str
    producer: ProducerIdAndEpoch
    start_ms: int

    def decide(
        self, coordinator: TransactionCoordinator, pending_reply: PendingReply[TransactionMetadata], now: Timestamps
    ) -> TransactionStep:
        """Store the decision, or repeat the answer to it."""
        if self.key.startswith(PUBLISH_PREFIX):
            raise InvalidTransactionStateError(f"{self.key!r} is an atomic publish: wait some seconds for its timeout")
        metadata = coordinator.latest(self.key)
        if metadata is not None and metadata.start_ms == self.start_ms:
            if metadata.state is TransactionState.ONGOING and metadata.producer == self.producer:
                return coordinator.write(self.key, aborted(metadata, None), now).answer(pending_reply, metadata)
            if metadata.state in _ABORTED and metadata.producer == bumped(self.producer) and metadata.previous is None:
                _require_committed(coordinator, self.key)
                return TransactionStep().answer(pending_reply, metadata)
        raise InvalidTransactionStateError(
            f"this transaction of {self.key!r} is not ongoing, so nothing was aborted: `ottla transactions list` shows "
            "the present state"
        )


class CompleteTransaction(Struct, frozen=True):
    """All markers of a prepared transaction are committed."""

    key: str
    decision: Decision

    def decide(
        self, coordinator: TransactionCoordinator, pending_reply: PendingReply[None], now: Timestamps
    ) -> TransactionStep:
        """Complete the transaction."""
        return coordinator.complete(self.decision, now).answer(pending_reply, None)


class ExpireIds(Struct, frozen=True):
    """Delete some unused ids. The answer is their number."""

    expiration_ms: int
    key: str = ""

    def decide(
        self, coordinator: TransactionCoordinator, pending_reply: PendingReply[int], now: Timestamps
    ) -> TransactionStep:
        """Write their tombstones."""
        step = coordinator.expire_ids(self.expiration_ms, now)
        return step.answer(pending_reply, len(step.records))


def _require_producer(
    coordinator: TransactionCoordinator, transactional_id: str, producer: ProducerIdAndEpoch
) -> TransactionMetadata:
    metadata = coordinator.latest(transactional_id)
    if metadata is None or metadata.producer.producer_id != producer.producer_id:
        raise InvalidProducerIdMappingError(
            f"producer {producer.producer_id} does not have the transactional id {transactional_id!r}, which may have "
            "expired: create a new producer"
        )
    if producer != metadata.producer or producer.epoch == FENCING_EPOCH:
        raise _fenced_error(coordinator, transactional_id, producer)
    return metadata


def _require_committed(coordinator: TransactionCoordinator, transactional_id: str) -> None:
    if not coordinator.is_committed(transactional_id):
        raise _concurrent_error(transactional_id)


def _within_limits(partitions: Iterable[TopicPartition]) -> tuple[TopicPartition, ...]:
    ordered = tuple(sorted(partitions))
    topics = len({topic for topic, _ in ordered})
    if len(ordered) > TRANSACTION_PARTITIONS_MAX or topics > TRANSACTION_TOPICS_MAX:
        raise TransactionAbortableError(
            f"a transaction with {len(ordered)} partitions of {counted(topics, 'topic')}; the limits are "
            f"{TRANSACTION_PARTITIONS_MAX} and {TRANSACTION_TOPICS_MAX}: abort, and use smaller transactions"
        )
    return ordered


def _concurrent_error(transactional_id: str) -> ConcurrentTransactionsError:
    return ConcurrentTransactionsError(f"the last transaction of {transactional_id!r} is not complete yet: try again")


def _fenced_error(
    coordinator: TransactionCoordinator, transactional_id: str, producer: ProducerIdAndEpoch | None
) -> OttlaError:
    metadata = coordinator.committed.get(transactional_id)
    if metadata is None or metadata.producer == producer:
        # A failover may still undo the new epoch, and a late copy of this request could then succeed.
        return _concurrent_error(transactional_id)
    if producer == metadata.previous:
        return ProducerFencedError(
            f"this transaction of {transactional_id!r} has already ended, for example by its timeout of "
            f"{metadata.timeout_ms} ms: abort it, and begin a new one"
        )
    return ProducerFencedError(
        f"another producer has the transactional id {transactional_id!r}, in epoch {metadata.producer.epoch}: close "
        "this one, and give each running producer its own id. An operator's abort has the same effect"
    )
