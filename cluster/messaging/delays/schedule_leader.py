"""Carries out the calls about scheduled records, as the leader of a partition of `__delayed_records`.

Each change stores its answer in a receipt, even one that finds nothing to do. Otherwise an attempt that the network has
delayed could cancel what its caller has scheduled since.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import batched
from uuid import UUID

from msgspec.structs import replace

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.event_loop.yield_budget import YieldBudget, map_in_pieces
from ottla.cluster.messaging.delays import changes, cron_runs
from ottla.cluster.messaging.delays import schedule_messages as m
from ottla.cluster.messaging.delays.changes import Change
from ottla.cluster.messaging.delays.delay_leader import DelayLeader
from ottla.cluster.messaging.delays.listing import list_shard
from ottla.cluster.messaging.delays.receipts import request_receipt_key
from ottla.cluster.messaging.delays.records import PLACE_BITS, DelayKey, DelayRecord, DelayTarget, Receipt, label_of
from ottla.cluster.messaging.delays.requests import ApplyChange
from ottla.cluster.messaging.delays.state_machine import DelayStateMachine, PendingDelivery, Stage
from ottla.cluster.messaging.delays.stored_batches import DelayShard, locked, read_batch, read_batches, work_on
from ottla.cluster.peers.rpc import ATTEMPT_S
from ottla.common.clock import Clock
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.records.batch import parse_header

CANCELLED_PER_STEP = 1000
RUNS_PER_STEP = 1
"""Of the schedules that a step cancels, this many may have a run on its way: it is written again, with its record."""


class ScheduleLeader:
    """Answers the requests of `schedule_messages.py`."""

    def __init__(self, leader: DelayLeader, clock: Clock) -> None:
        self._leader = leader
        self._clock = clock

    async def handle_rpc(self, request: m.ScheduleRequest) -> m.ScheduleReply:
        """Answer a request. Raises OttlaError; after a retriable one, a change may still take effect."""
        shard = self._leader.runtime.shard_at(request.shard)
        try:
            async with asyncio.timeout(ATTEMPT_S):
                return await self._answer(shard, request)
        except TimeoutError:
            raise CoordinatorNotAvailableError(f"the replicas of {shard.partition.name} have not confirmed") from None

    async def _answer(self, shard: DelayShard, request: m.ScheduleRequest) -> m.ScheduleReply:
        match request:
            case m.ListPage():
                return await list_shard(shard, request, self._leader.format_version)
            case m.CountRecords():
                return m.ScheduleReply(counts=await _count(shard, request))
            case m.StoreVersion():
                receipt = await self._store_version(shard, request)
            case m.CancelName():
                key = request_receipt_key("cancel", request.request)
                receipt = await self._change(shard, key, {request.label}, partial(self._cancel_name, shard, request))
            case m.CancelRecord():
                key = request_receipt_key("cancel", request.request)
                receipt = await self._change(shard, key, {request.name}, partial(self._cancel_record, shard, request))
            case m.CancelTopic():
                receipt = await self._cancel_topic(shard, request)
        return m.ScheduleReply(receipt)

    async def _change(
        self, shard: DelayShard, receipt_key: str, keys: set[str], decide: Callable[[], Awaitable[Change]]
    ) -> Receipt:
        """Decide under the locks of some keys, and commit the result, unless the request has been answered before."""
        if self._leader.format_version == 1:
            raise CoordinatorNotAvailableError(
                f"the leader of {shard.partition.name} has not yet seen metadata level 9"
            )
        async with locked(shard, {receipt_key, *keys}) as lock:
            receipt = shard.require_loaded().receipts.get(receipt_key)
            if receipt is None:
                self._leader.require_room_for_receipts()
            elif receipt.continues_below is None:
                return receipt
            records, receipt = await decide()
            await shard.call(ApplyChange([*records, DelayRecord(receipt_key, receipt)], lock))
            return receipt

    async def _store_version(self, shard: DelayShard, request: m.StoreVersion) -> Receipt:
        named = request.value.named
        assert named is not None
        label = label_of(request.value.topic_id, named.name)
        name = DelayKey(DelayTarget(request.topic, request.partition), parse_header(request.value.batch).producer_id)

        async def decide() -> Change:
            latest = await read_batches(shard, shard.machine.versions_of(label)[-1:], self._leader.format_version)
            if not latest:
                self._leader.require_room()
            now_ms, value = self._clock.wall_ms(), replace(request.value, version=self._leader.format_version)
            if named.cron:
                # By this clock, the runs of an earlier version are either due or replaced.
                first_ms = cron_runs.next_due_ms(named, now_ms, now_ms)
                ((_, value),) = await work_on(value, partial(cron_runs.moved_to, first_ms, name))
            elif request.delay_ms is not None and self._leader.starts_delays:
                value = replace(value, due_ms=now_ms + request.delay_ms)
            # A version may have been delivered while it was read.
            latest = [batch for batch in latest if batch.delivery.stage is not Stage.GONE]
            return changes.schedule(shard.machine, latest[0] if latest else None, (name, value), now_ms)

        receipt = await self._change(shard, request_receipt_key("schedule", request.request), {label}, decide)
        if receipt.fingerprint != named.fingerprint:
            raise InvalidRequestError(
                f"an earlier request with this id has scheduled something else as {named.name!r}, and this one was not "
                "stored: give each request its own id"
            )
        return receipt

    async def _cancel_name(self, shard: DelayShard, request: m.CancelName) -> Change:
        read = await read_batches(shard, shard.machine.versions_of(request.label), self._leader.format_version)
        read = [batch for batch in read if batch.value.named and request.number in (None, batch.value.named.number)]
        return changes.cancel_batches(shard.machine, [batch.delivery for batch in read], read, Receipt())

    async def _cancel_record(self, shard: DelayShard, request: m.CancelRecord) -> Change:
        delivery = shard.machine.find_record(request.name, request.index)
        batch = None if delivery is None else await read_batch(shard, delivery, self._leader.format_version)
        if batch is None or batch.value.topic_id != request.topic_id:
            return Change([], Receipt())
        return changes.cancel_record(shard.machine, batch, request.index)

    async def _cancel_topic(self, shard: DelayShard, request: m.CancelTopic) -> Receipt:
        """Cancel some of the batches that are older than the request. The step that finds none counts what is left."""
        machine, key = shard.require_loaded(), request_receipt_key("cancel", request.request)
        first = Receipt(continues_below=shard.partition.log.log_end_offset << PLACE_BITS)
        below = (machine.receipts.get(key) or first).continues_below or 0
        stoppable, too_late = await _find_stoppable(machine, request.topic_id, below)

        async def decide() -> Change:
            before = machine.receipts.get(key) or first
            if not stoppable:
                return Change([], replace(before, too_late=too_late, continues_below=None))
            runs = [each for each in stoppable if each.repeats and machine.may_be_sent(each)][:RUNS_PER_STEP]
            read = await read_batches(shard, runs, self._leader.format_version)
            unsent = [each for each in stoppable if each.stage is not Stage.GONE and not machine.may_be_sent(each)]
            return changes.cancel_batches(machine, unsent, read, before)

        return await self._change(shard, key, {each.lock_key for each in stoppable}, decide)


async def _find_stoppable(machine: DelayStateMachine, topic_id: UUID, below: int) -> tuple[list[PendingDelivery], int]:
    """Return some batches that are unsent or have further runs, and the number of records in the others before them.

    Those that have gone meanwhile are returned, too: the next step must look for their parts or successors.
    """
    stoppable, too_late, yield_budget = list[PendingDelivery](), 0, YieldBudget()
    topic = machine.topics.get(topic_id)
    for portion in batched(list(machine.waiting.values()) if topic else (), CANCELLED_PER_STEP, strict=False):
        for delivery in portion:
            if delivery.topic is not topic or delivery.place >= below:
                continue
            if delivery.repeats or not machine.may_be_sent(delivery):
                stoppable.append(delivery)
            else:
                too_late += delivery.records
        if len(stoppable) >= CANCELLED_PER_STEP:
            break
        await yield_budget.pause()
    return stoppable, too_late


async def _count(shard: DelayShard, request: m.CountRecords) -> list[m.TopicCount]:
    topics = shard.require_loaded().topics
    chosen = [topics[each] for each in request.topic_ids or topics if each in topics]
    return await map_in_pieces(
        chosen, lambda topic: m.TopicCount(topic.topic_id, dict(+topic.by_partition), topic.held, topic.held_because)
    )
