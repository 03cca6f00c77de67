"""A transactional producer of the Kafka protocol, driven request by request."""

from collections.abc import Callable
from typing import Any

from ottla.errors import ErrorCode
from ottla.wire.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from ottla.wire.messages.add_partitions_to_txn import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from ottla.wire.messages.describe_transactions import DescribeTransactionsRequest
from ottla.wire.messages.end_txn import EndTxnRequest
from ottla.wire.messages.find_coordinator import FindCoordinatorRequest
from ottla.wire.messages.init_producer_id import InitProducerIdRequest
from ottla.wire.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from tests.compat.group import Group
from tests.compat.produce_scenarios import batch, send
from tests.compat.target import MOVING, Target, code

TRANSACTION_KEY = 1
TIMEOUT_MS = 600_000


class Producer:
    """A new transactional id with its first epoch. Each request waits until no transaction of the id is ending, so
    that the responses do not depend on the speed of the markers.
    """

    def __init__(self, target: Target, timeout_ms: int = TIMEOUT_MS) -> None:
        self.target = target
        self.name = target.name()
        self.node = target.controller()
        self.id, self.epoch = -1, -1
        target.until(self._find_coordinator)
        target.until(lambda: self.init(transaction_timeout_ms=timeout_ms)[0] == "NONE")

    def _find_coordinator(self) -> bool:
        response = self.target.call(FindCoordinatorRequest(key=self.name, key_type=TRANSACTION_KEY), 3)
        self.node = response.host, response.port
        return not response.error_code and self.state().error_code not in MOVING

    def state(self) -> Any:
        """Return the coordinator's response to DescribeTransactions."""
        request = DescribeTransactionsRequest(transactional_ids=(self.name,))
        return self.target.call(request, 0, self.node).transaction_states[0]

    def describe(self) -> Any:
        """[error, state, epoch, timeout, whether it has a start time, the number of partitions of each topic]."""
        state = self.state()
        times = state.transaction_timeout_ms, state.transaction_start_time_ms > 0
        partitions = sorted(len(topic.partitions) for topic in state.topics)
        return [code(state.error_code), state.transaction_state, state.producer_epoch, *times, partitions]

    def _settled(self, ask: Callable[[], list[Any]]) -> list[Any]:
        answer: list[Any] = []

        def is_final() -> bool:
            answer[:] = ask()
            return ErrorCode.CONCURRENT_TRANSACTIONS.name not in answer

        self.target.until(is_final)
        self.target.until(lambda: not self.state().transaction_state.startswith("Prepare"))
        return answer

    def _identity(self) -> dict[str, Any]:
        return {"transactional_id": self.name, "producer_id": self.id, "producer_epoch": self.epoch}

    def _take_epoch(self, response: Any) -> list[Any]:
        answer = [code(response.error_code), response.producer_id == self.id, response.producer_epoch]
        if not response.error_code and response.producer_id >= 0:
            self.id, self.epoch = response.producer_id, response.producer_epoch
        return answer

    def init(self, version: int = 4, **fields: Any) -> Any:
        """[error, whether the producer id stays, epoch]."""
        fields = {"transactional_id": self.name, "transaction_timeout_ms": TIMEOUT_MS, **fields}
        request = InitProducerIdRequest(**fields)
        return self._settled(lambda: self._take_epoch(self.target.call(request, version, self.node)))

    def add(self, *partitions: tuple[str, int], version: int = 3, **fields: Any) -> Any:
        """The error of each partition."""
        topics = tuple(
            AddPartitionsToTxnTopic(name=name, partitions=tuple(index for topic, index in partitions if topic == name))
            for name in dict(partitions)
        )
        fields = {f"v3_and_below_{name}": value for name, value in (self._identity() | fields).items()}
        request = AddPartitionsToTxnRequest(v3_and_below_topics=topics, **fields)

        def ask() -> Any:
            errors = {
                (topic.name, result.partition_index): code(result.partition_error_code)
                for topic in self.target.call(request, version, self.node).results_by_topic_v3_and_below
                for result in topic.results_by_partition
            }
            return [errors[partition] for partition in partitions]

        return self._settled(ask)

    def add_offsets(self, group: Group, version: int = 3, **fields: Any) -> Any:
        """[error]."""
        request = AddOffsetsToTxnRequest(group_id=group.name, **self._identity() | fields)
        return self._settled(lambda: [code(self.target.call(request, version, self.node).error_code)])

    def produce(self, topic: str, sequence: int = 0, version: int = 9, acks: int = -1, **fields: Any) -> Any:
        """Send one record to partition 0. Returns [error, base offset]."""
        fields = {"transactional": True, "base_sequence": sequence, **self._identity(), **fields}
        name = fields.pop("transactional_id")
        data = batch(fields.pop("value", b"v"), **fields)
        return self._settled(lambda: send(self.target, topic, data, version=version, acks=acks, transaction=name))

    def commit_offset(self, group: Group, topic: str, offset: int = 5, version: int = 3, **fields: Any) -> Any:
        """[error]."""
        partition = TxnOffsetCommitRequestPartition(
            partition_index=fields.pop("partition", 0),
            committed_offset=offset,
            committed_metadata=fields.pop("note", ""),
        )
        topics = (TxnOffsetCommitRequestTopic(name=topic, partitions=(partition,)),)
        request = TxnOffsetCommitRequest(group_id=group.name, topics=topics, **self._identity() | fields)
        return self._settled(
            lambda: [code(self.target.call(request, version, group.node).topics[0].partitions[0].error_code)]
        )

    def end(self, version: int = 3, *, commit: bool = True, **fields: Any) -> Any:
        """[error], and from version 5 on whether the producer id stays, and the epoch."""
        request = EndTxnRequest(committed=commit, **self._identity() | fields)
        answer = self._settled(lambda: self._take_epoch(self.target.call(request, version, self.node)))
        return answer if version >= 5 else answer[:1]

    def begin(self, topic: str, sequence: int = 0, value: bytes = b"v") -> None:
        """Open a transaction of the classic protocol with one record in partition 0."""
        assert self.add((topic, 0)) == ["NONE"]
        assert self.produce(topic, sequence, value=value)[0] == "NONE"

    def wrong_identities(self) -> dict[str, dict[str, Any]]:
        """Fields that a request must not have. The epoch must be at least 2."""
        return {
            "an old epoch": {"producer_epoch": self.epoch - 2},
            "a future epoch": {"producer_epoch": self.epoch + 2},
            "another producer id": {"producer_id": self.id + 10**9},
        }
