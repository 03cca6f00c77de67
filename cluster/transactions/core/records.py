"""The state of a transactional id, and its record in `__transaction_state`. Pure.

The records have Kafka's schema, so that its tools can read them. Source: TransactionLogKey.json and
TransactionLogValue.json in Kafka's transaction-coordinator.
"""

from collections.abc import Iterable, Mapping
from enum import IntEnum
from typing import ClassVar, NamedTuple

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.common.formats import unknown_format
from ottla.kraft.metadata.topic_names import TRANSACTIONS_TOPIC
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.wire.codec import decode, encode
from ottla.wire.errors import WireError
from ottla.wire.schema import Field, KafkaMessage

_KEY_TYPE, _VALUE_VERSION = b"\0\0", b"\0\1"

TopicPartition = tuple[str, int]


class TransactionState(IntEnum):
    """The states of a transactional id, with the numbers that Kafka stores."""

    EMPTY = 0
    ONGOING = 1
    PREPARE_COMMIT = 2
    PREPARE_ABORT = 3
    COMPLETE_COMMIT = 4
    COMPLETE_ABORT = 5

    @property
    def label(self) -> str:
        """Kafka's name for the state, such as PrepareCommit."""
        return self.name.title().replace("_", "")

    @property
    def is_prepared(self) -> bool:
        """Whether the transaction is decided, and its markers are being written."""
        return self in (TransactionState.PREPARE_COMMIT, TransactionState.PREPARE_ABORT)

    @property
    def is_open(self) -> bool:
        """Whether partitions may have records of the transaction without a marker."""
        return self is TransactionState.ONGOING or self.is_prepared

    @property
    def is_commit(self) -> bool:
        """Whether the last transaction was decided to commit."""
        return self in (TransactionState.PREPARE_COMMIT, TransactionState.COMPLETE_COMMIT)


_BETWEEN_TRANSACTIONS = frozenset({TransactionState.EMPTY, TransactionState.ONGOING, TransactionState.PREPARE_ABORT})

TRANSITIONS: Mapping[TransactionState | None, frozenset[TransactionState]] = {
    # An atomic publish has no InitProducerId, so it begins with its transaction.
    None: frozenset({TransactionState.EMPTY, TransactionState.ONGOING}),
    # A producer may abort without a transaction, because it cannot know whether one has begun (KIP-890).
    TransactionState.EMPTY: _BETWEEN_TRANSACTIONS,
    TransactionState.ONGOING: frozenset(
        {TransactionState.ONGOING, TransactionState.PREPARE_COMMIT, TransactionState.PREPARE_ABORT}
    ),
    # A decision is final.
    TransactionState.PREPARE_COMMIT: frozenset({TransactionState.COMPLETE_COMMIT}),
    TransactionState.PREPARE_ABORT: frozenset({TransactionState.COMPLETE_ABORT}),
    # The state stays when a producer that has used up its epochs gets a new id.
    TransactionState.COMPLETE_COMMIT: _BETWEEN_TRANSACTIONS | {TransactionState.COMPLETE_COMMIT},
    TransactionState.COMPLETE_ABORT: _BETWEEN_TRANSACTIONS | {TransactionState.COMPLETE_ABORT},
}
"""The states that may follow each state of a transactional id. None stands for an unknown id."""


class TransactionMetadata(NamedTuple):
    """The state of one transactional id. Times are milliseconds since the Unix epoch."""

    producer: ProducerIdAndEpoch
    timeout_ms: int
    state: TransactionState = TransactionState.EMPTY
    partitions: tuple[TopicPartition, ...] = ()
    """Sorted. Empty unless the transaction is open."""
    start_ms: int = -1
    update_ms: int = -1
    previous: ProducerIdAndEpoch | None = None
    """The same producer before its last epoch bump, of which it may not know yet. None if another one has fenced it."""
    receipt: bytes = b""
    """What the nodes store about an atomic publish, to answer its retries."""
    principal: str = ""
    """The producer's principal, for its share of the coordinator's memory."""

    def age_ms(self, wall_ms: int) -> int:
        """Return for how long the transaction has been open, or -1 if it is not."""
        return max(wall_ms - self.start_ms, 0) if self.state.is_open else -1


def by_topic(partitions: Iterable[TopicPartition]) -> dict[str, list[int]]:
    """Return the partition indexes of each topic."""
    topics: dict[str, list[int]] = {}
    for topic, index in partitions:
        topics.setdefault(topic, []).append(index)
    return topics


class _Topic(KafkaMessage):
    topic: str = ""
    partition_ids: tuple[int, ...] = ()

    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("topic", "string", 0, 1),
        Field("partition_ids", "int32", 0, 1, array=True),
    )


class _Value(KafkaMessage):
    producer_id: int = 0
    producer_epoch: int = 0
    timeout_ms: int = 0
    status: int = 0
    topics: tuple[_Topic, ...] | None = None
    update_ms: int = 0
    start_ms: int = 0
    previous_producer_id: int = -1
    last_producer_epoch: int = -1
    receipt: bytes = b""
    principal: str = ""

    FIELDS: ClassVar[tuple[Field, ...]] = (
        Field("producer_id", "int64", 0, 1),
        Field("producer_epoch", "int16", 0, 1),
        Field("timeout_ms", "int32", 0, 1),
        Field("status", "int8", 0, 1),
        Field("topics", "struct", 0, 1, nullable_since=0, array=True, item=_Topic),
        Field("update_ms", "int64", 0, 1),
        Field("start_ms", "int64", 0, 1),
        Field("previous_producer_id", "int64", 1, 1, tag=0),
        Field("last_producer_epoch", "int16", 1, 1, tag=4),
        # Kafka does not have these tags, and its tools skip them.
        Field("receipt", "bytes", 1, 1, tag=100),
        Field("principal", "string", 1, 1, tag=101),
    )


class TransactionRecord(NamedTuple):
    """One record of `__transaction_state`."""

    transactional_id: str
    metadata: TransactionMetadata | None
    """The new state; None deletes the id."""

    @property
    def stands_alone(self) -> bool:
        """Each record is valid alone, because it has the whole state of its id."""
        return True

    def encoded(self) -> tuple[bytes, bytes | None]:
        """Return the key and value for the log."""
        name, metadata = self.transactional_id.encode(), self.metadata
        key = _KEY_TYPE + len(name).to_bytes(2) + name
        if metadata is None:
            return key, None
        topics = (_Topic(topic=topic, partition_ids=tuple(ids)) for topic, ids in by_topic(metadata.partitions).items())
        value = _Value(
            producer_id=metadata.producer.producer_id,
            producer_epoch=metadata.producer.epoch,
            timeout_ms=metadata.timeout_ms,
            status=metadata.state,
            topics=None if metadata.state is TransactionState.EMPTY else tuple(topics),
            update_ms=metadata.update_ms,
            start_ms=metadata.start_ms,
            receipt=metadata.receipt,
            principal=metadata.principal,
        )
        if metadata.previous is not None:
            value.previous_producer_id, value.last_producer_epoch = metadata.previous
        return key, _VALUE_VERSION + bytes(encode(value, 1, flexible=True))


def decode_record(key: bytes, data: bytes) -> TransactionRecord:
    """Decode a record that has a value. Raises CoordinatorNotAvailableError, UnknownFormatError."""
    if (key[:2], data[:2]) != (_KEY_TYPE, _VALUE_VERSION):
        what = f"type {int.from_bytes(key[:2])} and version {int.from_bytes(data[:2])}"
        raise unknown_format(f"a record of {TRANSACTIONS_TOPIC}", what)
    try:
        value = decode(_Value, 1, True, memoryview(data)[2:])
        transactional_id, state = key[4:].decode(), TransactionState(value.status)
    except (WireError, ValueError) as error:
        raise CoordinatorNotAvailableError(f"a record of {TRANSACTIONS_TOPIC} cannot be read: {error}") from None
    previous = ProducerIdAndEpoch(value.previous_producer_id, value.last_producer_epoch)
    metadata = TransactionMetadata(
        ProducerIdAndEpoch(value.producer_id, value.producer_epoch),
        value.timeout_ms,
        state,
        tuple((topic.topic, index) for topic in value.topics or () for index in topic.partition_ids),
        value.start_ms,
        value.update_ms,
        previous if previous.epoch >= 0 else None,
        bytes(value.receipt),
        value.principal,
    )
    return TransactionRecord(transactional_id, metadata)
