"""Passes records from any thread to the event loop's producer, in order."""

import asyncio
import threading
import time
from collections import deque
from collections.abc import Sequence
from functools import partial
from typing import Any

from ottla.client.batches import RECORD_OVERHEAD, Batch
from ottla.client.blocking.sent_record import Arguments, PendingFutures, SentRecord
from ottla.client.channels import BrokerChannels, process_channels
from ottla.client.delayed.due import DeliveryTime
from ottla.client.errors import ClosedError
from ottla.client.producer import Producer
from ottla.records.record import Header

RECORDS_PER_STEP = 2000
"""How many records the loop takes before it runs other tasks. It then loses the GIL to a sending thread for 5 ms, and
must take more than that thread queues meanwhile. Otherwise the queue fills the buffer, while batches leave half empty.
"""
POLL_INTERVAL_S = 0.001
"""While records arrive, the loop polls for more: waking it for each record would make the threads alternate."""
FUTURE_BYTES = 200
"""The overhead of a record's future, in bytes."""


class Handover:
    """Queues records for the producer. `send` is thread-safe; `flush` and `stop` run in the producer's loop."""

    def __init__(self, producer: Producer, loop: asyncio.AbstractEventLoop) -> None:
        self._producer = producer
        self._loop = loop
        self._queue: deque[SentRecord] = deque()
        self._sent: set[Batch] = set()
        self._lock = threading.RLock()
        self._room = threading.Condition(self._lock)
        self._pending_futures = PendingFutures(self._lock, producer.unreported, self._hurry)
        # Guarded by the lock: the bytes of the queue and of all pending futures, the threads that wait for
        # buffer space, and whether the loop will check the queue.
        self._held_bytes = 0
        self._waiting = 0
        self._awake = False
        self._closed = False
        self._refusal: Exception | None = None
        process_channels.started(self)
        producer.last_records.before_sending.add(self._append_all)

    @property
    def channels(self) -> BrokerChannels | None:
        """Return what the producer is connected with."""
        return self._producer.channels

    @property
    def idle(self) -> bool:
        """Return whether the producer has taken every record."""
        return not self._queue

    def send(
        self,
        topic: str,
        key: bytes | None,
        value: bytes | None,
        partition: int | None,
        headers: Sequence[Header],
        timestamp_ms: int | None,
        due: DeliveryTime | None = None,
    ) -> SentRecord:
        """Queue a record. Waits for buffer space, but not within the loop, which frees it. The topic must be known.
        Raises the same errors as `Producer.send`.
        """
        size = self._producer.checked_size(key, value, headers)
        self._producer.check_fits(topic, partition, size)
        if timestamp_ms is None and due is None:
            timestamp_ms = time.time_ns() // 1_000_000
        future = SentRecord(self._pending_futures, (topic, size, key, value, partition, headers, timestamp_ms, due))
        with self._lock:
            if self._is_full():
                self._wait_for_room()
            if self._closed:
                raise ClosedError("this producer was stopped")
            self._queue.append(future)
            self._held_bytes += size + RECORD_OVERHEAD + FUTURE_BYTES
            wake, self._awake = not self._awake, True
        if wake:
            self._loop.call_soon_threadsafe(self._process_queue)
        return future

    def _hurry(self) -> None:
        # A program that adds a callback to each future of a long queue gains nothing from waking the loop.
        if len(self._queue) == 1:
            self._loop.call_soon_threadsafe(self._append_queued)

    async def flush(self) -> None:
        """Wait until every record queued so far is delivered or has failed. Raises UndeliveredError."""
        await self._take_all()
        await self._producer.flush()

    async def stop(self) -> None:
        """Deliver pending records, and close the producer. Raises UndeliveredError."""
        with self._lock:
            self._closed = True
            self._room.notify_all()
        await self._take_all()
        process_channels.stopped(self)
        await self._producer.stop()

    def hand_over_all(self) -> Exception | None:
        """Pass all queued records on. Returns the error of a record that the producer has refused since the last call.

        It runs in the producer's loop without a pause, so that no cancellation leaves records for the next transaction.
        """
        self._append_all()
        refusal, self._refusal = self._refusal, None
        return refusal

    def _append_all(self) -> None:
        while self._queue:
            self._append_queued()

    async def _take_all(self) -> None:
        while self._queue:
            self._append_queued()
            await asyncio.sleep(0)

    def _is_full(self) -> bool:
        producer = self._producer
        return self._held_bytes + producer.used_memory >= producer.buffer_memory

    def _wait_for_room(self) -> None:
        producer = self._producer
        self._waiting += 1
        try:
            has_room = self._room.wait_for(
                lambda: self._closed or not self._is_full(), 0 if self._is_in_loop() else producer.max_block_s
            )
        finally:
            self._waiting -= 1
        if not has_room:
            raise producer.buffer_full()

    def _is_in_loop(self) -> bool:
        """Return whether the caller is a callback in the loop's thread."""
        try:
            return asyncio.get_running_loop() is self._loop
        except RuntimeError:
            return False

    def _process_queue(self) -> None:
        took = self._append_queued()
        if self._queue:
            self._loop.call_soon(self._process_queue)
        elif took:
            self._loop.call_later(POLL_INTERVAL_S, self._process_queue)
        else:
            with self._lock:
                self._awake = bool(self._queue)
            if self._awake:
                self._loop.call_soon(self._process_queue)

    def _append_queued(self) -> int:
        released_bytes = 0
        count = min(RECORDS_PER_STEP, len(self._queue))
        for _ in range(count):
            future = self._queue.popleft()
            arguments, future.arguments = future.arguments, None
            assert arguments is not None
            released_bytes += arguments[1] + RECORD_OVERHEAD
            if not self._append(future, arguments):
                released_bytes += FUTURE_BYTES
        if count:
            self._release_memory(released_bytes)
        return count

    def _append(self, future: SentRecord, arguments: Arguments) -> bool:
        """Pass a record to the producer. Return whether it was accepted."""
        if not future.take_from_queue():
            return False
        try:
            delivery = self._producer.send_now(*arguments)
        except Exception as error:  # noqa: BLE001 - the future reports it
            future.refused(error)
            self._refusal = error
            return False
        batch = delivery.batch
        if batch not in self._sent:
            self._sent.add(batch)
            batch.done.add_done_callback(partial(self._settle, batch))
        future.sent(delivery)
        return True

    def _settle(self, batch: Batch, _: asyncio.Future[Any]) -> None:
        self._sent.remove(batch)
        self._pending_futures.settle(batch)
        self._release_memory(batch.count * FUTURE_BYTES)

    def _release_memory(self, size: int) -> None:
        with self._lock:
            self._held_bytes -= size
            if self._waiting:
                self._room.notify_all()
