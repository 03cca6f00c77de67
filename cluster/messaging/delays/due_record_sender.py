"""Appends delayed records to their topics when they are due.

After a failure, the next coordinator publishes again whatever the log does not mark as delivered. The batches carry
their request ids, so the topic's leader recognizes duplicates.
"""

import asyncio

from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.messaging.delays.partition_delivery import DeliveryContext, PartitionDelivery
from ottla.cluster.messaging.delays.records import DelayKey
from ottla.cluster.messaging.delays.state_machine import DelayStateMachine, PendingDelivery
from ottla.common.concurrency import wait_for_event
from ottla.storage.work_steps import yield_to_loop

DUE_PER_STEP = 1000
"""Due batches per iteration of the event loop: two or three milliseconds."""
CHECK_INTERVAL_S = 1.0
"""The longest time between two checks, because the clock may be set in between."""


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
