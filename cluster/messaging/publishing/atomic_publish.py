"""PublishAtomic: the node that gets the request writes its records in one transaction.

The transactional id follows from the principal and the request id. So a retry through any node meets the earlier
attempt at the coordinator: it reports a committed one, continues an ongoing one, and replaces an aborted one.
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
from ottla.cluster.messaging.publishing.publish_service import PublishService
from ottla.cluster.messaging.publishing.rounds import PublishNotConfirmedError
from ottla.cluster.peers.network import TrafficClass
from ottla.cluster.peers.rpc import PeerRpc, RpcEndpoint, RpcMethod
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.coordinator_locator import TransactionCoordinatorLocator
from ottla.cluster.services.produce import PartitionBatches
from ottla.cluster.transactions.coordinators import TransactionCoordinators
from ottla.cluster.transactions.core.coordinator import PUBLISH_PREFIX, TransactionCoordinator
from ottla.cluster.transactions.core.records import TransactionMetadata, TransactionState
from ottla.cluster.transactions.core.requests import BeginPublish, EndTransaction
from ottla.common.concurrency import run_uncancelled
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import Refusal, UnknownTopicError
from ottla.records.batch import HEADER_BYTES, TRANSACTIONAL_BIT, parse_header, seal
from ottla.records.buffer import Buffer
from ottla.records.errors import InvalidRecordError
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.storage.errors import BatchTooLargeError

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

BEGIN_PUBLISH: RpcMethod[BeginPublish, TransactionMetadata] = RpcMethod(
    "BeginPublish", BeginPublish, TransactionMetadata, TrafficClass.CLIENTS
)
END_PUBLISH: RpcMethod[EndTransaction, ProducerIdAndEpoch] = RpcMethod(
    "EndPublish", EndTransaction, ProducerIdAndEpoch, TrafficClass.CLIENTS
)


class Receipt(msgspec.Struct, frozen=True, array_like=True):
    """What the coordinator stores about a request."""

    digest: bytes
    partition_counts: tuple[int, ...]
    """Of the request's topics. A retry assigns keys to the same partitions, even if there are more by now."""
    offsets: tuple[int, ...] = ()
    """The base offset of each batch, once the transaction commits."""


class AtomicRequest(NamedTuple):
    """A PublishAtomic request."""

    caller: Caller
    request_id: str
    digest: bytes
    topics: Sequence[str]
    batches: Callable[[tuple[int, ...]], Awaitable[Sequence[PartitionBatches]]]
    """Returns one batch for each partition, given `Receipt.partition_counts`."""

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
        coordinators: TransactionCoordinators,
        location: TransactionCoordinatorLocator,
        rpc: PeerRpc,
    ) -> None:
        self._publish = publish
        self._coordinators = coordinators
        self._begin: RpcEndpoint[BeginPublish, TransactionMetadata] = rpc.register(BEGIN_PUBLISH, self, location)
        self._end = rpc.register(END_PUBLISH, self, location)

    async def handle_rpc(self, request: CoordinatorRequest[TransactionCoordinator, Any]) -> Any:
        """Begin or end a transaction, as its coordinator."""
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
            if transaction.state.is_commit:
                return receipt
            try:
                return await self._write(request, receipt, transaction.producer, timeout_s * 0.7)
            except OttlaError as error:
                if error.code in _ENDED:
                    raise PublishNotConfirmedError("the transaction has ended before it was complete") from error
                raise

    async def _begin_or_find(self, request: AtomicRequest, timeout_s: float) -> TransactionMetadata:
        """Begin no transaction that cannot complete: it would hold up the readers of its other partitions."""
        begin = partial(BeginPublish, request.transactional_id, TIMEOUT_S * 1000)
        try:
            counts = tuple([await self._publish.partitions(request.caller, topic) for topic in request.topics])
            batches = await request.batches(counts)
            for topic, partition, batch, _ in batches:
                await self._publish.check_size(topic, batch)
                self._publish.check_writable(topic, partition)
        except (UnknownTopicError, BatchTooLargeError, PublishNotConfirmedError) as error:
            # The topic may have changed since an earlier attempt.
            earlier = await self._begin.call_target(begin((), b""), timeout_s)
            if earlier.state is TransactionState.EMPTY:
                raise
            if not earlier.state.is_commit:
                raise PublishNotConfirmedError(f"an earlier attempt is still ongoing, and {error}") from error
            return earlier
        partitions = tuple((batch.topic, batch.partition) for batch in batches)
        return await self._begin.call_target(
            begin(partitions, msgspec.msgpack.encode(Receipt(request.digest, counts))), timeout_s
        )

    async def _write(
        self, request: AtomicRequest, receipt: Receipt, producer: ProducerIdAndEpoch, timeout_s: float
    ) -> Receipt:
        """Append the batches and commit, or abort and raise the reason."""
        transactional_id = request.transactional_id

        async def append(batch: PartitionBatches) -> int | OttlaError:
            data = _transactional(batch.batches, producer)
            return await self._publish.submit(
                request.caller, batch.topic, batch.partition, data, timeout_s, None, transactional_id=transactional_id
            )

        batches = await request.batches(receipt.partition_counts)
        async with asyncio.TaskGroup() as tasks:
            appends = [tasks.create_task(append(batch)) async for batch in in_slices(batches)]
        offsets, errors = [], []
        for batch, task in zip(batches, appends, strict=True):
            if isinstance(result := task.result(), OttlaError):
                errors.append(_with_partition(result, batch))
            else:
                offsets.append(result)
        if not errors:
            receipt = msgspec.structs.replace(receipt, offsets=tuple(offsets))
        end = EndTransaction(
            transactional_id, producer, commit=not errors, bumps_epoch=True, receipt=msgspec.msgpack.encode(receipt)
        )
        await self._end.call_target(end, timeout_s)
        if errors:
            raise min(errors, key=lambda error: error.retriable)
        return receipt


def _with_partition(error: OttlaError, batch: PartitionBatches) -> OttlaError:
    name = f"{batch.topic}-{batch.partition}"
    return (
        error
        if name in str(error)
        else msgspec.structs.replace(Refusal.of(error), message=f"{name}: {error}").to_error()
    )


def _transactional(batch: Buffer, producer: ProducerIdAndEpoch) -> bytes:
    header = parse_header(batch)._replace(
        attributes=TRANSACTIONAL_BIT, producer_id=producer.producer_id, producer_epoch=producer.epoch, base_sequence=0
    )
    return seal(header, memoryview(batch)[HEADER_BYTES:])
