"""Produce over the Kafka protocol: appends at once and answers when the replicas have the records."""

from collections.abc import Callable, Coroutine, Sequence
from time import perf_counter_ns
from typing import Any

from ottla.cluster.counters import RequestDurations
from ottla.cluster.errors import NotLeaderOrFollowerError
from ottla.cluster.limits.quota_buckets import ClientQuotas, throttle_ms
from ottla.cluster.listeners.kafka.addresses import node_endpoints
from ottla.cluster.listeners.kafka.request import Client, ResponseSlot
from ottla.cluster.listeners.kafka.transaction_versions import ADDS_PARTITIONS_FROM, known_code
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.produce import (
    ACKS_NONE,
    PartitionBatches,
    Produced,
    ProduceService,
    call_when_replicated,
    merge_rejected,
)
from ottla.cluster.services.producer_transaction import ProducerTransaction
from ottla.cluster.transactions.service import TransactionService
from ottla.common.clock import real_time
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.client_quotas import PRODUCER_BYTE_RATE
from ottla.kraft.metadata_cache import Metadata
from ottla.records.batch import FLAGS_AT, HEADER_BYTES, LENGTH_OVERHEAD, MAGIC, batch_size
from ottla.records.errors import CorruptBatchError, InvalidRecordError, UnsupportedCompressionError
from ottla.wire.api_keys import ApiKey
from ottla.wire.headers import RequestHeader, response_header
from ottla.wire.produce import FLEXIBLE, PartitionProduced, PartitionRecords, decode_produce, encode_produced

log = get_logger("kafka")

_MAGIC_AT = 16
_COUNT_AT = 57
_NO_OFFSET = bytes(8)
_NO_RECORDS = bytes(4)
_ZSTD = 4
_ZSTD_FROM = 7


class KafkaProduce:
    """Answers Produce. `metadata` provides the addresses of new leaders."""

    def __init__(
        self,
        service: ProduceService,
        metadata: Metadata,
        quotas: ClientQuotas,
        transactions: TransactionService,
        requests: RequestDurations,
    ) -> None:
        self._writes = requests.writes
        self._transactions = transactions
        self._quotas = quotas
        self._service = service
        self._metadata = metadata

    def handle_produce(
        self, client: Client, header: RequestHeader, frame: memoryview, slot: ResponseSlot, close: Callable[[], None]
    ) -> Coroutine[Any, Any, None] | None:
        """Append the records and answer through `slot` later. With acks=0 there is no response, so an error closes the
        connection: the protocol has no other way to report it. The returned coroutine must finish before the
        connection's next request begins. Raises WireError.
        """
        began_s = None if self._quotas.is_empty else real_time.perf_counter()
        received_ns = client.received_ns or perf_counter_ns()
        request = decode_produce(frame[header.body_at :], header.api_version)
        throttle_s = 0.0 if began_s is None else self._throttle_s(client.caller, len(frame))
        if throttle_s:
            slot.mute(throttle_s)

        def respond_when_replicated(results: Sequence[Produced]) -> None:
            if request.acks == ACKS_NONE:
                failed = next((result.error for result in results if result.error is not None), None)
                slot.answer(())
                if failed is not None:
                    self._count_errors(client.caller, results)
                    log.info("connection closed: error with acks=0", peer=client.caller.host, reason=str(failed))
                    close()
                return

            def respond() -> None:
                committed_ns = perf_counter_ns()
                flexible = header.api_version >= FLEXIBLE
                head = response_header(ApiKey.PRODUCE, header.correlation_id, flexible=flexible)
                slot.answer((head, self._encode_response(client, results, throttle_s)))
                if all(result.error is None for result in results):
                    self._writes.add(committed_ns - received_ns)
                else:
                    self._count_errors(client.caller, results)
                self._service.slow_requests.note_answered("Produce", client.caller, results, received_ns, committed_ns)

            call_when_replicated(results, request.timeout_ms / 1000, respond, self._service.traffic)

        async def append_records_in_steps() -> None:
            results = await self._service.append_records_in_steps(
                client.caller, batches, request.acks, client.connection_id, transaction
            )
            respond_when_replicated(merge_rejected(results, refused))

        try:
            transaction = self._transaction(client, request.transactional_id)
        except OttlaError as error:
            respond_when_replicated([Produced(topic, index, error) for topic, index, _ in request.partitions])
            return None
        batches, refused = _single_batches(request.partitions, header.api_version)
        if self._service.needs_steps(client.caller, batches, transaction):
            steps = append_records_in_steps()
            return steps if began_s is None else self._quotas.timed(client.caller, steps)
        respond_when_replicated(
            merge_rejected(
                self._service.append_records(client.caller, batches, request.acks, client.connection_id, transaction),
                refused,
            )
        )
        if began_s is not None:
            self._quotas.charge_request_time(client.caller, real_time.perf_counter() - began_s)
        return None

    def _count_errors(self, caller: Caller, results: Sequence[Produced]) -> None:
        for result in results:
            if result.error is not None:
                self._service.traffic.clients.count_error(caller, result.error.code, result.topic)

    def _transaction(self, client: Client, transactional_id: str | None) -> ProducerTransaction | None:
        # Some clients send an empty id instead of none.
        if not transactional_id:
            return None
        adds_partitions = client.api_version >= ADDS_PARTITIONS_FROM[ApiKey.PRODUCE]
        return self._transactions.transaction(
            client.caller, "Produce", transactional_id, adds_partitions=adds_partitions
        )

    def _throttle_s(self, caller: Caller, size: int) -> float:
        return max(self._quotas.charge_quota(caller, PRODUCER_BYTE_RATE, size), self._quotas.request_throttle_s(caller))

    def _encode_response(self, client: Client, results: Sequence[Produced], throttle_s: float) -> bytearray:
        produced = [_produced(result, client.api_version) for result in results]
        leaders = {partition.leader_id for partition in produced if partition.leader_id >= 0}
        endpoints = node_endpoints(self._metadata.image, leaders, client.caller.listener) if leaders else ()
        return encode_produced(produced, client.api_version, endpoints, throttle_ms(throttle_s))


def _single_batches(
    partitions: Sequence[PartitionRecords], version: int
) -> tuple[list[PartitionBatches], dict[int, Produced]]:
    """Return the partitions with a single batch of magic 2, and the errors of all others by their index."""
    batches: list[PartitionBatches] = []
    refused: dict[int, Produced] = {}
    for index, (topic, partition, records) in enumerate(partitions):
        try:
            batches.append(PartitionBatches(topic, partition, _single_batch(records, version)))
        except OttlaError as error:
            refused[index] = Produced(topic, partition, error)
    return batches, refused


def _single_batch(records: memoryview | None, version: int) -> memoryview:
    """Check for exactly one batch of magic 2. Raises InvalidRecordError, CorruptBatchError,
    UnsupportedCompressionError.
    """
    if records is None or not len(records):
        raise InvalidRecordError("a produce request needs one record batch for each partition")
    if len(records) <= _MAGIC_AT:
        raise CorruptBatchError(f"a record batch of {len(records)} bytes")
    magic = records[_MAGIC_AT]
    if magic > MAGIC:
        raise CorruptBatchError(f"a record batch of magic {magic}")
    if magic != MAGIC:
        raise InvalidRecordError(
            f"record batches of magic {magic} are not supported: use a client with magic {MAGIC} (Kafka 0.11)"
        )
    size = batch_size(records) if len(records) >= HEADER_BYTES else HEADER_BYTES
    if size > len(records):
        raise InvalidRecordError(f"a record batch is truncated after {len(records)} bytes")
    if LENGTH_OVERHEAD < size < len(records):
        raise InvalidRecordError("a produce request may have only one record batch for each partition")
    if records[:8] != _NO_OFFSET:
        raise InvalidRecordError("the leader assigns offsets: a producer's batch must begin at 0")
    if records[_COUNT_AT : _COUNT_AT + 4] == _NO_RECORDS:
        raise InvalidRecordError("a record batch without records")
    if version < _ZSTD_FROM and records[FLAGS_AT] & 0x07 == _ZSTD:
        raise UnsupportedCompressionError(
            f"Produce version {version} does not support zstd; use version {_ZSTD_FROM} (KIP-110)"
        )
    return records


def _produced(result: Produced, version: int) -> PartitionProduced:
    error = result.error
    if error is None:
        return PartitionProduced(
            result.topic,
            result.partition,
            ErrorCode.NONE,
            result.base_offset,
            result.append_time_ms,
            result.log_start_offset,
        )
    leader = (-1, -1)
    if isinstance(error, NotLeaderOrFollowerError) and error.leader_id >= 0:
        leader = (error.leader_id, error.leader_epoch)
    record_errors = error.records if isinstance(error, InvalidRecordError) else ()
    code = known_code(error.code, ApiKey.PRODUCE, version)
    return PartitionProduced(result.topic, result.partition, code, -1, -1, -1, str(error), *leader, record_errors)
