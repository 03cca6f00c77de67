"""Reads the batches of a coordinator from its log, and writes changes to them."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager

from msgspec.structs import replace

from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.messaging.delays.changes import StoredBatch
from ottla.cluster.messaging.delays.entry_locks import EntryLock
from ottla.cluster.messaging.delays.records import DelayValue, decode
from ottla.cluster.messaging.delays.state_machine import DelayStateMachine, PendingDelivery, Stage
from ottla.common.cpu_threads import run_in_cpu_thread
from ottla.storage.validated_batches import may_take_long

DelayShard = CoordinatorShard[DelayStateMachine]


async def read_batch(shard: DelayShard, delivery: PendingDelivery, version: int) -> StoredBatch | None:
    """Return a batch in the format of `version` or a later one; None if it no longer waits. Raises the log's errors."""
    while delivery.stage is not Stage.GONE:
        offset = delivery.offset
        if (encoded := await shard.read_value_at(offset)) is not None:
            value = decode(encoded)
            # This node's metadata may be older than the log.
            return StoredBatch(
                delivery, offset, replace(value, version=max(version, value.version), place=delivery.place)
            )
        if offset == delivery.offset:
            # Compaction removes only what a later record has replaced.
            break
    return None


async def read_batches(shard: DelayShard, deliveries: Sequence[PendingDelivery], version: int) -> list[StoredBatch]:
    """Return those of some batches that still wait. Raises the log's errors."""
    read, yield_budget = [], YieldBudget()
    for delivery in deliveries:
        if batch := await read_batch(shard, delivery, version):
            read.append(batch)
        await yield_budget.pause()
    return read


async def work_on[T](value: DelayValue, work: Callable[[DelayValue], T]) -> T:
    """Apply a function that decodes a batch, in a thread if that takes long."""
    return await run_in_cpu_thread(work, value) if may_take_long(value.batch) else work(value)


@asynccontextmanager
async def locked(shard: DelayShard, keys: set[str]) -> AsyncIterator[EntryLock]:
    """Wait for the lock of some keys. The caller must limit that time, because a closed shard releases none."""
    locks = shard.require_loaded().locks
    while (other := locks.find(keys)) is not None:
        released = asyncio.Event()
        other.on_released.add(released.set)
        try:
            await released.wait()
        finally:
            other.on_released.discard(released.set)
    lock = locks.take(keys)
    try:
        yield lock
    finally:
        lock.release()
