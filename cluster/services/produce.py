"""Produce: appends records in one synchronous step, then waits for the replicas. All listeners call it.

A connection may call `append_records` for several requests in order before any of them is committed: this keeps the
sequence numbers of pipelined idempotent producers in order. For the same reason, after a request that `needs_steps` it
appends nothing more until `append_records_in_steps` returns.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from time import perf_counter_ns
from typing import NamedTuple

import msgspec

from ottla.cluster.counters import TrafficCounters
from ottla.cluster.errors import (
    EarlierBatchFailedError,
    InvalidRequiredAcksError,
    ReplicasTimedOutError,
    TopicRecreatedError,
)
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.replication.partition import Partition
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.failed_batches import NO_CONNECTION, FailedBatches, SequenceRange, sequence_range
from ottla.cluster.services.internal_topic_guard import check_not_internal
from ottla.cluster.services.producer_transaction import ProducerTransaction
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.cluster.services.slow_requests import SlowRequestLog
from ottla.common.callbacks import Callbacks
from ottla.common.clock import Clock
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.errors import OttlaError
from ottla.kraft.metadata.soft_state.broker_clocks import SKEW_MAX_MS
from ottla.records.batch import parse_header
from ottla.records.buffer import Buffer
from ottla.records.errors import InvalidRecordError
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.storage.group_commit import SyncRound
from ottla.storage.log_append import AppendInfo, LeaderAppend, TransactionalAppend
from ottla.storage.producers.errors import OutOfOrderSequenceError, UnfamiliarProducerError
from ottla.storage.producers.request_ids import FIRST_ID, has_request_id
from ottla.storage.validated_batches import (
    ValidatedBatches,
    join_validated,
    may_take_long,
    takes_long,
    validate_by_either_clock,
)

ACKS_NONE, ACKS_LEADER, ACKS_ALL = 0, 1, -1
MAX_PARTITIONS_PER_STEP = 10
"""Partitions validated without yielding to the event loop. Some topics require a check of every record."""
PENDING_LOGS_WAIT_S = 2.0
"""The longest time that one request waits for the logs of new partitions."""


class PartitionBatches(NamedTuple):
    """Whole record batches for one partition."""

    topic: str
    partition: int
    batches: Buffer
    topic_id: str = ""
    """The id that the topic must have, or "" for any."""


class Produced(msgspec.Struct):
    """The outcome for one partition's batches."""

    topic: str
    partition: int
    error: OttlaError | None = None
    base_offset: int = -1
    append_time_ms: int = -1
    log_start_offset: int = -1
    done: asyncio.Future[None] | None = None
    """Completes when the records are committed; None if there is nothing to wait for."""
    duplicate: bool = False
    """Whether the batches had been appended before."""
    on_failure: Callable[[OttlaError], None] | None = None
    """Runs with the error if the batches fail."""
    began_ns: int = 0
    """This and the following fields are for `SlowRequestLog`."""
    appended_ns: int = 0
    sync: SyncRound | None = None

    def set_error(self, error: OttlaError) -> None:
        """Let the batches fail, before or after their append."""
        self.error, self.base_offset = error, -1
        if self.on_failure is not None:
            self.on_failure(error)


def merge_rejected(results: list[Produced], refused: Mapping[int, Produced]) -> list[Produced]:
    """Return the results in request order. `refused` maps indexes to partitions that were not appended."""
    for index, result in sorted(refused.items()):
        results.insert(index, result)
    return results


class ProduceService:
    """Appends records to partitions that this broker leads, and waits until they are committed."""

    def __init__(self, partitions: ServedPartitions, clock: Clock, traffic: TrafficCounters) -> None:
        self.on_refusal: Callbacks[OttlaError] = Callbacks()
        """Runs with the error when a partition's batches are not appended."""
        self.slow_requests = SlowRequestLog()
        self.traffic = traffic
        self._failed_batches = FailedBatches()
        self._partitions = partitions
        self._clock = clock

    def append_records(
        self,
        caller: Caller,
        requests: Sequence[PartitionBatches],
        acks: int,
        connection_id: int = NO_CONNECTION,
        transaction: ProducerTransaction | None = None,
    ) -> list[Produced]:
        """Append each partition's batches. Errors are returned in the results, not raised.

        Pass an id from `new_connection_id` if the client may send requests before earlier ones are answered.
        """
        return [self._append_to_partition(caller, request, acks, connection_id, transaction) for request in requests]

    def needs_steps(
        self, caller: Caller, requests: Sequence[PartitionBatches], transaction: ProducerTransaction | None = None
    ) -> bool:
        """Whether the request needs `append_records_in_steps`: for many partitions, for batches that take long to
        validate, for a new partition whose log does not exist yet, or to verify a transaction.
        """
        return len(requests) > MAX_PARTITIONS_PER_STEP or any(
            self._partitions.find_pending(caller, "Produce", request.topic, request.partition) is not None
            or (may_take_long(request.batches) and self._slow_validation(caller, request) is not None)
            or (transaction is not None and self._unverified(caller, request) is not None)
            for request in requests
        )

    async def append_records_in_steps(
        self,
        caller: Caller,
        requests: Sequence[PartitionBatches],
        acks: int,
        connection_id: int = NO_CONNECTION,
        transaction: ProducerTransaction | None = None,
    ) -> list[Produced]:
        """Append like `append_records`, but validate in a thread and yield to the event loop. The client's next request
        must not begin before this returns.
        """
        results: list[Produced] = []
        yield_budget = YieldBudget()
        await self._prepare(caller, requests, transaction)
        for request in requests:
            validate = self._slow_validation(caller, request) if may_take_long(request.batches) else None
            try:
                validated = None if validate is None else await run_in_cpu_thread(validate)
            except OttlaError as error:
                produced = Produced(request.topic, request.partition)
                if sequences := sequence_range(connection_id, request.topic, request.partition, request.batches):
                    produced.on_failure = partial(self._failed_batches.note_failure, sequences)
                results.append(self.refused(produced, error))
            else:
                results.append(self._append_to_partition(caller, request, acks, connection_id, transaction, validated))
            await yield_budget.pause()
        return results

    async def open_for_publish(
        self, caller: Caller, first: PartitionBatches, transaction: ProducerTransaction | None
    ) -> Partition:
        """Return the partition for `append_published`, given the first batch. Raises the error for the client."""
        if transaction is not None or self._partitions.pending_logs.identities:
            await self._prepare(caller, (first,), transaction)
        return self.partition(caller, first)

    async def validate_each(
        self, partition: Partition, batches: Sequence[Buffer], yield_budget: YieldBudget, deadline_s: float
    ) -> tuple[dict[int, ValidatedBatches], dict[int, Produced]]:
        """Return the valid batches, and the refusals of the others, by their index. It stops at the deadline."""
        config, times_ms = partition.log.config, (self._clock.wall_ms(), self._clock.shown_ms())
        valid, invalid, now_s = {}, {}, asyncio.get_running_loop().time
        for index, batch in enumerate(batches):
            if index:
                await yield_budget.pause()
                if now_s() >= deadline_s:
                    break
            try:
                if may_take_long(batch) and takes_long(batch, config, min(times_ms)):
                    valid[index] = await run_in_cpu_thread(validate_by_either_clock, batch, config, *times_ms)
                else:
                    valid[index] = validate_by_either_clock(batch, config, *times_ms)
            except OttlaError as error:
                produced = Produced(partition.topic, partition.identity.partition)
                invalid[index] = self.refused(produced, error.with_traceback(None))
        return valid, invalid

    def append_published(
        self, partition: Partition, parts: Sequence[ValidatedBatches], transaction: ProducerTransaction | None
    ) -> Produced | None:
        """Append with acks=all what `open_for_publish` has allowed. Errors are returned in the result.

        Only these batches may have request ids, because a node has derived them from the caller's principal.
        Returns None, and appends nothing, if there are several batches and one is repeated or refused permanently.
        """
        produced = Produced(partition.topic, partition.identity.partition, began_ns=perf_counter_ns())
        batches, is_one = join_validated(parts), len(parts) == 1
        data = batches if isinstance(batches, bytearray) else batches.data
        try:
            # The lease may have ended meanwhile.
            self._partitions.serve(produced.topic, produced.partition)
            self._partitions.require_open(partition)
            append = batches if transaction is None else _in_transaction(transaction, partition, data, batches)
            appended = self._append(produced, partition, append, ACKS_ALL, self._clock.wall_ms())
        except OttlaError as error:
            return self.refused(produced, error.with_traceback(None)) if is_one or error.retriable else None
        if is_one or not appended.duplicate:
            return self._count_append(produced, partition, appended, ACKS_ALL, len(data))
        if produced.done is not None:
            produced.done.cancel()
        return None

    async def _prepare(
        self, caller: Caller, requests: Sequence[PartitionBatches], transaction: ProducerTransaction | None
    ) -> None:
        """Wait for the logs of new partitions, and verify a transaction for all partitions with one call.

        Refusing a new partition's first batch and accepting the next one would reorder the records of a producer
        without idempotence. After the deadline, the append reports the error.
        """
        by_producer: dict[ProducerIdAndEpoch, list[Partition]] = {}
        yield_budget, deadline_s = YieldBudget(), asyncio.get_running_loop().time() + PENDING_LOGS_WAIT_S
        for request in requests:
            if pending := self._partitions.find_pending(caller, "Produce", request.topic, request.partition):
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(deadline_s):
                        await self._partitions.pending_logs.wait_while_pending(pending)
            if transaction is not None and (unverified := self._unverified(caller, request)) is not None:
                by_producer.setdefault(unverified[0], []).append(unverified[1])
            await yield_budget.pause()
        if transaction is not None and by_producer:
            # A transaction has one producer, so the batches of others are refused.
            producer = next(iter(by_producer))
            await transaction.verify(by_producer[producer], producer)

    def _unverified(self, caller: Caller, request: PartitionBatches) -> tuple[ProducerIdAndEpoch, Partition] | None:
        """Return where these batches would begin a transaction. None if they do not; the append finds all errors."""
        try:
            partition, header = self.partition(caller, request), parse_header(request.batches)
        except OttlaError:
            return None
        producer = ProducerIdAndEpoch(header.producer_id, header.producer_epoch)
        is_needed = header.is_transactional and ProducerTransaction.needs_verification(partition, producer)
        return (producer, partition) if is_needed else None

    def _slow_validation(self, caller: Caller, request: PartitionBatches) -> Callable[[], ValidatedBatches] | None:
        """Return the slow validation of these batches. None if there is none to do; the append finds all errors."""
        try:
            config = self.partition(caller, request).log.config
        except OttlaError:
            return None
        times_ms = self._clock.wall_ms(), self._clock.shown_ms()
        if not takes_long(request.batches, config, min(times_ms)):
            return None
        return partial(validate_by_either_clock, request.batches, config, *times_ms)

    def _append_to_partition(
        self,
        caller: Caller,
        request: PartitionBatches,
        acks: int,
        connection_id: int,
        transaction: ProducerTransaction | None,
        validated: ValidatedBatches | None = None,
    ) -> Produced:
        produced = Produced(request.topic, request.partition)
        if acks != ACKS_ALL and (transaction is not None or acks not in (ACKS_NONE, ACKS_LEADER)):
            reason = f"acks={acks} is invalid: use all, leader or none, and in a transaction only all"
            produced.error = InvalidRequiredAcksError(reason)
            return produced
        produced.began_ns = perf_counter_ns()
        follows_failure = False
        if sequences := sequence_range(connection_id, request.topic, request.partition, request.batches):
            follows_failure = self._failed_batches.follows_failure(sequences)
            produced.on_failure = partial(self._failed_batches.note_failure, sequences)
        try:
            partition = self.partition(caller, request)
            if has_request_id(request.batches):
                raise InvalidRecordError(f"producer ids from {FIRST_ID} on are reserved: get one from InitProducerId")
            if follows_failure:
                # If the cause of that failure lasts, its error tells the client more.
                partition.require_writable(acks_all=acks == ACKS_ALL)
                raise _earlier_batch_failed(partition)
            wall_ms, machine_ms = self._clock.wall_ms(), self._clock.shown_ms()
            if validated is None and abs(machine_ms - wall_ms) >= SKEW_MAX_MS:
                validated = validate_by_either_clock(request.batches, partition.log.config, wall_ms, machine_ms)
            batches = request.batches if validated is None else validated
            append = (
                batches if transaction is None else _in_transaction(transaction, partition, request.batches, batches)
            )
            appended = self._append(produced, partition, append, acks, wall_ms)
        except (OutOfOrderSequenceError, UnfamiliarProducerError) as error:
            return self.refused(produced, self._gap_error(error, partition, sequences, transaction))
        except OttlaError as error:
            return self.refused(produced, error)
        return self._count_append(produced, partition, appended, acks, len(request.batches))

    def _append(
        self, produced: Produced, partition: Partition, batches: LeaderAppend, acks: int, wall_ms: int
    ) -> AppendInfo:
        appended = partition.append_as_leader(
            batches, acks_all=acks == ACKS_ALL, now_wall_ms=wall_ms, now_ms=self._clock.now_ms()
        )
        produced.sync = self._partitions.request_flush(partition)
        # In Kafka, the only replica shows a record as soon as it has acknowledged it, and tests rely on that.
        if acks == ACKS_ALL or (acks == ACKS_LEADER and len(partition.leader().replicas) == 1):
            produced.done = partition.committed(appended)
        return appended

    def _count_append(
        self, produced: Produced, partition: Partition, appended: AppendInfo, acks: int, size: int
    ) -> Produced:
        counters = self.traffic.served(produced.topic)
        counters.produces += 1
        counters.produces_below_acks_all += acks != ACKS_ALL
        counters.records_in += appended.end_offset - appended.base_offset
        counters.bytes_in += size
        produced.appended_ns = perf_counter_ns()
        produced.base_offset = appended.base_offset
        produced.duplicate = appended.duplicate
        produced.append_time_ms = appended.append_time_ms
        produced.log_start_offset = partition.start_offset
        return produced

    def _gap_error(
        self,
        error: OutOfOrderSequenceError | UnfamiliarProducerError,
        partition: Partition,
        sequences: SequenceRange | None,
        transaction: ProducerTransaction | None,
    ) -> OttlaError:
        """Return the error for a batch whose predecessor is not in the log."""
        if sequences is None:
            return error
        if self._failed_batches.follows_rejection(sequences):
            # librdkafka takes a new epoch with its abort only after this error. Otherwise the gap would stay.
            gap = f"{partition.name}: the producer's previous batch was rejected: abort, and begin a new transaction"
            return error if transaction is None else OutOfOrderSequenceError(gap)
        # The missing batch may have failed at an earlier leader, and its retry may be on its way.
        may_be_late = isinstance(error, OutOfOrderSequenceError) and partition.leader_epoch > 0
        return _earlier_batch_failed(partition) if may_be_late and self._failed_batches.is_new_gap(sequences) else error

    def partition(self, caller: Caller, request: PartitionBatches) -> Partition:
        """Return the partition to append to, which this node leads. Raises the error for the client."""
        check_not_internal(request.topic, caller)
        partition = self._partitions.find(caller, "Produce", request.topic, request.partition)
        if request.topic_id and request.topic_id != str(partition.identity.topic_id):
            raise TopicRecreatedError.of(request.topic, partition.identity.topic_id, request.topic_id)
        self._partitions.require_open(partition)
        partition.require_leader()
        return partition

    def refused(self, produced: Produced, error: OttlaError) -> Produced:
        """Let batches fail before their append, and count that."""
        produced.set_error(error)
        counters = self.traffic.refused(produced.topic)
        counters.produces += 1
        counters.failed_produces += 1
        self.on_refusal.run(error)
        self.traffic.errors[error.code] += 1
        return produced

    @staticmethod
    async def wait_for_replicas(
        results: Sequence[Produced], timeout_s: float, traffic: TrafficCounters | None = None
    ) -> None:
        """Wait until every partition's records are committed. If that is not known in time, `error` has the reason.

        The errors are counted in `traffic`.
        """
        ended = asyncio.get_running_loop().create_future()
        call_when_replicated(results, timeout_s, lambda: None if ended.done() else ended.set_result(None), traffic)
        await ended


def _in_transaction(
    transaction: ProducerTransaction, partition: Partition, data: Buffer, batches: Buffer | ValidatedBatches
) -> TransactionalAppend:
    """Return the batches for the log. Raises the errors of `ProducerTransaction.check`."""
    partition.require_leader()
    header = parse_header(data)
    producer = ProducerIdAndEpoch(header.producer_id, header.producer_epoch)
    if header.is_transactional:
        transaction.check(partition, producer)
    if transaction.adds_partitions and header.base_sequence > 0 and partition.log.producer(header.producer_id) is None:
        raise OutOfOrderSequenceError(
            f"producer {header.producer_id} begins a transaction at sequence {header.base_sequence}, not at 0"
        )
    return TransactionalAppend(batches, producer)


def _earlier_batch_failed(partition: Partition) -> EarlierBatchFailedError:
    return EarlierBatchFailedError(
        f"{partition.name}: the producer's previous batch has failed, so this one was not appended; send both again, "
        f"in order"
    )


def call_when_replicated(
    results: Sequence[Produced], timeout_s: float, finished: Callable[[], None], traffic: TrafficCounters | None = None
) -> None:
    """Call `finished` once, when `ProduceService.wait_for_replicas` would return."""
    waiting = dict.fromkeys([result.done for result in results if result.done is not None and not result.done.done()])

    def finish() -> None:
        # After a timeout, the futures still call back.
        waiting.clear()
        for result in results:
            if result.done is not None:
                _set_outcome(result, timeout_s, traffic)
        finished()

    def note_done(done: asyncio.Future[None]) -> None:
        if done in waiting:
            del waiting[done]
            if not waiting:
                timer.cancel()
                finish()

    if not waiting:
        finish()
        return
    timer = asyncio.get_running_loop().call_later(timeout_s, finish)
    for done in waiting:
        done.add_done_callback(note_done)


def _set_outcome(produced: Produced, waited_s: float, traffic: TrafficCounters | None) -> None:
    """Set the result of one partition after the wait."""
    done = produced.done
    assert done is not None
    # Requests that share a write share its future, so the shortest timeout ends them all.
    if done.cancel() or done.cancelled():
        error: BaseException | None = ReplicasTimedOutError(
            f"{produced.topic}-{produced.partition}: the in-sync replicas did not confirm within {waited_s:.1f} s; the "
            "records may still be committed, an idempotent producer can safely send them again"
        )
    else:
        error = done.exception()
    if error is None:
        return
    if not isinstance(error, OttlaError):
        raise error
    produced.set_error(error)
    if traffic is not None:
        traffic.errors[error.code] += 1
