"""Verification (KIP-890): a partition accepts a transaction's first batch only if the coordinator will send a marker.

Otherwise a late or forged batch would open a transaction that never ends, and stop the last stable offset.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.replication.partition import Partition
from ottla.cluster.replication.remote_part import require_known_outcome
from ottla.errors import ErrorCode, OttlaError
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.storage.producers.errors import ConcurrentTransactionsError, InvalidProducerEpochError
from ottla.storage.producers.open_transactions import OPEN_MAX


class Verified(NamedTuple):
    """The position in the coordinator's log at which a transaction was ongoing. Its marker will name a later one."""

    coordinator_epoch: int
    offset: int


AskCoordinator = Callable[[ProducerIdAndEpoch, tuple[tuple[str, int], ...]], Awaitable[Verified]]
"""Verifies or adds a producer's partitions, given by topic and index."""


class ProducerTransaction:
    """The transaction of one Produce or offset commit. `TransactionService.transaction` creates it.

    Call `verify`, and then `check` in the same step as the append.
    """

    def __init__(self, ask: AskCoordinator, transactional_id: str, *, adds_partitions: bool) -> None:
        self.adds_partitions = adds_partitions
        self._ask_coordinator = ask
        self._transactional_id = transactional_id
        self._results: dict[tuple[Partition, int, ProducerIdAndEpoch], Verified | OttlaError] = {}
        """By partition, leader epoch and producer."""

    @staticmethod
    def needs_verification(partition: Partition, producer: ProducerIdAndEpoch) -> bool:
        """Return whether a batch would begin a transaction in this partition."""
        entry = partition.log.producer(producer.producer_id)
        if entry is None or entry.epoch < producer.epoch:
            return True
        return entry.epoch == producer.epoch and producer.producer_id not in partition.log.open_transactions

    async def verify(self, partitions: Sequence[Partition], producer: ProducerIdAndEpoch) -> None:
        """Let the coordinator verify or add the partitions. `check` raises any error."""
        keys = [(partition, partition.leader_epoch, producer) for partition in partitions]
        names = tuple((partition.topic, partition.identity.partition) for partition in partitions)
        result: Verified | OttlaError
        try:
            result = await self._ask_coordinator(producer, names)
        except OttlaError as error:
            result = error
            if error.retriable:
                result = CoordinatorNotAvailableError(f"the transaction cannot be verified now: {error}")
            elif error.code == ErrorCode.PRODUCER_FENCED:
                result = InvalidProducerEpochError(str(error))
        self._results |= dict.fromkeys(keys, result)

    def check(self, partition: Partition, producer: ProducerIdAndEpoch) -> None:
        """Check that a batch of the transaction may be appended now.

        Raises InvalidProducerEpochError, ConcurrentTransactionsError, CoordinatorNotAvailableError, and the errors of
        `AddPartitions`.
        """
        log = partition.log
        entry = log.producer(producer.producer_id)
        if entry is not None and entry.epoch > producer.epoch:
            raise InvalidProducerEpochError(
                f"the transaction of {self._transactional_id!r} in epoch {producer.epoch} has ended: it has timed "
                "out, or another producer has this transactional id"
            )
        require_known_outcome(partition, producer.producer_id)
        if not self.needs_verification(partition, producer):
            return
        result = self._results.get((partition, partition.leader_epoch, producer))
        if isinstance(result, OttlaError):
            raise result
        if result is None or (
            entry is not None and max(entry.last_decision, (entry.last_marker.coordinator_epoch, -1)) > result
        ):
            raise ConcurrentTransactionsError(f"{partition.name} has changed during the verification: try again")
        if producer.producer_id in log.open_transactions:
            raise ConcurrentTransactionsError(
                f"{partition.name} still has an open transaction of an earlier epoch of {self._transactional_id!r}: "
                "try again, or abort"
            )
        if len(log.open_transactions) >= OPEN_MAX:
            raise ConcurrentTransactionsError(f"{partition.name} has {OPEN_MAX} open transactions: try again later")
