"""Stores delayed records, as the leader of their partition of `__delayed_records`."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import NamedTuple
from uuid import UUID

import msgspec

from ottla.cluster.clocks.cluster_clock import EarliestClock
from ottla.cluster.coordination.replicas import Replicas, ServablePartitions
from ottla.cluster.coordination.runtime import CoordinatorRuntime
from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.messaging.delays.receipts import ROUND_MS, batch_receipt_key
from ottla.cluster.messaging.delays.records import DelayKey, DelayTarget, DelayValue, decode
from ottla.cluster.messaging.delays.requests import ApplyChange, StoreDelay
from ottla.cluster.messaging.delays.state_machine import DelayStateMachine
from ottla.cluster.messaging.delays.summary import UNKNOWN_RECORDS, BatchSummary
from ottla.cluster.messaging.publishing.repeated_requests import check_same, reused_id
from ottla.cluster.messaging.publishing.rounds import CommittedBatches, retriable_refusal
from ottla.cluster.services.producer_transaction import ProducerTransaction
from ottla.cluster.transactions.service import TransactionService
from ottla.common import formats
from ottla.common.rounds import yield_to_loop
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.errors import Refusal
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC
from ottla.kraft.metadata_cache import Metadata
from ottla.records.batch import parse_header
from ottla.records.transactions import ProducerIdAndEpoch

WAITING_MAX = 250_000
"""Batches that a node stores until they are due, each with some 400 bytes of memory.

A node that takes over from others may load more, and then accepts no new ones.
"""
RECEIPTS_MAX = 500_000
"""Receipts that a node keeps. Cancelling everything that waits makes half as many."""
MAX_REQUESTS_PER_STEP = 50
"""Requests per iteration of the event loop: some ten milliseconds."""


class TooManyDelaysError(OttlaError):
    """A node has reached its limit of delayed requests. It is not retriable, because the records may wait for long."""

    code = ErrorCode.RECORD_LIST_TOO_LARGE


class TooManyReceiptsError(OttlaError):
    """A node has reached its limit of receipts, which expire soon."""

    code = ErrorCode.THROTTLING_QUOTA_EXCEEDED
    retriable = True
    retry_after_ms = ROUND_MS


class DelayTransaction(NamedTuple):
    """The transaction of an atomic publish. Its delayed records wait for their time only once it has committed."""

    transactional_id: str
    producer: ProducerIdAndEpoch


class DelayedBatch(msgspec.Struct, frozen=True, array_like=True):
    """One request's records for a partition. The fields match those of `DelayValue` and `DueTime`."""

    batch: bytes
    partitions: int
    due_ms: int
    delay_ms: int | None = None
    summary: BatchSummary = UNKNOWN_RECORDS


class DelayedBatches(msgspec.Struct, frozen=True, array_like=True):
    """The batches of several requests for one partition, in order of arrival."""

    topic: str
    topic_id: UUID
    partition: int
    timeout_ms: int
    delays: Sequence[DelayedBatch]
    transaction: DelayTransaction | None = None


class DelayLeader:
    """Runs the delay coordinators on this broker."""

    def __init__(
        self,
        replicas: Replicas,
        served: ServablePartitions,
        clock: EarliestClock,
        metadata: Metadata,
        transactions: TransactionService,
    ) -> None:
        self._transactions = transactions
        self._metadata = metadata
        self._clock = clock
        self.alarm = asyncio.Event()
        """Set when a record may be due earlier than previously known."""
        self.runtime = CoordinatorRuntime[DelayStateMachine](DELAYS_TOPIC, self, replicas, served, clock)

    def new_machine(self) -> DelayStateMachine:
        """Return an empty state machine for one partition."""
        return DelayStateMachine(self.alarm, self._clock.uncertain_ms)

    async def handle_rpc(self, request: DelayedBatches) -> CommittedBatches:
        """Store the batches. Offsets are -1, because stored records do not have one in their topic yet."""
        target = DelayTarget(request.topic, request.partition)
        try:
            shard = self.runtime.shard(str(target))
            self.require_room()
            stores = [self._store_request(target, request, delay) for delay in request.delays]
        except OttlaError as error:
            return CommittedBatches.of([Refusal.of(error)] * max(1, len(request.delays)))
        try:
            async with asyncio.timeout(request.timeout_ms / 1000):
                store = partial(_store_once, shard)
                if request.transaction is not None:
                    store = partial(_store_in, await self._verify(shard, request.transaction), shard)
                refusals = await _each_in_a_task(store, stores)
        except TimeoutError:
            return retriable_refusal(f"the replicas of {shard.partition.name} have not confirmed in time")
        return CommittedBatches.of(-1 if refusal is None else Refusal.of(refusal) for refusal in refusals)

    def _store_request(self, target: DelayTarget, request: DelayedBatches, delay: DelayedBatch) -> StoreDelay:
        name, version = DelayKey(target, parse_header(delay.batch).producer_id), self.format_version
        key_bits, fingerprint = delay.summary
        value = DelayValue(
            delay.due_ms, request.topic_id, delay.partitions, delay.batch, version, key_bits, fingerprint=fingerprint
        )
        producer = None if request.transaction is None else request.transaction.producer
        return StoreDelay(name, value, delay.delay_ms if self.starts_delays else None, producer)

    async def _verify(self, shard: CoordinatorShard[DelayStateMachine], sent: DelayTransaction) -> ProducerTransaction:
        transaction = self._transactions.publish_transaction(sent.transactional_id)
        if transaction.needs_verification(shard.partition, sent.producer):
            await transaction.verify((shard.partition,), sent.producer)
        return transaction

    @property
    def format_version(self) -> int:
        """The version in which batches are written."""
        return formats.DELAYED_RECORD.version_at(self._metadata.image.metadata_level)

    @property
    def starts_delays(self) -> bool:
        """Whether delays count from this node's time. Otherwise the due time of the node that took them stands."""
        return not self._clock.uncertain_ms()

    @property
    def has_room(self) -> bool:
        """Whether this node may store further batches."""
        return sum(shard.machine.batches for shard in self.runtime.shards()) < WAITING_MAX

    def require_room(self) -> None:
        """Raise TooManyDelaysError unless this node may store further batches."""
        if not self.has_room:
            raise TooManyDelaysError(
                f"at least {WAITING_MAX} delayed requests wait on this node, which may keep no more: put more records "
                f"into each request, or send it later"
            )

    def require_room_for_receipts(self) -> None:
        """Raise TooManyReceiptsError unless this node may remember further requests."""
        if sum(len(shard.machine.receipts) for shard in self.runtime.shards()) >= RECEIPTS_MAX:
            raise TooManyReceiptsError(
                f"this node remembers {RECEIPTS_MAX} calls that have scheduled or cancelled records in the last five "
                "minutes, and no more: send it later"
            )

    async def count_by_topic(self) -> list[tuple[str, int, int]]:
        """Return for each topic how many records wait in the loaded shards, and how many of them are held back."""
        waiting, held = Counter[str](), Counter[str]()
        parts = [part for shard in self.runtime.served() if shard.is_loaded for part in shard.machine.topics.values()]
        async for part in in_slices(parts):
            if (topic := self._metadata.image.topic(part.topic_id)) is not None:
                waiting[topic.name] += part.by_partition.total()
                held[topic.name] += part.held
        return [(name, count, held[name]) for name, count in waiting.items()]


async def _store_in(
    transaction: ProducerTransaction, shard: CoordinatorShard[DelayStateMachine], request: StoreDelay
) -> None:
    """Store a batch of a transaction. A repeat only replaces it, because nothing is sent before the marker."""
    assert request.producer is not None
    transaction.check(shard.partition, request.producer)
    await shard.call(request)


async def _store_once(shard: CoordinatorShard[DelayStateMachine], request: StoreDelay) -> None:
    """Store a batch. Raises InvalidRecordError if a request with other records has its id."""
    name, batch, target = str(request.name), request.value.batch, str(request.name.target)
    known, uncommitted = shard.machine.waiting.get(name), shard.machine.uncommitted.setdefault(name, [])
    uncommitted.append(batch)
    try:
        if receipt := shard.machine.receipts.get(batch_receipt_key(name)):
            cancelled, sent = receipt.fingerprint, request.value.fingerprint
            if cancelled and sent and cancelled != sent:
                raise reused_id(target)
        elif known is not None:
            if (value := await shard.read_value_at(known.offset)) is not None:
                await check_same(decode(value).batch, batch, target)
        elif len(uncommitted) > 1:
            await check_same(uncommitted[0], batch, target)
        await shard.call(request)
    finally:
        uncommitted.remove(batch)
        if not uncommitted:
            del shard.machine.uncommitted[name]


async def call_all(
    shard: CoordinatorShard[DelayStateMachine], changes: Sequence[ApplyChange]
) -> list[OttlaError | None]:
    """Return the refusal of each change, or None."""
    return await _each_in_a_task(shard.call, changes)


async def _each_in_a_task[T](call: Callable[[T], Awaitable[None]], requests: Sequence[T]) -> list[OttlaError | None]:
    """Each request is a separate batch in the log, so that it can be read by itself."""

    async def refusal_of(request: T) -> OttlaError | None:
        try:
            await call(request)
        except OttlaError as error:
            return error
        return None

    calls = []
    async with asyncio.TaskGroup() as tasks:
        for number, request in enumerate(requests, 1):
            calls.append(tasks.create_task(refusal_of(request)))
            if number % MAX_REQUESTS_PER_STEP == 0:
                await yield_to_loop()
    return [call.result() for call in calls]
