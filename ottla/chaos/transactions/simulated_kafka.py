"""A transactional Kafka producer for the simulator, with the classic protocol or that of KIP-890.

It also imitates a network that delivers requests late, or twice. In the classic protocol, all transactions of an epoch
look the same to a broker. So this producer gets a new epoch after a request without a response, and sends no late
request into a transaction of the same epoch.
"""

import random
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from ottla.chaos.clients.simulated_kafka.producer import BACKOFF_MAX_S, BACKOFF_S, RETRIED
from ottla.chaos.clients.simulated_kafka.router import TIMEOUT_S, KafkaRouter
from ottla.chaos.history import WITHHELD, TransactionWrite
from ottla.chaos.transactions.ports import CALL_TIMEOUT_S, ProcessorSetup
from ottla.client.errors import ClientError, NoBrokerError
from ottla.client.kafka.client import TRANSACTION_KEY
from ottla.client.kafka.errors import raise_for_code
from ottla.common.backoff import Backoff
from ottla.errors import ErrorCode, OttlaError
from ottla.records.record import BatchBuilder
from ottla.wire.messages import add_partitions_to_txn as add_partitions
from ottla.wire.messages import txn_offset_commit as offset_commit
from ottla.wire.messages.add_offsets_to_txn import AddOffsetsToTxnRequest, AddOffsetsToTxnResponse
from ottla.wire.messages.end_txn import EndTxnRequest, EndTxnResponse
from ottla.wire.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse
from ottla.wire.messages.produce import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from ottla.wire.schema import Request

RETRIED_IN_TRANSACTIONS = RETRIED | {ErrorCode.CONCURRENT_TRANSACTIONS, ErrorCode.UNSTABLE_OFFSET_COMMIT}
WITHHELD_SHARE = 0.1
"""This share of the late requests has not arrived before; the others are repeated."""
LATE_REQUESTS_MAX = 8


class _LateRequest(NamedTuple):
    epoch: int
    request: Request


class SimTransactionalProducer:
    """Implements TransactionalProducer."""

    def __init__(self, setup: ProcessorSetup) -> None:
        self._setup = setup
        self._rng = random.Random(setup.client.seed)
        self._is_classic = setup.client.kind == "kafka"
        self._coordinator = KafkaRouter(setup.client._replace(group=setup.transactional_id), TRANSACTION_KEY)
        self._group = KafkaRouter(setup.client)
        self._leaders: dict[str, KafkaRouter] = {}
        self._producer_id = self._epoch = -1
        self._sequences = Counter[tuple[str, int]]()
        self._added: set[tuple[str, int]] = set()
        self._needs_epoch = False
        self._late: deque[_LateRequest] = deque(maxlen=LATE_REQUESTS_MAX)

    @property
    def _identity(self) -> dict[str, Any]:
        name = self._setup.transactional_id
        return {"transactional_id": name, "producer_id": self._producer_id, "producer_epoch": self._epoch}

    async def connect(self) -> None:
        timeout_ms = round(1000 * self._setup.workload.timeout_seconds)
        self._begin_epoch(await self._call(InitProducerIdRequest(**self._identity, transaction_timeout_ms=timeout_ms)))

    def _begin_epoch(self, response: InitProducerIdResponse | EndTxnResponse) -> None:
        self._producer_id, self._epoch, self._needs_epoch = response.producer_id, response.producer_epoch, False
        self._sequences.clear()

    async def kill(self) -> None:
        for router in (self._coordinator, self._group, *self._leaders.values()):
            router.close()

    async def committed_offset(self) -> int:
        return await self._retry(partial(self._group.committed_offset, self._setup.partition))

    async def begin_transaction(self) -> None:
        self._added.clear()
        if self._needs_epoch:
            # Between two transactions, the broker can refuse late writes even in the classic protocol.
            for _, request in self._late:
                if isinstance(request, ProduceRequest | offset_commit.TxnOffsetCommitRequest):
                    await self._send_late(request)
            await self.connect()

    async def send_records(self, writes: Sequence[TransactionWrite]) -> list[int]:
        return [await self._send_record(write) for write in writes]

    async def _send_record(self, write: TransactionWrite) -> int:
        if self._is_classic and write[:2] not in self._added:
            added = add_partitions.AddPartitionsToTxnTopic(name=write.topic, partitions=(write.partition,))
            fields = {f"v3_and_below_{name}": value for name, value in self._identity.items()}
            await self._call(add_partitions.AddPartitionsToTxnRequest(**fields, v3_and_below_topics=(added,)))
            self._added.add(write[:2])
        builder, sequence = BatchBuilder(), self._sequences[write[:2]]
        self._sequences[write[:2]] += 1
        builder.append(self._setup.client.timestamp_ms(), write.key.encode() or None, write.value.encode())
        batch = builder.build(
            producer_id=self._producer_id, producer_epoch=self._epoch, base_sequence=sequence, transactional=True
        )
        data = PartitionProduceData(index=write.partition, records=batch)
        request = ProduceRequest(
            transactional_id=self._setup.transactional_id,
            acks=-1,
            timeout_ms=int(TIMEOUT_S * 1000),
            topic_data=(TopicProduceData(name=write.topic, partition_data=(data,)),),
        )
        return int((await self._call(request)).base_offset)

    async def send_offset(self, offset: int) -> None:
        client, partition = self._setup.client, self._setup.partition
        if self._is_classic:
            await self._call(AddOffsetsToTxnRequest(**self._identity, group_id=client.group))
        position = offset_commit.TxnOffsetCommitRequestPartition(partition_index=partition, committed_offset=offset)
        topic = offset_commit.TxnOffsetCommitRequestTopic(name=client.topic, partitions=(position,))
        await self._call(offset_commit.TxnOffsetCommitRequest(**self._identity, group_id=client.group, topics=(topic,)))

    async def end_transaction(self, *, commit: bool) -> None:
        response = await self._call(EndTxnRequest(**self._identity, committed=commit))
        if not self._is_classic:
            self._begin_epoch(response)

    async def _call(self, request: Request) -> Any:
        """Send a request with retries, perhaps after a late one."""
        rng, share = self._rng, self._setup.workload.late_requests
        late = [late.request for late in self._late if late.epoch != self._epoch or not self._is_classic]
        if late and rng.random() < share:
            await self._send_late(rng.choice(late))
        # A repeated request for the first epoch would only fence this producer, as a new instance does.
        if self._epoch >= 0 and rng.random() < share:
            self._late.append(_LateRequest(self._epoch, request))
            if rng.random() < WITHHELD_SHARE:
                self._needs_epoch = True
                raise NoBrokerError(f"{type(request).__name__} {WITHHELD}")
        return await self._retry(partial(self._send_once, request))

    async def _send_late(self, request: Request) -> None:
        # Its sender has stopped waiting for the response. The checkers judge its effect.
        with suppress(ClientError):
            await self._send_once(request)

    async def _retry[T](self, attempt: Callable[[], Awaitable[T]]) -> T:
        def is_temporary(error: OttlaError) -> bool:
            self._needs_epoch |= isinstance(error, NoBrokerError)
            return error.code in RETRIED_IN_TRANSACTIONS

        try:
            return await Backoff(BACKOFF_S, BACKOFF_MAX_S).retry(attempt, CALL_TIMEOUT_S, is_temporary)
        except ClientError:
            self._needs_epoch = True
            raise

    async def _send_once(self, request: Request) -> Any:
        """Return the part of the response that has the error code. Raises ClientError for an error."""
        if isinstance(request, ProduceRequest):
            return await self._produce(request)
        router = self._group if isinstance(request, offset_commit.TxnOffsetCommitRequest) else self._coordinator
        ask, version = router.call_coordinator, 3 if self._is_classic else 5
        result: Any
        with router.rerouting():
            match request:
                case InitProducerIdRequest():
                    result = await ask(request, InitProducerIdResponse, version)
                case AddOffsetsToTxnRequest():
                    result = await ask(request, AddOffsetsToTxnResponse, version)
                case EndTxnRequest():
                    result = await ask(request, EndTxnResponse, version)
                case offset_commit.TxnOffsetCommitRequest():
                    (result,) = (
                        (await ask(request, offset_commit.TxnOffsetCommitResponse, version)).topics[0].partitions
                    )
                case _:
                    added = await ask(request, add_partitions.AddPartitionsToTxnResponse, version)
                    (result,) = added.results_by_topic_v3_and_below[0].results_by_partition
                    raise_for_code(result.partition_error_code, None, type(request).__name__)
                    return result
            raise_for_code(result.error_code, None, type(request).__name__)
        return result

    async def _produce(self, request: ProduceRequest) -> object:
        topic, partition = request.topic_data[0].name, request.topic_data[0].partition_data[0].index
        if topic not in self._leaders:
            self._leaders[topic] = KafkaRouter(self._setup.client._replace(topic=topic))
        router, version = self._leaders[topic], 10 if self._is_classic else 12
        with router.rerouting(partition):
            leader, _ = await router.leader(partition)
            response = await router.call(leader, request, ProduceResponse, version)
            (result,) = response.responses[0].partition_responses
            raise_for_code(result.error_code, result.error_message, "Produce")
        return result
