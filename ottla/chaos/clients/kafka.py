"""Clients that use librdkafka, over the Kafka protocol. Each has a thread for the library's blocking calls."""

import asyncio
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Any

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition

from ottla.chaos.clients.ports import POLL_S, ClientSetup, MemberPositions, NotSentError, StalledConsumerError, as_text
from ottla.chaos.clients.settings import consumer_settings, producer_settings
from ottla.chaos.errors import ChaosError
from ottla.chaos.history import Polled
from ottla.client.errors import ClientError
from ottla.client.kafka.client import KafkaClient
from ottla.client.kafka.errors import RETRIABLE, retry_while_unavailable
from ottla.common.concurrency import shielded

LOOKUP_TIMEOUT_S = 10
POLL_RECORDS_MAX = 1000
OFFSET_FETCH_FAILED = "Failed to fetch committed offsets"
"""After this error, librdkafka never starts to read the assigned partitions (its issue 5586)."""

DeliveryReport = Future[tuple[Any, Any]]
"""The error or None, and the message."""


class KafkaWorkloadProducer:
    """Implements WorkloadProducer."""

    def __init__(self, setup: ClientSetup) -> None:
        self._topic = setup.topic
        self._timestamp_ms = setup.timestamp_ms
        self._padding = setup.padding
        try:
            self._producer = Producer(KafkaClient(setup.bootstrap).librdkafka_settings() | producer_settings(setup))
        except KafkaException as error:
            raise ChaosError(f"librdkafka refuses the scenario's producer_config: {error.args[0].str()}") from None
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._report_deliveries, name="ottla chaos producer", daemon=True)

    async def connect(self) -> None:
        self._thread.start()

    async def disconnect(self) -> None:
        self._stopping.set()
        await asyncio.to_thread(self._thread.join)

    def _report_deliveries(self) -> None:
        while not self._stopping.is_set():
            try:
                self._producer.poll(POLL_S)
            except KafkaException:
                # After a fatal error every send fails with it, so the history has it.
                continue
        self._producer.purge()
        self._producer.flush(0)
        self._producer.close()

    async def send_value(self, partition: int, value: str) -> int:
        fields = {"partition": partition, "headers": [*self._padding], "timestamp": self._timestamp_ms()}
        _, offset = await self.position_of(self.queue(self._topic, value.encode(), **fields))
        return offset

    def queue(self, topic: str, value: bytes, **fields: Any) -> DeliveryReport:
        """Give a record to the library. `fields` are further arguments of its `produce`. Raises NotSentError."""
        report: DeliveryReport = Future()
        # A running future cannot be cancelled, so the callback can always complete it.
        report.set_running_or_notify_cancel()
        try:
            self._producer.produce(topic, value, on_delivery=lambda *args: report.set_result(args), **fields)
        except (KafkaException, BufferError) as refusal:
            raise NotSentError(str(refusal)) from refusal
        return report

    async def position_of(self, report: DeliveryReport) -> tuple[int, int]:
        """Wait until a record is acknowledged. Returns its partition, and its offset or -1. Raises ClientError."""
        error, message = await asyncio.wrap_future(report)
        if error is not None:
            raise ClientError(error.str())
        return message.partition(), -1 if message.offset() is None else int(message.offset())


class KafkaWorkloadConsumer:
    """Implements FinalReader."""

    def __init__(self, setup: ClientSetup, positions: MemberPositions) -> None:
        self._setup = setup
        self._positions = positions
        # The library requires a group. Without a subscription or a commit, the cluster does not create it.
        settings = KafkaClient(setup.bootstrap).librdkafka_settings() | {"group.id": setup.group or setup.topic}
        try:
            self._consumer = Consumer(settings | consumer_settings(setup))
        except KafkaException as error:
            raise ChaosError(f"librdkafka refuses the scenario's consumer_config: {error.args[0].str()}") from None
        self._thread = ThreadPoolExecutor(1, "ottla chaos consumer")
        self._polled: list[Polled] = []

    async def connect(self) -> None:
        topic = self._setup.topic
        if self._setup.group:
            self._consumer.subscribe([topic], on_assign=self._on_assign, on_revoke=self._on_revoke)
        else:
            self._consumer.assign([TopicPartition(topic, n, OFFSET_BEGINNING) for n in range(self._setup.partitions)])

    async def disconnect(self) -> None:
        # No task group: the consumer must close even if this task is cancelled, and then its error no longer matters.
        closing = asyncio.create_task(in_thread(self._thread, self._consumer.close))  # noqa: TID251
        closing.add_done_callback(lambda task: task.cancelled() or task.exception())
        try:
            await shielded(closing)
        finally:
            self._thread.shutdown(wait=False)

    def _on_assign(self, _consumer: object, partitions: list[TopicPartition]) -> None:
        self._positions.assigned(partition.partition for partition in partitions)

    def _on_revoke(self, _consumer: object, partitions: list[TopicPartition]) -> None:
        revoked = {partition.partition for partition in partitions}
        self._positions.revoked(revoked)
        # These records are not committed, so the next owner reads them.
        self._polled = [record for record in self._polled if record[0] not in revoked]

    async def poll_values(self) -> list[Polled]:
        await in_thread(self._thread, self._poll_available)
        records, self._polled = self._polled, []
        return records

    def _poll_available(self) -> None:
        """Wait for a record, and take those that follow it at once. `consume` would wait for a full batch."""
        while len(self._polled) < POLL_RECORDS_MAX:
            message: Any = self._consumer.poll(0 if self._polled else POLL_S)
            if message is None:
                return
            if message.error():
                reason = message.error().str()
                raise StalledConsumerError(reason) if reason.startswith(OFFSET_FETCH_FAILED) else ClientError(reason)
            self._polled.append((message.partition(), message.offset(), as_text(message.value())))

    async def commit_offsets(self, offsets: Mapping[int, int]) -> None:
        positions = [TopicPartition(self._setup.topic, *offset) for offset in offsets.items()]
        commits = await in_thread(self._thread, lambda: self._consumer.commit(offsets=positions, asynchronous=False))
        for committed in commits:
            if committed.error is not None:
                raise ClientError(str(committed.error))

    async def end_offsets(self) -> list[int]:
        partitions = [TopicPartition(self._setup.topic, index) for index in range(self._setup.partitions)]
        look_up = partial(self._consumer.get_watermark_offsets, timeout=LOOKUP_TIMEOUT_S)
        return await look_up_in_thread(self._thread, lambda: [look_up(partition)[1] for partition in partitions])


async def in_thread[T](executor: ThreadPoolExecutor, call: Callable[[], T]) -> T:
    """Make a blocking call of the library. Raises ClientError."""
    try:
        return await asyncio.get_running_loop().run_in_executor(executor, call)
    except KafkaException as error:
        failure = ClientError(str(error))
        failure.retriable = error.args[0].code() in RETRIABLE
        raise failure from error


async def look_up_in_thread[T](executor: ThreadPoolExecutor, call: Callable[[], T]) -> T:
    """Like `in_thread`, but repeat the call while a leader or coordinator moves, which the library does not do."""
    return await retry_while_unavailable(partial(in_thread, executor, call))
