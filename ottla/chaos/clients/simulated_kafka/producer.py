"""A Kafka producer that treats sequence numbers as librdkafka does, with up to five batches in flight per partition.

After an error it waits for the other responses, and sends the unacknowledged batches again. An acknowledgement also
counts for all earlier batches. If a batch other than the first gets OUT_OF_ORDER_SEQUENCE_NUMBER, it raises its epoch
and numbers all batches anew, although the log may contain the earlier ones.
"""

import asyncio
from collections import deque
from typing import Literal, NamedTuple

from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.clients.simulated_kafka.router import TIMEOUT_S, KafkaRouter
from ottla.client.batches import MAX_IN_FLIGHT
from ottla.client.errors import ClientError, NoBrokerError
from ottla.client.kafka.connection import BrokerConnection
from ottla.client.kafka.errors import RETRIABLE, raise_for_code
from ottla.common.backoff import Backoff
from ottla.errors import ErrorCode
from ottla.records.compression import Compression
from ottla.records.record import BatchBuilder
from ottla.wire.errors import WireError
from ottla.wire.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse
from ottla.wire.messages.produce import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData

RETRIED = RETRIABLE | {
    NoBrokerError.code,
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.KAFKA_STORAGE_ERROR,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
}
PRODUCE_VERSION = 10
BACKOFF_S, BACKOFF_MAX_S = 0.02, 0.2


class SimKafkaProducer:
    """Implements WorkloadProducer."""

    def __init__(self, setup: ClientSetup) -> None:
        self._router = KafkaRouter(setup)
        self._senders = [_BatchSender(setup, self._router, partition) for partition in range(setup.partitions)]

    async def connect(self) -> None:
        """Do nothing: requests open their connections."""

    async def disconnect(self) -> None:
        self._router.close()
        for sender in self._senders:
            sender.drop_connection()

    async def send_value(self, partition: int, value: str) -> int:
        return await self._senders[partition].send_value(value)


class _SealedBatch(NamedTuple):
    """A batch that was sent. Its retries have the same bytes."""

    values: list[str]
    records: bytes


class _BatchSender:
    """Sends to one partition. It has its own producer id, so that a failed batch affects no other partition."""

    def __init__(self, setup: ClientSetup, router: KafkaRouter, partition: int) -> None:
        self._setup = setup
        self._router = router
        self._partition = partition
        self._is_idempotent = setup.kind == "kafka"
        self._producer_id, self._epoch, self._sequence = -1, 0, 0
        self._unsent: list[str] = []
        self._unacknowledged: deque[_SealedBatch] = deque()
        self._in_flight: deque[_SealedBatch] = deque()
        self._results: dict[str, int | ClientError] = {}
        self._state: Literal["starting", "sending", "draining", "bumping-epoch"] = "starting"
        self._backoff = Backoff(BACKOFF_S, BACKOFF_MAX_S)
        self._leader = -1
        self._connection: BrokerConnection | None = None
        self._receiving = asyncio.Lock()

    def drop_connection(self) -> None:
        """Close the connection. The batches in flight get no response."""
        if self._connection is not None:
            self._connection.close()
        self._connection = None
        self._in_flight.clear()

    async def send_value(self, value: str) -> int:
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + self._setup.delivery_timeout_s
        self._unsent.append(value)
        self._send_batches()
        async with self._receiving:
            while value not in self._results:
                try:
                    with self._router.rerouting(self._partition):
                        await (self._receive_response() if self._in_flight else self._resume_sending())
                except ClientError as error:
                    if self._state != "bumping-epoch":
                        self._state = "draining"
                    if error.code not in RETRIED or loop.time() > deadline_s:
                        self._fail_all(error)
        result = self._results.pop(value)
        if isinstance(result, ClientError):
            raise result
        return result

    async def _resume_sending(self) -> None:
        """Send from the first unacknowledged batch on, to the leader."""
        if self._state != "starting":
            await asyncio.sleep(self._backoff.next_s())
        if self._state == "bumping-epoch":
            self._unsent[:0] = self._begin_epoch()
            self._state = "draining"
        if self._is_idempotent and self._producer_id < 0:
            with self._router.any_node() as node:
                response = await self._router.call(node, InitProducerIdRequest(), InitProducerIdResponse, 4)
            raise_for_code(response.error_code, None, "InitProducerId")
            self._producer_id = response.producer_id
        leader, _ = await self._router.leader(self._partition)
        if self._connection is None or leader != self._leader:
            self.drop_connection()
            try:
                async with asyncio.timeout(TIMEOUT_S):
                    self._leader, self._connection = leader, await self._router.open_connection(leader)
            except OSError as error:
                raise NoBrokerError(f"node {leader}: {str(error) or 'no response'}") from error
        self._state = "sending"
        self._send_batches()

    def _begin_epoch(self) -> list[str]:
        """Continue at sequence 0 of the next epoch. Returns the values of the unacknowledged batches."""
        values = [value for batch in self._unacknowledged for value in batch.values]
        self._unacknowledged.clear()
        self._epoch, self._sequence = self._epoch + 1, 0
        return values

    def _fail_all(self, error: ClientError) -> None:
        self.drop_connection()
        self._results |= dict.fromkeys([*self._begin_epoch(), *self._unsent], error)
        self._unsent = []

    def _send_batches(self) -> None:
        if self._state != "sending" or self._connection is None:
            return
        if self._unsent and len(self._unacknowledged) < (MAX_IN_FLIGHT if self._is_idempotent else 1):
            self._seal_unsent()
        for batch in list(self._unacknowledged)[len(self._in_flight) :]:
            data = PartitionProduceData(index=self._partition, records=batch.records)
            request = ProduceRequest(
                acks=1 if self._setup.kind.endswith("acks-1") else -1,
                timeout_ms=int(TIMEOUT_S * 1000),
                topic_data=(TopicProduceData(name=self._setup.topic, partition_data=(data,)),),
            )
            self._connection.write_request(request, PRODUCE_VERSION)
            self._in_flight.append(batch)

    def _seal_unsent(self) -> None:
        values, self._unsent = self._unsent, []
        builder = BatchBuilder()
        for value in values:
            builder.append(self._setup.timestamp_ms(), None, value.encode(), self._setup.padding)
        compression = Compression.ZSTD if self._setup.compresses else Compression.NONE
        if self._is_idempotent:
            records = builder.build(
                producer_id=self._producer_id,
                producer_epoch=self._epoch,
                base_sequence=self._sequence,
                compression=compression,
            )
        else:
            records = builder.build(compression=compression)
        self._sequence += len(values)
        self._unacknowledged.append(_SealedBatch(values, records))

    async def _receive_response(self) -> None:
        assert self._connection is not None
        try:
            async with asyncio.timeout(TIMEOUT_S):
                response = await self._connection.read_response(ProduceRequest, ProduceResponse, PRODUCE_VERSION)
        except (OSError, EOFError, WireError) as error:
            self.drop_connection()
            raise NoBrokerError(f"node {self._leader}: {str(error) or 'no response'}") from error
        batch = self._in_flight.popleft()
        (outcome,) = response.responses[0].partition_responses
        if outcome.error_code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER and batch is not self._unacknowledged[0]:
            self._state = "bumping-epoch"
            return
        raise_for_code(outcome.error_code, outcome.error_message, "Produce")
        while (earlier := self._unacknowledged.popleft()) is not batch:
            self._results |= dict.fromkeys(earlier.values, -1)
        self._results |= {value: offset for offset, value in enumerate(batch.values, outcome.base_offset)}
        self._backoff.reset()
        self._send_batches()
