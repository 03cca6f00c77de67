"""Producers: allocates their ids (KIP-98, KIP-360) and describes their state in a partition (KIP-664)."""

from functools import partial

from ottla.cluster.event_loop.yield_budget import YieldBudget, map_in_pieces
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.listeners.kafka.transaction_versions import known_code
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.producer_ids import ProducerIdManager
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.cluster.transactions.service import TransactionService
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.topic_names import check_topic_name
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.wire.api_keys import ApiKey
from ottla.wire.messages.describe_producers import (
    DescribeProducersRequest,
    DescribeProducersResponse,
    PartitionResponse,
    ProducerState,
    TopicResponse,
)
from ottla.wire.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse

EPOCH_MAX = 2**15 - 1


class KafkaProducers:
    """Allocates producer ids and describes the producers that write to a partition."""

    def __init__(self, ids: ProducerIdManager, partitions: ServedPartitions, transactions: TransactionService) -> None:
        self._transactions = transactions
        self._ids = ids
        self._partition = partitions.find

    async def init(self, client: Client, request: InitProducerIdRequest) -> InitProducerIdResponse:
        """Return a new id, or the next epoch for an existing one (KIP-360). Without a transactional id, any broker
        can answer.
        """
        if request.transactional_id is not None:
            return await self._init_transactional(client, request.transactional_id, request)
        if request.producer_id >= 0 and 0 <= request.producer_epoch < EPOCH_MAX:
            return InitProducerIdResponse(producer_id=request.producer_id, producer_epoch=request.producer_epoch + 1)
        try:
            producer_id = await self._ids.next(None)
        except OttlaError as error:
            return InitProducerIdResponse(error_code=error.code, producer_epoch=-1)
        return InitProducerIdResponse(producer_id=producer_id)

    async def _init_transactional(
        self, client: Client, transactional_id: str, request: InitProducerIdRequest
    ) -> InitProducerIdResponse:
        if (request.producer_id < 0) != (request.producer_epoch < 0):
            return InitProducerIdResponse(error_code=ErrorCode.INVALID_REQUEST, producer_epoch=-1)
        current = None if request.producer_id < 0 else ProducerIdAndEpoch(request.producer_id, request.producer_epoch)
        try:
            producer_id, epoch = await self._transactions.init_producer(
                client.caller, transactional_id, request.transaction_timeout_ms, current
            )
        except OttlaError as error:
            code = known_code(error.code, ApiKey.INIT_PRODUCER_ID, client.api_version)
            return InitProducerIdResponse(error_code=code, producer_epoch=-1)
        return InitProducerIdResponse(producer_id=producer_id, producer_epoch=epoch)

    async def describe(self, client: Client, request: DescribeProducersRequest) -> DescribeProducersResponse:
        """Answer DescribeProducers for any replica on this broker. A follower may be behind its leader."""
        topics = []
        yield_budget = YieldBudget()
        for topic in request.topics:
            partitions = await map_in_pieces(
                topic.partition_indexes, partial(self._producers, client.caller, topic.name), yield_budget
            )
            topics.append(TopicResponse(name=topic.name, partitions=tuple(partitions)))
        return DescribeProducersResponse(topics=tuple(topics))

    def _producers(self, caller: Caller, topic: str, index: int) -> PartitionResponse:
        try:
            check_topic_name(topic)
            partition = self._partition(caller, "DescribeProducers", topic, index)
        except OttlaError as error:
            return PartitionResponse(partition_index=index, error_code=error.code, error_message=str(error))
        return PartitionResponse(
            partition_index=index,
            active_producers=tuple(
                ProducerState(
                    producer_id=producer_id,
                    producer_epoch=entry.epoch,
                    last_sequence=entry.last_sequence,
                    last_timestamp=entry.last_append_ms,
                    coordinator_epoch=entry.last_marker.coordinator_epoch,
                    current_txn_start_offset=partition.log.open_transactions.get(producer_id, -1),
                )
                for producer_id, entry in partition.log.state.producers
            ),
        )
