"""Delivers the due records of one partition in their order.

A batch leaves only by being appended, cancelled, or with its topic. One that is refused is split until its other
records can go, and the rest is held back together with the later records of its keys.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial
from itertools import batched, islice, takewhile
from typing import NamedTuple

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.messaging.delays import cron_runs, regrouping
from ottla.cluster.messaging.delays.changes import StoredBatch, prevent_repeats
from ottla.cluster.messaging.delays.delay_leader import DelayLeader, call_all
from ottla.cluster.messaging.delays.delivery_rules import DeliveryRules
from ottla.cluster.messaging.delays.earlier_appends import EarlierAppends
from ottla.cluster.messaging.delays.held_batches import BEHIND_ANOTHER, HeldBatches
from ottla.cluster.messaging.delays.records import DelayKey, DelayRecord, DelayTarget, DelayValue
from ottla.cluster.messaging.delays.regrouping import Part
from ottla.cluster.messaging.delays.requests import ApplyChange, FinishDelay
from ottla.cluster.messaging.delays.reused_ids import ReusedIds
from ottla.cluster.messaging.delays.state_machine import KNOWN_MS, PendingDelivery, Stage
from ottla.cluster.messaging.delays.stored_batches import DelayShard, locked, read_batch, work_on
from ottla.cluster.messaging.publishing.publish_service import PublishService
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.metadata_view import MetadataView
from ottla.common.clock import Clock
from ottla.common.concurrency import wait_for_event
from ottla.common.cron import CronError
from ottla.common.node_log import get_logger
from ottla.common.rounds import yield_to_loop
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

Rewrite = Callable[[DelayKey, DelayValue], list[Part]]


class DeliveryContext(NamedTuple):
    """The dependencies that all deliveries of a node share."""

    leader: DelayLeader
    publish: PublishService
    earlier: EarlierAppends
    reused_ids: ReusedIds
    rules: DeliveryRules
    metadata_view: MetadataView
    clock: Clock
    send_slots: asyncio.Semaphore
    limited_log: RateLimitedLogger


class _Plan(NamedTuple):
    """What a batch needs before it can be sent."""

    batch: StoredBatch
    refusal: str = ""
    rewrite: Rewrite | None = None


class PartitionDelivery:
    """Delivers the records that one coordinator stores for one partition: `add_due`, then `run_delivery`."""

    def __init__(self, shard: DelayShard, target: DelayTarget, context: DeliveryContext) -> None:
        self.waiting: deque[PendingDelivery] = deque()
        self._shard = shard
        self._target = target
        self._context = context
        self._held = HeldBatches()
        self._refused_by_leader: dict[str, str] = {}
        """By name, until the batch is split or held: the reasons that the rules of this node have not foreseen."""
        self._has_more = asyncio.Event()
        self._has_warned = False

    def add_due(self, delivery: PendingDelivery) -> None:
        """Deliver a batch after the earlier ones."""
        self.waiting.append(delivery)
        self._has_more.set()

    async def run_delivery(self) -> None:
        """Run until nothing waits or another node coordinates the partition."""
        while not self._shard.closed.is_set():
            now_ms = self._context.clock.now_ms()
            self.waiting.extendleft(reversed(self._held.take_for_retry(now_ms)))
            if self.waiting:
                if not await self._try_to_send():
                    await asyncio.sleep(RETRY_S)
            elif (retry_ms := self._held.retry_ms) is not None:
                self._has_more.clear()
                await wait_for_event(self._has_more, (retry_ms + 1 - now_ms) / 1000)
            else:
                return

    async def _try_to_send(self) -> bool:
        """Return whether there was progress."""
        registration = self._context.metadata_view.image.partition(*self._target)
        # `_send` handles deleted topics.
        if not self._shard.has_lease or (registration is not None and registration.leader < 0):
            return False
        async with self._context.send_slots:
            try:
                has_moved = await self._send()
            except OttlaError as error:
                if not self._has_warned:
                    self._log_warning("delayed records have to wait", str(error))
                self._has_warned = True
                return False
        self._has_warned = False
        return has_moved

    async def _send(self) -> bool:
        """Send or rewrite some waiting batches. Returns whether that made progress. Raises OttlaError."""
        await self._find_earlier()
        read = await self._read()
        if not read:
            return True
        topic = await self._topic(read[0].value)
        if topic is None:
            self._log_warning("delayed records dropped", "their topic was deleted")
            deleted_id = read[0].value.topic_id
            self._mark_finished([batch.delivery for batch in read if batch.value.topic_id == deleted_id])
            return True
        read = list(takewhile(lambda batch: batch.value.topic_id == topic.topic_id, read))
        plans, yield_budget = list[_Plan](), YieldBudget()
        for batch in read:
            plans.append(await self._plan(batch, topic))
            await yield_budget.pause()
        # Only a batch that is not in its topic may get another id, or be called cancellable.
        unsure = [plan for plan in plans if (plan.refusal or plan.rewrite) and plan.batch.delivery.known_until_ms]
        if await self._search([plan.batch.delivery for plan in unsure]):
            return True
        for plan in unsure:
            if plan.refusal:
                plan.batch.delivery.known_until_ms = 0
        if rewrites := [(plan.batch.delivery, plan.rewrite) for plan in plans if plan.rewrite]:
            await self._rewrite(rewrites)
            return True
        self._refused_by_leader.clear()
        ready = await self._hold_back(plans)
        return await self._publish(ready, topic) or len(ready) < len(plans)

    async def _plan(self, batch: StoredBatch, topic: TopicImage) -> _Plan:
        """Decide what a batch needs. Raises OttlaError."""
        delivery, _, value = batch
        refusal = self._refused_by_leader.get(delivery.name) or await self._context.rules.find_refusal(
            topic.name, value
        )
        try:
            # This comes first, because the topic may refuse a run only for its old timestamp.
            if (due_ms := cron_runs.missed_until_ms(value, self._context.clock.wall_ms())) is not None:
                return _Plan(batch, refusal, partial(cron_runs.moved_to, due_ms))
        except CronError as error:
            # This node lacks the time zone.
            return _Plan(batch, str(error))
        # The parts need their places, which version 1 lacks.
        may_split = value.records > 1 and value.version > 1 and self._context.leader.has_room
        if refusal:
            return _Plan(batch, refusal, regrouping.halves if may_split else None)
        if self._held.blocks_keys and any(blocked := set(map(self._held.is_blocked, await _ordered_keys(batch)))):
            # Otherwise it would block its other keys, too.
            split = partial(regrouping.by_blocked_keys, self._held.is_blocked)
            return _Plan(batch, BEHIND_ANOTHER, split if may_split and not all(blocked) else None)
        partitions = len(topic.partitions)
        may_move = value.partitions not in (0, partitions) and not delivery.known_until_ms
        if may_move and await work_on(value, partial(regrouping.has_moved_keys, partitions, batch.name)):
            return _Plan(batch, rewrite=partial(regrouping.regrouped, partitions))
        return _Plan(batch)

    async def _hold_back(self, plans: Sequence[_Plan]) -> list[StoredBatch]:
        """Set aside the refused batches, and return those that may be sent now.

        A batch that only this call blocks is left to the next plan, together with the later ones of its keys.
        """
        ready, held, left_keys = list[StoredBatch](), list[PendingDelivery](), set[bytes | None]()
        yield_budget = YieldBudget()
        for batch, refusal, _ in plans:
            delivery, keys = batch.delivery, await _ordered_keys(batch) if refusal or self._held.blocks_keys else []
            if not left_keys.isdisjoint(keys) or (not refusal and any(map(self._held.is_blocked, keys))):
                left_keys.update(key for key in keys if key is not None)
            elif refusal:
                if refusal not in (delivery.held_because, BEHIND_ANOTHER):
                    self._log_warning("delayed records held back: see `ottla scheduled list`", refusal)
                self._held.add_batch(delivery, keys, self._context.clock.now_ms())
                self._shard.machine.set_held(delivery, refusal)
                held.append(delivery)
            else:
                self._shard.machine.set_held(delivery, "")
                ready.append(batch)
            await yield_budget.pause()
        self._remove(held)
        return ready

    async def _publish(self, ready: Sequence[StoredBatch], topic: TopicImage) -> bool:
        """Send the batches that no change concerns. Returns whether there were any. Raises OttlaError."""
        # The steps before may have taken long. Without a lease, another node may have delivered these records.
        locks, sent = self._shard.require_loaded().locks, list[StoredBatch]()
        for batch in ready:
            delivery = batch.delivery
            if delivery.stage is Stage.QUEUED and delivery.offset == batch.offset and delivery.lock_key not in locks:
                sent.append(batch)
            elif not delivery.label:
                # Later records of its keys must not overtake it.
                break
        now_ms = self._context.clock.wall_ms()
        for batch in sent:
            # The records may arrive even if the answer is lost.
            batch.delivery.known_until_ms = batch.delivery.known_until_ms or now_ms + KNOWN_MS
        committed, error = await self._context.publish.publish(
            THIS_BROKER, topic.name, self._target.partition, [batch.value.batch for batch in sent], MAX_WAIT_S
        )
        await self._finish([batch.delivery for batch in sent[:committed]])
        if error is not None:
            await self._note_refusal(sent[committed], error)
        return bool(sent)

    async def _note_refusal(self, batch: StoredBatch, error: OttlaError) -> None:
        """Keep the leader's reason for the next attempt. Raises OttlaError if it may not last."""
        if error.retriable or error.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            # The next attempt checks whether the topic was deleted.
            raise error
        if error.code == ErrorCode.INVALID_RECORD:
            reused = await self._context.reused_ids.find(self._target, [batch.value.batch], MAX_WAIT_S)
            if reused.index is not None:
                # A later request has taken the id of these records, which were acknowledged.
                await self._rewrite([(batch.delivery, regrouping.with_new_id)])
                return
        self._refused_by_leader[batch.delivery.name] = str(error)

    async def _rewrite(self, rewrites: Sequence[tuple[PendingDelivery, Rewrite]]) -> None:
        """Replace batches by their parts, each in one step. Raises OttlaError if one stays as it is."""
        shard, changes, yield_budget = self._shard, list[ApplyChange](), YieldBudget()
        in_their_places: dict[str, list[PendingDelivery]] = {}
        async with AsyncExitStack() as stack:
            try:
                async with asyncio.timeout(MAX_WAIT_S):
                    lock = await stack.enter_async_context(locked(shard, {each.lock_key for each, _ in rewrites}))
            except TimeoutError:
                raise CoordinatorNotAvailableError(f"{shard.partition.name} has not committed a change") from None
            for delivery, rewrite in rewrites:
                # A request may have changed it before the lock.
                if (batch := await self._read_one(delivery)) is None:
                    continue
                parts = await work_on(batch.value, partial(rewrite, batch.name))
                records = [DelayRecord(str(name), value) for name, value in parts]
                if all(record.name != delivery.name for record in records):
                    records.append(DelayRecord(delivery.name, None))
                    records += prevent_repeats(delivery) if batch.value.version > 1 else ()
                changes.append(ApplyChange(records, lock, partial(self._queue_parts, batch, parts, in_their_places)))
                await yield_budget.pause()
            refusals = await call_all(shard, changes)
        self._replace(in_their_places)
        for refusal in filter(None, refusals):
            raise refusal

    def _queue_parts(
        self, batch: StoredBatch, parts: Sequence[Part], in_their_places: dict[str, list[PendingDelivery]]
    ) -> None:
        """Take the parts that continue a batch here, before they would be queued behind later ones."""
        machine, delivery = self._shard.machine, batch.delivery
        places = in_their_places[delivery.name] = []
        for name, value in parts:
            if name.target == self._target and (name == batch.name or value.due_ms == batch.value.due_ms):
                places.append(part := machine.waiting[str(name)])
                part.stage = Stage.QUEUED

    async def _find_earlier(self) -> None:
        """Search for the batches that were sent longer ago than request ids are remembered. Raises OttlaError."""
        now_ms = self._context.clock.wall_ms()

        def is_in_doubt(delivery: PendingDelivery) -> bool:
            return 0 < delivery.known_until_ms < now_ms

        # A search removes what it finds, so later records move up into the next send.
        while any(map(is_in_doubt, islice(self.waiting, SEND_BATCHES_MAX))):
            await self._search(list(filter(is_in_doubt, islice(self.waiting, SEARCH_IDS_MAX))))

    async def _search(self, sent: Sequence[PendingDelivery]) -> bool:
        """Finish those of some batches that the partition's log has, and return whether there were any.

        Raises OttlaError.
        """
        if not sent:
            return False
        now_ms = self._context.clock.wall_ms()
        by_request = {DelayKey.parse(delivery.name).request: delivery for delivery in sent}
        since_ms = min(delivery.known_until_ms for delivery in sent) - KNOWN_MS - SKEW_MAX_MS
        appended = await self._context.earlier.find(self._target, since_ms, by_request)
        for request, delivery in by_request.items():
            if request not in appended:
                delivery.known_until_ms = now_ms + KNOWN_MS
        await self._finish([by_request[request] for request in sorted(appended)], among=SEARCH_IDS_MAX)
        return bool(appended)

    async def _read(self) -> list[StoredBatch]:
        """Read the first batches, as many as one send may contain. Raises the log's errors."""
        read, gone, size, yield_budget = list[StoredBatch](), list[PendingDelivery](), 0, YieldBudget()
        for delivery in list(islice(self.waiting, SEND_BATCHES_MAX)):
            if (batch := await self._read_one(delivery)) is None:
                gone.append(delivery)
                continue
            read.append(batch)
            if (size := size + len(batch.value.batch)) >= SEND_BYTES_MAX:
                break
            await yield_budget.pause()
        self._remove(gone)
        if not read:
            # A long run of cancelled batches needs no other wait.
            await yield_to_loop()
        return read

    async def _read_one(self, delivery: PendingDelivery) -> StoredBatch | None:
        """Return a batch without its cancelled records; None if it no longer waits."""
        batch = await read_batch(self._shard, delivery, self._context.leader.format_version)
        if batch is None or not batch.value.cancelled:
            return batch
        return batch._replace(value=await work_on(batch.value, partial(regrouping.without_cancelled, batch.name)))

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

    async def _finish(self, appended: Sequence[PendingDelivery], among: int = SEND_BATCHES_MAX) -> None:
        """Remove batches that are in their topic, and store the next runs of schedules."""
        self._mark_finished([delivery for delivery in appended if not delivery.repeats], among)
        runs = [delivery for delivery in appended if delivery.repeats]
        self._remove(runs, among)
        for portion in batched(runs, SEND_BATCHES_MAX, strict=False):
            successor = partial(cron_runs.successor, self._context.clock.wall_ms())
            try:
                await self._rewrite([(delivery, successor) for delivery in portion])
            except OttlaError as error:
                # The topic recognizes these runs in the next round. Other deliveries go on meanwhile.
                self._log_warning("the next runs of schedules are not stored yet", str(error))
                for delivery in portion:
                    self._held.add_batch(delivery, (), self._context.clock.now_ms())

    def _mark_finished(self, deliveries: Sequence[PendingDelivery], among: int = SEND_BATCHES_MAX) -> None:
        """Remove deliveries and mark them as finished in the log, without waiting for the commit."""
        self._remove(deliveries, among)
        for portion in batched(deliveries, SEND_BATCHES_MAX, strict=False):
            self._shard.submit_event(FinishDelay(str(self._target), [delivery.name for delivery in portion]))

    def _remove(self, deliveries: Sequence[PendingDelivery], among: int = SEND_BATCHES_MAX) -> None:
        if deliveries:
            self._replace(dict.fromkeys((delivery.name for delivery in deliveries), ()), among)

    def _replace(self, by_name: Mapping[str, Sequence[PendingDelivery]], among: int = SEND_BATCHES_MAX) -> None:
        """Replace deliveries, which are `among` so many first ones."""
        first = [self.waiting.popleft() for _ in range(min(len(self.waiting), among))]
        self.waiting.extendleft(reversed([part for each in first for part in by_name.get(each.name, (each,))]))

    def _log_warning(self, event: str, reason: str) -> None:
        self._context.limited_log.write(
            logging.WARNING, event, topic=self._target.topic, partition=self._target.partition, reason=reason
        )


async def _ordered_keys(batch: StoredBatch) -> list[bytes | None]:
    """Return the keys whose order a batch must keep. A named record has no order with others."""
    return [] if batch.delivery.label else await work_on(batch.value, regrouping.keys_of)
