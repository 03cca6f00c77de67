"""A Kafka producer with one batch in flight for each partition."""

import asyncio
from collections.abc import Sequence

from ottla.chaos.clients.ports import DELIVERY_TIMEOUT_S, ClientSetup
from ottla.chaos.clients.simulated_kafka.router import TIMEOUT_S, KafkaRouter
from ottla.client.errors import ClientError, NoBrokerError
from ottla.cluster.event_loop.retry import RetryTimeoutError, retry_with_backoff
from ottla.errors import ErrorCode
from ottla.lab.outside.brokers import PASSING, check
from ottla.records.record import BatchBuilder
from ottla.wire.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse
from ottla.wire.messages.produce import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData

RETRIED = PASSING | {
    NoBrokerError.code,
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.KAFKA_STORAGE_ERROR,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
}


class SimKafkaProducer:
    """Implements WorkloadProducer."""

    def __init__(self, setup: ClientSetup) -> None:
        self._router = KafkaRouter(setup)
        self._senders = [_BatchSender(setup, self._router, each) for each in range(setup.partitions)]

    async def connect(self) -> None:
        """Do nothing: requests open their connections."""

    async def disconnect(self) -> None:
        self._router.pool.disconnect()

    async def send_value(self, partition: int, value: str) -> int:
        return await self._senders[partition].send_value(value)


class _BatchSender:
    """Sends to one partition. It has its own producer id, so that a failed batch affects no other partition."""

    def __init__(self, setup: ClientSetup, router: KafkaRouter, partition: int) -> None:
        self._setup = setup
        self._router = router
        self._partition = partition
        self._waiting: list[str] = []
        self._results: dict[str, int | ClientError] = {}
        self._sending = asyncio.Lock()
        self._producer_id, self._sequence = -1, 0

    async def send_value(self, value: str) -> int:
        self._waiting.append(value)
        async with self._sending:
            if value not in self._results:
                values, self._waiting = self._waiting, []
                try:
                    first = await self._deliver_batch(values)
                    self._results |= {each: offset for offset, each in enumerate(values, first)}
                    self._sequence += len(values)
                except ClientError as error:
                    self._results |= dict.fromkeys(values, error)
                    self._producer_id, self._sequence = -1, 0
        result = self._results.pop(value)
        if isinstance(result, ClientError):
            raise result
        return result

    async def _deliver_batch(self, values: Sequence[str]) -> int:
        batch = b""

        async def attempt(_timeout_s: float) -> int:
            nonlocal batch
            with self._router.rerouting(self._partition):
                batch = batch or await self._build_batch(values)
                return await self._produce_once(batch)

        try:
            return await retry_with_backoff(attempt, DELIVERY_TIMEOUT_S, retry_on=RETRIED)
        except RetryTimeoutError as error:
            raise ClientError(f"no acknowledgement {error}") from None

    async def _build_batch(self, values: Sequence[str]) -> bytes:
        builder = BatchBuilder()
        for each in values:
            builder.append(self._setup.timestamp_ms(), None, each.encode(), ())
        if self._setup.kind != "kafka":
            return builder.build()
        if self._producer_id < 0:
            found = await self._router.ask_any(InitProducerIdRequest(), InitProducerIdResponse, 4)
            check(found.error_code, None, "InitProducerId")
            self._producer_id = found.producer_id
        return builder.build(producer_id=self._producer_id, producer_epoch=0, base_sequence=self._sequence)

    async def _produce_once(self, batch: bytes) -> int:
        data = PartitionProduceData(index=self._partition, records=batch)
        request = ProduceRequest(
            acks=1 if self._setup.kind.endswith("acks-1") else -1,
            timeout_ms=int(TIMEOUT_S * 1000),
            topic_data=(TopicProduceData(name=self._setup.topic, partition_data=(data,)),),
        )
        leader, _ = await self._router.leader(self._partition)
        response = await self._router.pool.ask(leader, request, ProduceResponse, 10, TIMEOUT_S)
        (found,) = response.responses[0].partition_responses
        check(found.error_code, found.error_message, "Produce")
        return found.base_offset
