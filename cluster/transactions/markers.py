"""Transaction markers: a coordinator sends them, and the leaders of the transaction's partitions append them."""

import asyncio
import logging
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple

import msgspec

from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.event_loop.retry import RetryTimeoutError, retry_with_backoff
from ottla.cluster.event_loop.yield_budget import map_in_pieces
from ottla.cluster.groups.coordinators import Coordinators
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import ATTEMPT_S, PeerRpc, RpcMethod
from ottla.cluster.replication.remote_part import require_known_outcome
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.request_access import THE_CLUSTER
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.metadata_view import MetadataView
from ottla.cluster.services.produce import Produced, ProduceService
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.cluster.transactions.coordinators import TransactionCoordinators, TransactionShard
from ottla.cluster.transactions.core.coordinator import Decision
from ottla.cluster.transactions.core.records import TopicPartition
from ottla.cluster.transactions.core.requests import CompleteTransaction
from ottla.common.callbacks import Callbacks
from ottla.common.clock import Clock
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import Refusal
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.records.transactions import Marker, ProducerIdAndEpoch
from ottla.storage.log_append import MarkerAppend
from ottla.storage.producers.errors import InvalidProducerEpochError, InvalidTransactionStateError

log = get_logger("transactions")

REPORT_AFTER_S = 30.0
"""A transaction whose markers take longer is logged. They are still sent until they are written."""
MAX_CONCURRENT_TRANSACTIONS = 500
_ALL_ERRORS = frozenset(ErrorCode)


class MarkerTarget(NamedTuple):
    """A partition that needs a marker. Only the leader of this epoch accepts it, because only that one remembers
    whether it has appended the same marker before.
    """

    topic: str
    partition: int
    leader_epoch: int


class WriteMarkers(msgspec.Struct, frozen=True, array_like=True):
    """The marker of one transaction, for the partitions that one node leads."""

    append: MarkerAppend
    targets: Sequence[MarkerTarget]


class MarkersWritten(msgspec.Struct, frozen=True, array_like=True):
    """For each target, why its marker is not committed, or None."""

    refusals: Sequence[Refusal | None]


WRITE_MARKERS: RpcMethod[WriteMarkers, MarkersWritten] = RpcMethod(
    "WriteMarkers", WriteMarkers, MarkersWritten, TrafficClass.CLIENTS
)


class MarkerWriter:
    """Appends markers to the partitions that this broker leads."""

    def __init__(
        self, partitions: ServedPartitions, groups: Coordinators, clock: Clock, authorizer: Authorizer
    ) -> None:
        self._partitions = partitions
        self.coordinators: dict[str, Callable[[int], CoordinatorShard[Any]]] = {OFFSETS_TOPIC: groups.shard_at}
        """By topic: returns the coordinator of a partition whose state machine must see the markers."""
        self._clock = clock
        self._authorizer = authorizer
        self.on_audit_event: Callbacks[AuditEvent] = Callbacks()

    async def handle_rpc(self, request: WriteMarkers) -> MarkersWritten:
        """Append the markers, and wait until they are committed."""
        results = await map_in_pieces(request.targets, partial(self._append, request.append))
        await ProduceService.wait_for_replicas(results, ATTEMPT_S / 2)
        return MarkersWritten([None if result.error is None else Refusal.of(result.error) for result in results])

    def _append(self, append: MarkerAppend, target: MarkerTarget) -> Produced:
        try:
            partition = self._partitions.serve(target.topic, target.partition)
            partition.leader_in(target.leader_epoch)
            require_known_outcome(partition, append.marker.producer.producer_id)
            if (shard_at := self.coordinators.get(target.topic)) is not None:
                appended = shard_at(target.partition).append_marker(append)
            else:
                wall_ms, now_ms = self._clock.wall_ms(), self._clock.now_ms()
                appended = partition.append_as_leader(append, acks_all=True, now_wall_ms=wall_ms, now_ms=now_ms)
                self._partitions.request_flush(partition)
            return Produced(target.topic, target.partition, done=partition.committed(appended))
        except OttlaError as error:
            return Produced(target.topic, target.partition, error)

    async def abort_hanging(self, caller: Caller, topic: str, index: int, producer: ProducerIdAndEpoch) -> None:
        """Abort a producer's open transaction in one partition, without its coordinator (KIP-664).

        Raises AuthorizationError, InvalidTransactionStateError, InvalidProducerEpochError, and the errors of an append.
        """
        self._authorizer.authorize(caller, "WriteTxnMarkers", *THE_CLUSTER)
        partition = self._partitions.serve(topic, index)
        target = MarkerTarget(topic, index, partition.leader().leader_epoch)
        producer_id, epoch = producer
        entry = partition.log.producer(producer_id)
        if entry is not None and entry.epoch != epoch:
            raise InvalidProducerEpochError(
                f"producer {producer_id} is at epoch {entry.epoch} in {partition.name}, not {epoch}"
            )
        if entry is None or producer_id not in partition.log.open_transactions:
            raise InvalidTransactionStateError(f"producer {producer_id} has no open transaction in {partition.name}")
        # A higher coordinator epoch than the known one could fence the producer's coordinator.
        marker = Marker(producer, False, entry.last_marker.coordinator_epoch)
        result = self._append(MarkerAppend(marker, None), target)
        if result.error is None:
            detail = f"partition {index}, producer {producer_id}"
            self.on_audit_event.run(
                AuditEvent.of_caller(AuditKind.TRANSACTION_ABORTED, caller, resource=f"topic:{topic}", detail=detail)
            )
        await ProduceService.wait_for_replicas((result,), ATTEMPT_S)
        if result.error is not None:
            raise result.error


class MarkerSender:
    """Completes the prepared transactions of this broker's coordinators."""

    def __init__(
        self, coordinators: TransactionCoordinators, writer: MarkerWriter, metadata_view: MetadataView, rpc: PeerRpc
    ) -> None:
        self._coordinators = coordinators
        self._metadata_view = metadata_view
        self._leaders = rpc.register(WRITE_MARKERS, writer)
        self._limited_log = RateLimitedLogger(log, LASTING_S)
        self._attempts = asyncio.Semaphore(MAX_CONCURRENT_TRANSACTIONS)
        self._changed = asyncio.Event()
        coordinators.runtime.on_loaded.add(self._changed.set)
        coordinators.runtime.on_committed.add(lambda *_: self._changed.set())

    async def send_markers(self) -> None:
        """Send the markers of each prepared transaction in a task of its own, until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while await self._changed.wait():
                self._changed.clear()
                for shard in self._coordinators.runtime.shards():
                    if shard.is_loaded:
                        for decision in shard.machine.take_decisions():
                            tasks.create_task(self._complete(shard, decision))

    async def _complete(self, shard: TransactionShard, decision: Decision) -> None:
        attempt = partial(self._attempt, shard, decision, set(decision.metadata.partitions))
        while True:
            try:
                return await retry_with_backoff(attempt, REPORT_AFTER_S, retry_on=_ALL_ERRORS)
            except RetryTimeoutError as error:
                self._limited_log.write(
                    logging.WARNING,
                    "transaction not complete yet",
                    transactional_id=decision.transactional_id,
                    reason=str(error),
                )

    async def _attempt(
        self, shard: TransactionShard, decision: Decision, missing: set[TopicPartition], _timeout_s: float
    ) -> None:
        """Send the missing markers once, and complete the transaction if all are written.

        Raises OttlaError, also while this broker has no lease.
        """
        metadata = decision.metadata
        append = MarkerAppend(Marker(metadata.producer, metadata.state.is_commit, shard.leader_epoch), decision.offset)
        async with self._attempts:
            if shard.closed.is_set():
                return
            leaders = await self._by_leader(missing)
            shard.require_loaded()
            errors = await asyncio.gather(
                *(self._send(leader, WriteMarkers(append, targets), missing) for leader, targets in leaders.items())
            )
        for error in filter(None, errors):
            raise error
        # The first record of the next transaction can then share an fsync with this one.
        self._coordinators.wake_requests(decision.transactional_id)
        await shard.call(CompleteTransaction(decision.transactional_id, decision))

    async def _by_leader(self, partitions: set[TopicPartition]) -> dict[int, list[MarkerTarget]]:
        """Group the partitions that still exist. An unknown one may be new, so the controller is asked first."""
        image = self._metadata_view.image
        if (
            any(image.partition(*partition) is None for partition in partitions)
            and not await self._metadata_view.catch_up()
        ):
            raise NotCaughtUpError("a partition is unknown, and no controller confirms that it was deleted")
        leaders: dict[int, list[MarkerTarget]] = {}
        for topic, index in sorted(partitions):
            if (registration := self._metadata_view.image.partition(topic, index)) is not None:
                leaders.setdefault(registration.leader, []).append(
                    MarkerTarget(topic, index, registration.leader_epoch)
                )
        return leaders

    async def _send(self, leader: int, request: WriteMarkers, missing: set[TopicPartition]) -> OttlaError | None:
        try:
            written = await self._leaders.call(leader, request, ATTEMPT_S)
        except OttlaError as error:
            return error
        failure = None
        for target, refusal in zip(request.targets, written.refusals, strict=True):
            # A partition that has seen a later epoch has nothing open of this one.
            if refusal is None or refusal.code == ErrorCode.INVALID_PRODUCER_EPOCH:
                missing.remove((target.topic, target.partition))
            else:
                failure = refusal.to_error()
        return failure
