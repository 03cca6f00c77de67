"""Appends delayed records to their topics when they are due.

After a failure, the next coordinator publishes again whatever the log does not mark as delivered. The batches carry
their request ids, so the topic's leader recognizes duplicates.
"""

import asyncio
from itertools import batched
from uuid import UUID

from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.messaging.delays.partition_delivery import DeliveryContext, PartitionDelivery
from ottla.cluster.messaging.delays.records import DelayKey
from ottla.cluster.messaging.delays.requests import FinishDelay
from ottla.cluster.messaging.delays.state_machine import DelayStateMachine, PendingDelivery, Stage
from ottla.common.concurrency import wait_for_event
from ottla.common.rounds import yield_to_loop
from ottla.kraft.metadata.image import MetadataImage

DUE_PER_STEP = 1000
"""Due batches per iteration of the event loop: two or three milliseconds."""
CHECK_INTERVAL_S = 1.0
"""The longest time between two checks, because the clock may be set in between."""
DROP_INTERVAL_S = 60.0


class DueRecordSender:
    """Passes due records to the deliveries of their partitions."""

    def __init__(self, context: DeliveryContext) -> None:
        self._leader = context.leader
        self._clock = context.clock
        self._context = context
        self._deliveries: dict[tuple[CoordinatorShard[DelayStateMachine], str], PartitionDelivery] = {}

    async def send_due_records(self) -> None:
        """Run until cancelled."""
        alarm = self._leader.alarm
        async with asyncio.TaskGroup() as tasks:
            while True:
                alarm.clear()
                wait_s = await self._start_deliveries(tasks)
                await wait_for_event(alarm, wait_s)

    async def drop_deleted_topics(self) -> None:
        """Run until cancelled. Nobody could cancel these records, and they would take their room until they are due."""
        metadata_view = self._context.metadata_view
        while True:
            await asyncio.sleep(DROP_INTERVAL_S)
            for shard in self._leader.runtime.shards():
                topic_ids = shard.machine.topics.keys() if shard.is_loaded else ()
                unknown = [topic_id for topic_id in topic_ids if metadata_view.image.topic(topic_id) is None]
                # This node's metadata may be older than that of the node that accepted the records.
                if unknown and await metadata_view.catch_up():
                    await _drop_records(shard, unknown, metadata_view.image)

    async def _start_deliveries(self, tasks: asyncio.TaskGroup) -> float | None:
        """Start deliveries. Returns the seconds until the next check, or None to wait for the alarm."""
        first_ms = None
        for shard in self._leader.runtime.shards():
            if not shard.is_loaded or shard.closed.is_set():
                # The alarm is set when it is loaded.
                continue
            machine = shard.machine
            while (next_ms := machine.first_due_ms) is not None:
                now_ms = self._clock.wall_ms()
                if next_ms > now_ms:
                    first_ms = next_ms if first_ms is None else min(first_ms, next_ms)
                    break
                for due in machine.due(now_ms, DUE_PER_STEP):
                    self._queue_delivery(tasks, shard, due)
                await yield_to_loop()
        if first_ms is None:
            return None
        return min(max(first_ms - self._clock.wall_ms(), 0) / 1000, CHECK_INTERVAL_S)

    def _queue_delivery(
        self, tasks: asyncio.TaskGroup, shard: CoordinatorShard[DelayStateMachine], due: PendingDelivery
    ) -> None:
        target = DelayKey.parse(due.name).target
        key = shard, str(target)
        delivery = self._deliveries.get(key)
        is_new = delivery is None
        if delivery is None:
            delivery = self._deliveries[key] = PartitionDelivery(shard, target, self._context)
        delivery.add_due(due)
        if is_new:
            tasks.create_task(self._run(key, delivery))

    async def _run(self, key: tuple[CoordinatorShard[DelayStateMachine], str], delivery: PartitionDelivery) -> None:
        try:
            await delivery.run_delivery()
        finally:
            del self._deliveries[key]


async def _drop_records(
    shard: CoordinatorShard[DelayStateMachine], topic_ids: list[UUID], image: MetadataImage
) -> None:
    if image.restore.key and not image.restore.is_complete:
        return
    deleted = {topic_id for topic_id in topic_ids if image.topic(topic_id) is None}
    for portion in batched(list(shard.machine.waiting.values()), DUE_PER_STEP, strict=False):
        gone = [each.name for each in portion if each.topic.topic_id in deleted and each.stage is not Stage.GONE]
        if gone and shard.has_lease:
            shard.submit_event(FinishDelay("deleted topics", gone))
        await yield_to_loop()
