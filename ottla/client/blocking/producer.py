"""The blocking version of `ottla.Producer`."""

from collections.abc import Sequence
from concurrent.futures import Future
from datetime import datetime
from types import TracebackType
from typing import Any, Self

from ottla.client.batches import RecordMetadata
from ottla.client.blocking.background_loop import background
from ottla.client.blocking.handover import Handover
from ottla.client.blocking.method import settings_of
from ottla.client.blocking.transaction import Transaction
from ottla.client.delayed.due import DeliveryTime
from ottla.client.producer import Producer as AsyncProducer
from ottla.client.record_accumulator import OUTDATED
from ottla.client.records import copied_parts
from ottla.client.tracing.context import tracing
from ottla.client.transactions.transaction import GroupConsumer, outside_transaction
from ottla.common.durations import Duration
from ottla.records.record import Header


class Producer:
    """`ottla.Producer` with blocking methods and the same settings.

    Records of one thread are delivered in the order in which it sent them.
    """

    @settings_of(AsyncProducer)
    def __init__(self, *args: Any, **settings: Any) -> None:
        async def start() -> AsyncProducer:
            return await AsyncProducer(*args, **settings).start()

        self._producer = background.run_blocking(start())
        self._records = Handover(self._producer, background.loop)
        self._is_transactional = settings.get("transactional_id") is not None

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if error is not None:
            # The exception in the block is the cause; an error of `close` must not replace it.
            self._producer.unreported.end()
        self.close()

    def transaction(self, consumer: GroupConsumer | None = None) -> Transaction:
        """Return a transaction for `with`; see `ottla.Producer.transaction`."""
        return Transaction(self._producer.transaction(consumer), self._records, self._send)

    def send(
        self,
        topic: str,
        value: bytes | None,
        *,
        key: bytes | None = None,
        partition: int | None = None,
        headers: Sequence[Header] = (),
        timestamp_ms: int | None = None,
        deliver_at: datetime | None = None,
        delay: Duration | None = None,
    ) -> Future[RecordMetadata]:
        """Queue a record. Its future returns the partition and offset.

        Waits like `ottla.Producer.send`, and raises the same errors.
        """
        if self._is_transactional:
            raise outside_transaction(topic)
        return self._send(topic, key, value, partition, headers, timestamp_ms, DeliveryTime.of(deliver_at, delay))

    def _send(
        self,
        topic: str,
        key: bytes | None,
        value: bytes | None,
        partition: int | None,
        headers: Sequence[Header],
        timestamp_ms: int | None,
        due: DeliveryTime | None = None,
    ) -> Future[RecordMetadata]:
        key, value, headers = copied_parts(key, value, headers, self._producer.keep_ottla_headers)
        if tracing.is_active:
            self._producer.checked_size(key, value, headers)
            headers = tracing.headers(topic, headers)
        if not self._producer.knows(topic):
            background.run_blocking(self._producer.learn_of(topic))
        if self._producer.stores_large_values:
            size = self._producer.checked_size(key, value, headers)
            if self._producer.may_be_too_large(topic, size):
                value, headers = background.run_blocking(self._producer.store_if_large(topic, key, value, headers))
        try:
            return self._records.send(topic, key, value, partition, headers, timestamp_ms, due)
        except OUTDATED:
            background.run_blocking(self._producer.learn_of(topic))
            return self._records.send(topic, key, value, partition, headers, timestamp_ms, due)

    def send_and_wait(
        self,
        topic: str,
        value: bytes | None,
        *,
        key: bytes | None = None,
        partition: int | None = None,
        headers: Sequence[Header] = (),
        timestamp_ms: int | None = None,
        deliver_at: datetime | None = None,
        delay: Duration | None = None,
    ) -> RecordMetadata:
        """Send a record and wait for its acknowledgement."""
        return self.send(
            topic,
            value,
            key=key,
            partition=partition,
            headers=headers,
            timestamp_ms=timestamp_ms,
            deliver_at=deliver_at,
            delay=delay,
        ).result()

    def partitions_for(self, topic: str) -> int:
        """Return the number of partitions of a topic."""
        return background.run_blocking(self._producer.partitions_for(topic))

    def flush(self) -> None:
        """Wait until every record sent so far is delivered or has failed."""
        background.run_blocking(self._records.flush())

    def close(self) -> None:
        """Deliver pending records, and close. Raises the same errors as `flush`."""
        background.run_blocking(self._records.stop())
