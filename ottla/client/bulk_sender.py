"""Sends many numbered records to one topic, and knows up to which number all are stored."""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Sequence

from ottla.client.batches import Batch, Delivery
from ottla.client.producer import Producer
from ottla.client.records import checked_headers_size
from ottla.common.concurrency import wait_for_futures
from ottla.records.record import Header

PENDING_BYTES_MAX, PENDING_RECORDS_MAX = 16 << 20, 100_000
SLOW_S = 2.0


class BulkSender:
    """Waits for acknowledgements by batch instead of by record. It reports failures in place of its producer."""

    def __init__(self, producer: Producer, topic: str, on_slow: Callable[[str], None]) -> None:
        """The producer must know the topic. `on_slow` is told why an acknowledgement takes long."""
        producer.unreported.end()
        self._producer = producer
        self._topic = topic
        self._on_slow = on_slow
        self._pending = OrderedDict[Batch, int]()
        """The batches that are not known to be stored, each with the number of its first record."""
        self._last_number = 0
        self._slow_number = 0
        """The first record of the last batch for which `on_slow` was called."""
        self.count = 0

    @property
    def stored_up_to(self) -> int:
        """The number up to which all records are stored. Later ones may be, too."""
        unstored = (first for batch, first in self._pending.items() if not batch.done.done() or batch.error)
        return next(unstored, self._last_number + 1) - 1

    def send(
        self,
        number: int,
        key: bytes | None,
        value: bytes | None,
        partition: int | None,
        headers: Sequence[Header],
        timestamp_ms: int | None,
    ) -> Delivery:
        """Queue a record with a higher number than the last. Raises the errors of `Producer.send_now`."""
        size = record_size(key, value, headers)
        delivery = self._producer.send_now(self._topic, size, key, value, partition, headers, timestamp_ms, None)
        if delivery.batch not in self._pending:
            self._pending[delivery.batch] = number
        self._last_number = number
        self.count += 1
        return delivery

    async def wait_for_room(self) -> None:
        """Wait while too many records are pending. Raises the error of one that has failed."""
        # The producer's tasks run now, also if the source of the records never waits.
        await asyncio.sleep(0)
        await self._settle(
            lambda first: (
                self._producer.used_memory > PENDING_BYTES_MAX or self._last_number - first > PENDING_RECORDS_MAX
            )
        )

    async def flush(self) -> None:
        """Wait until all records are stored. Raises the error of the first that has failed."""
        await self._settle(lambda _: True)

    async def _settle(self, must_wait: Callable[[int], bool]) -> None:
        while self._pending:
            batch, first = next(iter(self._pending.items()))
            if not batch.done.done():
                if not must_wait(first):
                    return
                _, is_slow = await wait_for_futures([batch.done], timeout_s=SLOW_S)
                if is_slow and self._slow_number != first:
                    self._slow_number = first
                    self._on_slow(str(self._producer.trouble or "no response yet"))
            elif batch.error is not None:
                raise batch.error
            else:
                del self._pending[batch]


def record_size(key: bytes | None, value: bytes | None, headers: Sequence[Header]) -> int:
    """Return the size that a producer counts for a record."""
    return len(key or b"") + len(value or b"") + (checked_headers_size(headers) if headers else 0)
