"""Delivers the due records of one partition in their order."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from itertools import islice
from typing import TypeVar

from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.messaging.delays.delay_leader import ask_all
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
T = TypeVar("T")

SENDING_BYTES = 1 << 20
SENDING_BATCHES = 1000
"""Limits of one send, which waits for disks twice: for the append to its partition, and for the record that marks it as
delivered.
"""
SENDINGS = 32
"""Concurrent sends over all partitions of a node: due records must be read into memory."""
ASKED_MAX = 10_000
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
        self.sendings = asyncio.Semaphore(SENDINGS)
        self.lines = RateLimitedLogger(log)


class PartitionDelivery:
    """Delivers the records that one coordinator stores for one partition: fill `waiting`, then `run_delivery`."""

    def __init__(self, shard: CoordinatorShard[DelayStateMachine], where: DelayTarget, way: DeliveryContext) -> None:
        self.waiting: deque[PendingDelivery] = deque()
        self._shard = shard
        self._where = where
        self._way = way
        self._has_warned = False

    async def run_delivery(self) -> None:
        """Run until nothing waits or another node coordinates the partition."""
        while self.waiting and not self._shard.closed.is_set():
            moved = False
            if self._has_leader():
                async with self._way.sendings:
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
        found = self._way.metadata_view.image.partition(*self._where)
        return found is None or found.leader >= 0

    async def _send(self) -> bool:
        """Send some of the waiting records. Returns whether that made progress. Raises OttlaError when it failed."""
        await self._find_earlier()
        read = await self._read()
        if not read:
            return True
        first, kept = read[0]
        topic = await self._topic(kept)
        if topic is None:
            self._drop(first, "its topic was deleted")
            return True
        sent, batches = await self._keep_moved_split(read, topic)
        if not sent:
            return True
        now_ms = self._way.clock.wall_ms()
        for each in sent:
            # The records may arrive even if the answer is lost.
            each.known_until_ms = each.known_until_ms or now_ms + KNOWN_MS
        found = await self._way.publish.publish(THIS_BROKER, topic.name, self._where.partition, batches, MAX_WAIT_S)
        self._done(sent[: len(found.offsets)])
        if found.error is None:
            return True
        if found.error.retriable or found.error.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            # The next attempt checks whether the topic was deleted.
            raise found.error
        refused = sent[len(found.offsets)]
        await self._settle_refused(refused, next(value for delivery, value in read if delivery is refused), found.error)
        return True

    async def _settle_refused(self, delivery: PendingDelivery, value: DelayValue, error: OttlaError) -> None:
        """Drop records that their topic refuses. If a later request has taken their id, store them under another one
        instead, because they were acknowledged. Raises OttlaError.
        """
        if error.code == ErrorCode.INVALID_RECORD:
            reused = await self._way.reused_ids.find(self._where, [value.batch], MAX_WAIT_S)
            if reused.index is not None:
                name = DelayKey.parse(delivery.name)
                await self._shard.call(RepartitionDelay(name, [await _rewritten(partial(with_new_id, name), value)]))
                self._remove([delivery])
                return
        self._drop(delivery, str(error))

    async def _keep_moved_split(
        self, read: Sequence[tuple[PendingDelivery, DelayValue]], topic: TopicImage
    ) -> tuple[list[PendingDelivery], list[bytes]]:
        """Return the deliveries to send now, with their batches.

        If the topic has more partitions now, keys may have moved: those records are stored again for their new
        partitions. Raises OttlaError.
        """
        sent: list[PendingDelivery] = []
        batches: list[bytes] = []
        moving: list[PendingDelivery] = []
        asked: list[RepartitionDelay] = []
        partitions = len(topic.partitions)
        for each, kept in read:
            if kept.topic_id != topic.topic_id:
                break
            name, parts = DelayKey.parse(each.name), []
            if kept.partitions not in (0, partitions) and not each.known_until_ms:
                parts = await _regrouped(name, kept, partitions)
            if not parts:
                sent.append(each)
                batches.append(kept.batch)
                continue
            moving.append(each)
            asked.append(RepartitionDelay(name, parts))
        refusals = await ask_all(self._shard, asked)
        self._remove([each for each, refusal in zip(moving, refusals, strict=True) if not refusal])
        for refusal in refusals:
            if refusal is not None:
                raise refusal
        return sent, batches

    async def _find_earlier(self) -> None:
        """Search the partition's log for records that were sent longer ago than request ids are remembered.

        Raises OttlaError.
        """
        now_ms = self._way.clock.wall_ms()
        if not 0 < self.waiting[0].known_until_ms < now_ms:
            return
        asked = {
            DelayKey.parse(each.name).request: each
            for each in islice(self.waiting, ASKED_MAX)
            if 0 < each.known_until_ms < now_ms
        }
        since_ms = min(each.due_ms for each in asked.values()) - SKEW_MAX_MS
        found = await self._way.earlier.find(self._where, since_ms, asked)
        for each in asked.values():
            each.known_until_ms = now_ms + KNOWN_MS
        there = [asked[request] for request in found]
        for each in there:
            self.waiting.remove(each)
        self._mark_delivered(there)

    async def _read(self) -> list[tuple[PendingDelivery, DelayValue]]:
        """Read the first records, as many as one send may contain. Raises the log's errors."""
        read: list[tuple[PendingDelivery, DelayValue]] = []
        size = 0
        yield_budget = YieldBudget()
        while len(read) < min(len(self.waiting), SENDING_BATCHES) and size < SENDING_BYTES:
            each = next(islice(self.waiting, len(read), None))
            value = await self._shard.read_value_at(each.offset)
            if value is None:
                # The same request was stored again meanwhile and is due separately.
                self.waiting.remove(each)
                continue
            kept = decode(value)
            size += len(kept.batch)
            read.append((each, kept))
            await yield_budget.pause()
        return read

    async def _topic(self, kept: DelayValue) -> TopicImage | None:
        """Return the topic, or None if it was deleted. Raises OttlaError when that is unknown."""
        metadata_view = self._way.metadata_view
        if metadata_view.image.partition(kept.topic_id, self._where.partition) is None:
            # This node's metadata may be older than that of the node that accepted the records.
            if not await metadata_view.catch_up():
                raise NotCaughtUpError("no controller can confirm that their topic still exists")
            if metadata_view.image.partition(kept.topic_id, self._where.partition) is None:
                return None
        return metadata_view.image.topic(kept.topic_id)

    def _done(self, sent: Sequence[PendingDelivery]) -> None:
        """Remove deliveries and mark them as finished in the log, without waiting for the commit."""
        self._remove(sent)
        self._mark_delivered(sent)

    def _remove(self, gone: Sequence[PendingDelivery]) -> None:
        """Remove deliveries, which are among the first ones."""
        names = {each.name for each in gone}
        first = [self.waiting.popleft() for _ in range(min(len(self.waiting), SENDING_BATCHES))]
        self.waiting.extendleft(each for each in reversed(first) if each.name not in names)

    def _mark_delivered(self, delivered: Sequence[PendingDelivery]) -> None:
        if delivered:
            names = [each.name for each in delivered]
            self._shard.submit_event(FinishDelay(str(self._where), names))

    def _drop(self, first: PendingDelivery, reason: str) -> None:
        self._log_warning("delayed records dropped", reason)
        self._done([first])

    def _log_warning(self, event: str, reason: str) -> None:
        self._way.lines.write(
            logging.WARNING, event, topic=self._where.topic, partition=self._where.partition, reason=reason
        )


async def _regrouped(name: DelayKey, kept: DelayValue, partitions: int) -> list[tuple[DelayKey, DelayValue]]:
    """Return the batches for the new number of partitions. Empty when all records stay."""
    parts = await _rewritten(partial(regrouped, name, partitions=partitions), kept)
    return [] if parts == [(name, kept)] else parts


async def _rewritten(rewrite: Callable[[DelayValue], T], value: DelayValue) -> T:
    return rewrite(value) if len(value.batch) <= MAX_BYTES_PER_STEP else await run_in_cpu_thread(rewrite, value)
