"""Idempotent producers: allocates their ids (KIP-98, KIP-360) and describes their state in a partition (KIP-664).

There are no transactions. A transactional client gets a fatal error; otherwise it would retry until its timeout.
"""

from functools import partial

from ottla.cluster.event_loop.yield_budget import YieldBudget, collect_in_pieces, map_in_pieces
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.admin import ProducerIdManager
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.topic_names import check_topic_name
from ottla.wire.messages.describe_producers import (
    DescribeProducersRequest,
    DescribeProducersResponse,
    PartitionResponse,
    ProducerState,
    TopicResponse,
)
from ottla.wire.messages.describe_transactions import (
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    TransactionState,
)
from ottla.wire.messages.init_producer_id import InitProducerIdRequest, InitProducerIdResponse
from ottla.wire.messages.list_transactions import ListTransactionsRequest, ListTransactionsResponse

EPOCH_MAX = 2**15 - 1
# The epoch of a transaction coordinator; there is none without transactions.
NO_COORDINATOR = -1
REFUSAL = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
"""Of the errors that clients expect from InitProducerId, the only one that all of them treat as fatal."""
REASON = "Ottla has no transactions: remove transactional.id; idempotent producers do not need it"


class KafkaProducers:
    """Allocates producer ids and describes the producers that write to a partition."""

    def __init__(self, ids: ProducerIdManager, partitions: ServedPartitions) -> None:
        self._ids = ids
        self._partition = partitions.find

    async def init(self, _client: Client, request: InitProducerIdRequest) -> InitProducerIdResponse:
        """Return a new id, or the next epoch for an existing one (KIP-360). Any broker can answer: without
        transactions, producers have no coordinator.
        """
        if request.transactional_id is not None:
            code = ErrorCode.INVALID_REQUEST if not request.transactional_id else REFUSAL
            return InitProducerIdResponse(error_code=code, producer_epoch=-1)
        if request.producer_id >= 0 and 0 <= request.producer_epoch < EPOCH_MAX:
            return InitProducerIdResponse(producer_id=request.producer_id, producer_epoch=request.producer_epoch + 1)
        try:
            producer_id = await self._ids.next(None)
        except OttlaError as error:
            return InitProducerIdResponse(error_code=error.code, producer_epoch=-1)
        return InitProducerIdResponse(producer_id=producer_id)

    async def describe(self, client: Client, request: DescribeProducersRequest) -> DescribeProducersResponse:
        """Answer DescribeProducers for any replica on this broker. A follower may be behind its leader."""
        topics = []
        yield_budget = YieldBudget()
        for topic in request.topics:
            found = await map_in_pieces(
                topic.partition_indexes, partial(self._producers, client.caller, topic.name), yield_budget
            )
            topics.append(TopicResponse(name=topic.name, partitions=tuple(found)))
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
                    coordinator_epoch=NO_COORDINATOR,
                )
                for producer_id, entry in partition.log.active_producers()
            ),
        )


async def list_transactions(_client: Client, _request: ListTransactionsRequest) -> ListTransactionsResponse:
    """Answer ListTransactions (KIP-664): there are none."""
    return ListTransactionsResponse()


async def describe_transactions(_client: Client, request: DescribeTransactionsRequest) -> DescribeTransactionsResponse:
    """Answer DescribeTransactions (KIP-664): every transactional id is unknown."""
    return DescribeTransactionsResponse(
        transaction_states=await collect_in_pieces(
            TransactionState(error_code=ErrorCode.TRANSACTIONAL_ID_NOT_FOUND, transactional_id=each)
            for each in request.transactional_ids
        )
    )
