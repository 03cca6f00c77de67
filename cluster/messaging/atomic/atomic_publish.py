"""PublishAtomic: the node that gets the request writes its records in one transaction.

The transactional id follows from the principal and the request id. So a retry through any node meets the earlier
attempt at the coordinator: it reports a committed one, continues an ongoing one, and replaces an aborted one.

A batch with a condition is appended first, and the others only if it holds. From then on it is a conflict for every
other writer of its keys, so the transaction needs no lock. A conflict is reported only once the coordinator has
aborted: another attempt may have committed instead, and then the conflict is with the request itself.

A delayed batch joins the transaction in its partition of `__delayed_records`, whose coordinator applies the marker.
"""

import asyncio
import hashlib
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, NamedTuple

import msgspec

from ottla.cluster.coordination.state_machine import CoordinatorRequest
from ottla.cluster.event_loop.retry import RetryTimeoutError, retry_with_backoff
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.messaging.conditional.conditional_service import Condition, ConditionalPublishService
from ottla.cluster.messaging.delays.delay_leader import DelayTransaction
from ottla.cluster.messaging.delays.delay_service import DelayedRequest, DelayService
from ottla.cluster.messaging.delays.records import DelayTarget
from ottla.cluster.messaging.publishing.publish_service import PublishService
from ottla.cluster.messaging.publishing.rounds import PublishNotConfirmedError
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcEndpoint, RpcMethod
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.coordinator_locator import TransactionCoordinatorLocator
from ottla.cluster.transactions.coordinators import TransactionCoordinators
from ottla.cluster.transactions.core.coordinator import PUBLISH_PREFIX, TransactionCoordinator
from ottla.cluster.transactions.core.records import TopicPartition, TransactionMetadata, TransactionState
from ottla.cluster.transactions.core.requests import BeginPublish, EndTransaction, RequireMarkers
from ottla.common.concurrency import run_uncancelled
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import Refusal, UnknownTopicError
from ottla.records.batch import HEADER_BYTES, TRANSACTIONAL_BIT, parse_header, seal
from ottla.records.errors import InvalidRecordError
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.storage.errors import BatchTooLargeError, InvalidTimestampError
from ottla.storage.producers.request_ids import id_of

TIMEOUT_S = 10
"""If a node dies and the client does not retry, the transaction holds up readers for this long."""
GRACE_S = 2.0
"""How long an attempt may continue without its client, so that it does not leave its transaction open."""
_ENDED = (
    ErrorCode.INVALID_PRODUCER_EPOCH,
    ErrorCode.INVALID_PRODUCER_ID_MAPPING,
    ErrorCode.INVALID_TXN_STATE,
    ErrorCode.PRODUCER_FENCED,
    ErrorCode.TRANSACTION_ABORTABLE,
)
"""The errors after its timeout or a concurrent attempt has ended the transaction."""
_CHANGES_OF_TOPICS = (
    UnknownTopicError,
    BatchTooLargeError,
    InvalidRecordError,
    InvalidTimestampError,
    PublishNotConfirmedError,
)
"""The errors that an earlier attempt may not have met."""

BEGIN_PUBLISH: RpcMethod[BeginPublish, TransactionMetadata] = RpcMethod(
    "BeginPublish", BeginPublish, TransactionMetadata, TrafficClass.CLIENTS
)
END_PUBLISH: RpcMethod[EndTransaction, ProducerIdAndEpoch] = RpcMethod(
    "EndPublish", EndTransaction, ProducerIdAndEpoch, TrafficClass.CLIENTS
)
AWAIT_MARKERS: RpcMethod[RequireMarkers, bool] = RpcMethod("AwaitMarkers", RequireMarkers, bool, TrafficClass.CLIENTS)


class Receipt(msgspec.Struct, frozen=True, array_like=True):
    """What the coordinator stores about a request."""

    digest: bytes
    partition_counts: tuple[int, ...]
    """Of the request's topics. A retry assigns keys to the same partitions, even if there are more by now."""
    offsets: tuple[int, ...] = ()
    """The base offset of each batch, or -1 for a delayed one, once the transaction commits."""


class AtomicBatch(NamedTuple):
    """Records for one partition. A request has one such batch without a delay, and any number with one."""

    topic: str
    partition: int
    batch: bytes
    delayed: DelayedRequest | None = None
    condition: Condition | None = None
    """Only a request's first batch may have one."""


class AtomicRequest(NamedTuple):
    """A request to publish records in one transaction."""

    caller: Caller
    request_id: str
    digest: bytes
    topics: Sequence[str]
    batches: Callable[[tuple[int, ...]], Awaitable[Sequence[AtomicBatch]]]
    """Returns the batches, given `Receipt.partition_counts`."""
    keeps_partitions: bool = False
    """Whether the keys of the first topic go where they went before it gained partitions, as a condition needs."""

    @property
    def transactional_id(self) -> str:
        """The id that all attempts of this request use."""
        hashes = (hashlib.sha256(text.encode()).hexdigest()[:24] for text in (self.caller.principal, self.request_id))
        return PUBLISH_PREFIX + "/".join(hashes)


class AtomicPublishService:
    """Publishes to several partitions, all or nothing."""

    def __init__(
        self,
        publish: PublishService,
        conditional: ConditionalPublishService,
        delays: DelayService,
        coordinators: TransactionCoordinators,
        location: TransactionCoordinatorLocator,
        rpc: PeerRpc,
    ) -> None:
        self._publish = publish
        self._conditional = conditional
        self._delays = delays
        self._coordinators = coordinators
        self._begin: RpcEndpoint[BeginPublish, TransactionMetadata] = rpc.register(BEGIN_PUBLISH, self, location)
        self._end = rpc.register(END_PUBLISH, self, location)
        self._await_markers = rpc.register(AWAIT_MARKERS, self, location)

    async def handle_rpc(self, request: CoordinatorRequest[TransactionCoordinator, Any]) -> Any:
        """Begin, end or await a transaction, as its coordinator."""
        return await self._coordinators.call(request)

    async def publish(self, request: AtomicRequest, max_wait_s: float) -> Receipt:
        """Return once the transaction is committed. Raises PublishNotConfirmedError if the outcome is unknown. After
        any other error, this call has committed nothing.
        """
        try:
            return await retry_with_backoff(
                lambda left_s: run_uncancelled(self._attempt(request, max(left_s, GRACE_S)), GRACE_S),
                max_wait_s,
                TIMEOUT_S,
            )
        except RetryTimeoutError as error:
            raise PublishNotConfirmedError(
                f"the transaction was not confirmed {error}. All or none of its records are committed: send the same "
                "request again, to any node"
            ) from None

    async def _attempt(self, request: AtomicRequest, timeout_s: float) -> Receipt:
        async with asyncio.timeout(timeout_s):
            # Each step has a part of the time, so that its own error explains a failure.
            transaction = await self._begin_or_find(request, timeout_s / 2)
            receipt = msgspec.msgpack.decode(transaction.receipt, type=Receipt)
            if receipt.digest != request.digest:
                raise InvalidRecordError(
                    f"an earlier request with the id {request.request_id!r} had other records, and these were not "
                    "stored: give each request its own id"
                )
            if not transaction.state.is_commit:
                try:
                    receipt = await self._write(request, receipt, transaction.producer, timeout_s * 0.7)
                except OttlaError as error:
                    if error.code in _ENDED:
                        raise PublishNotConfirmedError("the transaction has ended before it was complete") from error
                    raise
            if -1 in receipt.offsets:
                # Otherwise the caller could try to cancel a delayed record that its coordinator does not show yet.
                await self._await_markers.call_target(RequireMarkers(request.transactional_id), timeout_s)
            return receipt

    async def _begin_or_find(self, request: AtomicRequest, timeout_s: float) -> TransactionMetadata:
        """Begin no transaction that cannot complete: it would hold up the readers of its other partitions."""
        begin = partial(BeginPublish, request.transactional_id, TIMEOUT_S * 1000)
        try:
            counts = await self._partition_counts(request)
            batches = await request.batches(counts)
            partitions = dict.fromkeys([await self._writable_log(batch) for batch in batches])
        except _CHANGES_OF_TOPICS as error:
            earlier = await self._begin.call_target(begin((), b""), timeout_s)
            if earlier.state is TransactionState.EMPTY:
                raise
            if not earlier.state.is_commit:
                raise PublishNotConfirmedError(f"an earlier attempt is still ongoing, and {error}") from error
            return earlier
        return await self._begin.call_target(
            begin(tuple(partitions), msgspec.msgpack.encode(Receipt(request.digest, counts))), timeout_s
        )

    async def _partition_counts(self, request: AtomicRequest) -> tuple[int, ...]:
        count = partial(self._publish.partitions, request.caller)
        first, *others = request.topics
        return await count(first, original=request.keeps_partitions), *[await count(topic) for topic in others]

    async def _writable_log(self, batch: AtomicBatch) -> TopicPartition:
        """Return the partition to which a batch is appended now. Raises the error that it would get there."""
        if batch.condition is not None:
            self._conditional.find_position(batch.topic, batch.partition, batch.condition)
        if batch.delayed is None:
            await self._publish.check_size(batch.topic, batch.batch)
            log = batch.topic, batch.partition
        else:
            await self._delays.check(batch.topic, batch.batch, batch.delayed.due)
            log = self._delays.log_of(DelayTarget(batch.topic, batch.partition))
        self._publish.check_writable(*log)
        return log

    async def _write(
        self, request: AtomicRequest, receipt: Receipt, producer: ProducerIdAndEpoch, timeout_s: float
    ) -> Receipt:
        """Append the batches and commit, or abort and raise the reason."""
        batches, results = await request.batches(receipt.partition_counts), list[int | OttlaError]()
        append = partial(self._append, request, producer, timeout_s)
        if batches[0].condition is not None:
            results.append(await append(0, batches[0]))
        if not any(isinstance(result, OttlaError) for result in results):
            others = in_slices(list(enumerate(batches))[len(results) :])
            async with asyncio.TaskGroup() as tasks:
                appends = [tasks.create_task(append(index, batch)) async for index, batch in others]
            results += [task.result() for task in appends]
        errors = [result for result in results if isinstance(result, OttlaError)]
        if not errors:
            receipt = msgspec.structs.replace(receipt, offsets=tuple(results))
        end = EndTransaction(
            request.transactional_id,
            producer,
            commit=not errors,
            bumps_epoch=True,
            receipt=msgspec.msgpack.encode(receipt),
            is_conflict=any(error.code is ErrorCode.KEY_CONFLICT for error in errors),
        )
        await self._end.call_target(end, timeout_s)
        if errors:
            raise min(errors, key=lambda error: error.retriable)
        return receipt

    async def _append(
        self, request: AtomicRequest, producer: ProducerIdAndEpoch, timeout_s: float, index: int, batch: AtomicBatch
    ) -> int | OttlaError:
        """Return the offset of the request's batch number `index`, which is -1 if it is delayed, or its error."""
        caller, transactional_id = request.caller, request.transactional_id
        topic, partition, data, delayed, condition = batch
        if delayed is not None:
            # No other batch has this id, not even that of an aborted attempt.
            data = _resealed(data, producer_id=id_of(f"{transactional_id} {producer} {index}"))
            target, transaction = DelayTarget(topic, partition), DelayTransaction(transactional_id, producer)
            outcome = self._delays.submit(target, delayed._replace(batch=data), timeout_s, None, transaction)
        else:
            producer_id, epoch = producer
            data = _resealed(data, attributes=TRANSACTIONAL_BIT, producer_id=producer_id, producer_epoch=epoch)
            if condition is not None:
                outcome = self._conditional.submit(
                    caller, topic, partition, data, condition, timeout_s, transactional_id
                )
            else:
                outcome = self._publish.submit(caller, topic, partition, data, timeout_s, None, "", transactional_id)
        result = await outcome
        return _with_partition(result, batch) if isinstance(result, OttlaError) else result


def _with_partition(error: OttlaError, batch: AtomicBatch) -> OttlaError:
    name = f"{batch.topic}-{batch.partition}"
    return (
        error
        if name in str(error)
        else msgspec.structs.replace(Refusal.of(error), message=f"{name}: {error}").to_error()
    )


def _resealed(batch: bytes, **fields: int) -> bytes:
    return seal(parse_header(batch)._replace(**fields), memoryview(batch)[HEADER_BYTES:])
