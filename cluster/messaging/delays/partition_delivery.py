"""Delivers the due records of one partition in their order."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from itertools import batched, islice

from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.messaging.delays.delay_leader import call_all
from ottla.cluster.messaging.delays.earlier_appends import EarlierAppends
from ottla.cluster.messaging.delays.records import DelayKey, DelayTarget, DelayValue, decode
from ottla.cluster.messaging.delays.regrouping import regrouped, with_new_id
from ottla.cluster.messaging.delays.requests import FinishDelay, RepartitionDelay
from ottla.cluster.messaging.delays.reused_ids import ReusedIds
from ottla.cluster.messaging.delays.state_machine import KNOWN_MS, DelayStateMachine, PendingDelivery
from ottla.cluster.messaging.publishing.publish_service import PublishService
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.metadata_view import MetadataView
from ottla.common.clock import Clock
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.image import TopicImage
from ottla.kraft.metadata.soft_state.broker_clocks import SKEW_MAX_MS

log = get_logger("delays")

SEND_BYTES_MAX = 1 << 20
SEND_BATCHES_MAX = 1000
"""Limits of one send, which waits for disks twice: for the append to its partition, and for the record that marks it as
delivered.
"""
CONCURRENT_SENDS_MAX = 32
"""Concurrent sends over all partitions of a node: due records must be read into memory."""
SEARCH_IDS_MAX = 10_000
"""The maximum number of requests in one search."""
MAX_WAIT_S = 2.0
RETRY_S = 0.1
MAX_BYTES_PER_STEP = 64 << 10
"""Larger batches are decoded in a thread."""


class DeliveryContext:
    """The dependencies that all deliveries of a node share."""

    def __init__(
        self,
        publish: PublishService,
        earlier: EarlierAppends,
        reused_ids: ReusedIds,
        metadata_view: MetadataView,
        clock: Clock,
    ) -> None:
        self.publish = publish
        self.earlier = earlier
        self.reused_ids = reused_ids
        self.metadata_view = metadata_view
        self.clock = clock
        self.send_slots = asyncio.Semaphore(CONCURRENT_SENDS_MAX)
        self.limited_log = RateLimitedLogger(log)


class PartitionDelivery:
    """Delivers the records that one coordinator stores for one partition: fill `waiting`, then `run_delivery`."""

    def __init__(
        self, shard: CoordinatorShard[DelayStateMachine], target: DelayTarget, context: DeliveryContext
    ) -> None:
        self.waiting: deque[PendingDelivery] = deque()
        self._shard = shard
        self._target = target
        self._context = context
        self._has_warned = False

    async def run_delivery(self) -> None:
        """Run until nothing waits or another node coordinates the partition."""
        while self.waiting and not self._shard.closed.is_set():
            moved = False
            if self._shard.has_lease and self._has_leader():
                async with self._context.send_slots:
                    try:
                        moved = await self._send()
                    except OttlaError as error:
                        if not self._has_warned:
                            self._log_warning("delayed records have to wait", str(error))
                        self._has_warned = True
            if moved:
                self._has_warned = False
            else:
                await asyncio.sleep(RETRY_S)

    def _has_leader(self) -> bool:
        """Return whether the partition has a leader, as far as known. `_send` handles deleted topics."""
        registration = self._context.metadata_view.image.partition(*self._target)
        return registration is None or registration.leader >= 0

    async def _send(self) -> bool:
        """Send some of the waiting records. Returns whether that made progress. Raises OttlaError when it failed."""
        await self._find_earlier()
        read = await self._read()
        if not read:
            return True
        first, first_value = read[0]
        topic = await self._topic(first_value)
        if topic is None:
            self._drop(first, "its topic was deleted")
            return True
        sent, batches = await self._repartition_moved(read, topic)
        if not sent:
            return True
        # The steps above may have taken long. Without a lease, another node may have delivered these records.
        self._shard.require_loaded()
        now_ms = self._context.clock.wall_ms()
        for pending in sent:
            # The records may arrive even if the answer is lost.
            pending.known_until_ms = pending.known_until_ms or now_ms + KNOWN_MS
        committed, error = await self._context.publish.publish(
            THIS_BROKER, topic.name, self._target.partition, batches, MAX_WAIT_S
        )
        self._done(sent[:committed])
        if error is None:
            return True
        if error.retriable or error.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            # The next attempt checks whether the topic was deleted.
            raise error
        refused = sent[committed]
        await self._settle_refused(refused, next(value for delivery, value in read if delivery is refused), error)
        return True

    async def _settle_refused(self, delivery: PendingDelivery, value: DelayValue, error: OttlaError) -> None:
        """Drop records that their topic refuses. If a later request has taken their id, store them under another one
        instead, because they were acknowledged. Raises OttlaError.
        """
        if error.code == ErrorCode.INVALID_RECORD:
            reused = await self._context.reused_ids.find(self._target, [value.batch], MAX_WAIT_S)
            if reused.index is not None:
                name = DelayKey.parse(delivery.name)
                await self._shard.call(RepartitionDelay(name, [await _rewritten(partial(with_new_id, name), value)]))
                self._remove([delivery])
                return
        self._drop(delivery, str(error))

    async def _repartition_moved(
        self, read: Sequence[tuple[PendingDelivery, DelayValue]], topic: TopicImage
    ) -> tuple[list[PendingDelivery], list[bytes]]:
        """Return the deliveries to send now, with their batches.

        If the topic has more partitions now, keys may have moved: those records are stored again for their new
        partitions. Raises OttlaError.
        """
        sent: list[PendingDelivery] = []
        batches: list[bytes] = []
        moving: list[PendingDelivery] = []
        requests: list[RepartitionDelay] = []
        partitions = len(topic.partitions)
        for delivery, value in read:
            if value.topic_id != topic.topic_id:
                break
            name, parts = DelayKey.parse(delivery.name), []
            if value.partitions not in (0, partitions) and not delivery.known_until_ms:
                parts = await _regrouped(name, value, partitions)
            if not parts:
                sent.append(delivery)
                batches.append(value.batch)
                continue
            moving.append(delivery)
            requests.append(RepartitionDelay(name, parts))
        refusals = await call_all(self._shard, requests)
        self._remove([delivery for delivery, refusal in zip(moving, refusals, strict=True) if not refusal])
        for refusal in refusals:
            if refusal is not None:
                raise refusal
        return sent, batches

    async def _find_earlier(self) -> None:
        """Search the partition's log for records that were sent longer ago than request ids are remembered.

        Raises OttlaError.
        """
        now_ms = self._context.clock.wall_ms()

        def is_in_doubt(delivery: PendingDelivery) -> bool:
            return 0 < delivery.known_until_ms < now_ms

        # A search removes what it finds, so later records move up into the next send.
        while any(map(is_in_doubt, islice(self.waiting, SEND_BATCHES_MAX))):
            in_doubt = {
                DelayKey.parse(delivery.name).request: delivery
                for delivery in filter(is_in_doubt, islice(self.waiting, SEARCH_IDS_MAX))
            }
            since_ms = min(delivery.due_ms for delivery in in_doubt.values()) - SKEW_MAX_MS
            appended = await self._context.earlier.find(self._target, since_ms, in_doubt)
            for delivery in in_doubt.values():
                delivery.known_until_ms = now_ms + KNOWN_MS
            self._done([in_doubt[request] for request in appended], among=SEARCH_IDS_MAX)

    async def _read(self) -> list[tuple[PendingDelivery, DelayValue]]:
        """Read the first records, as many as one send may contain. Raises the log's errors."""
        read: list[tuple[PendingDelivery, DelayValue]] = []
        size = 0
        yield_budget = YieldBudget()
        while len(read) < min(len(self.waiting), SEND_BATCHES_MAX) and size < SEND_BYTES_MAX:
            delivery = next(islice(self.waiting, len(read), None))
            encoded = await self._shard.read_value_at(delivery.offset)
            if encoded is None:
                # The same request was stored again meanwhile and is due separately.
                self.waiting.remove(delivery)
                continue
            value = decode(encoded)
            size += len(value.batch)
            read.append((delivery, value))
            await yield_budget.pause()
        return read

    async def _topic(self, value: DelayValue) -> TopicImage | None:
        """Return the topic, or None if it was deleted. Raises OttlaError when that is unknown."""
        metadata_view = self._context.metadata_view
        if metadata_view.image.partition(value.topic_id, self._target.partition) is None:
            # This node's metadata may be older than that of the node that accepted the records.
            if not await metadata_view.catch_up():
                raise NotCaughtUpError("no controller can confirm that their topic still exists")
            if metadata_view.image.partition(value.topic_id, self._target.partition) is None:
                return None
        return metadata_view.image.topic(value.topic_id)

    def _done(self, sent: Sequence[PendingDelivery], among: int = SEND_BATCHES_MAX) -> None:
        """Remove deliveries and mark them as finished in the log, without waiting for the commit."""
        self._remove(sent, among)
        for portion in batched(sent, SEND_BATCHES_MAX, strict=False):
            self._shard.submit_event(FinishDelay(str(self._target), [delivery.name for delivery in portion]))

    def _remove(self, deliveries: Sequence[PendingDelivery], among: int = SEND_BATCHES_MAX) -> None:
        """Remove deliveries, which are `among` so many first ones."""
        names = {delivery.name for delivery in deliveries}
        first = [self.waiting.popleft() for _ in range(min(len(self.waiting), among))]
        self.waiting.extendleft(delivery for delivery in reversed(first) if delivery.name not in names)

    def _drop(self, first: PendingDelivery, reason: str) -> None:
        self._log_warning("delayed records dropped", reason)
        self._done([first])

    def _log_warning(self, event: str, reason: str) -> None:
        self._context.limited_log.write(
            logging.WARNING, event, topic=self._target.topic, partition=self._target.partition, reason=reason
        )


async def _regrouped(name: DelayKey, value: DelayValue, partitions: int) -> list[tuple[DelayKey, DelayValue]]:
    """Return the batches for the new number of partitions. Empty when all records stay."""
    parts = await _rewritten(partial(regrouped, name, partitions=partitions), value)
    return [] if parts == [(name, value)] else parts


async def _rewritten[T](rewrite: Callable[[DelayValue], T], value: DelayValue) -> T:
    return rewrite(value) if len(value.batch) <= MAX_BYTES_PER_STEP else await run_in_cpu_thread(rewrite, value)
