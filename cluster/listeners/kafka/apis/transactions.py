"""Transactions over the Kafka protocol. A request's version decides between the classic protocol and KIP-890's."""

from collections.abc import Iterator
from itertools import repeat

from msgspec.structs import asdict

from ottla.cluster.event_loop.yield_budget import YieldBudget, collect_in_pieces
from ottla.cluster.groups.topics import compiled
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.listeners.kafka.transaction_versions import ADDS_PARTITIONS_FROM, BUMPS_EPOCH_FROM, known_code
from ottla.cluster.services.groups import GroupService, TransactionalCommit
from ottla.cluster.transactions.core.records import TransactionState, by_topic
from ottla.cluster.transactions.markers import MarkerWriter
from ottla.cluster.transactions.service import TransactionService
from ottla.common.clock import Clock
from ottla.errors import ErrorCode, OttlaError
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.wire.api_keys import ApiKey
from ottla.wire.messages import add_partitions_to_txn as add
from ottla.wire.messages import describe_transactions as describe
from ottla.wire.messages import list_transactions as listing
from ottla.wire.messages import txn_offset_commit as commit
from ottla.wire.messages import write_txn_markers as write
from ottla.wire.messages.add_offsets_to_txn import AddOffsetsToTxnRequest, AddOffsetsToTxnResponse
from ottla.wire.messages.end_txn import EndTxnRequest, EndTxnResponse
from ottla.wire.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)

_STATES = frozenset({*(state.label for state in TransactionState), "Dead", "PrepareEpochFence"})
"""The states that a filter may name. Kafka has two more than Ottla, which it never stores."""


class KafkaTransactions:
    """Answers the requests to transaction coordinators, and those of `kafka-transactions`."""

    def __init__(
        self, transactions: TransactionService, groups: GroupService, markers: MarkerWriter, clock: Clock
    ) -> None:
        self._groups = groups
        self._transactions = transactions
        self._markers = markers
        self._clock = clock

    async def add_partitions(
        self, client: Client, request: add.AddPartitionsToTxnRequest
    ) -> add.AddPartitionsToTxnResponse:
        """Answer AddPartitionsToTxn."""
        producer = ProducerIdAndEpoch(request.v3_and_below_producer_id, request.v3_and_below_producer_epoch)
        transactional_id, topics = request.v3_and_below_transactional_id, request.v3_and_below_topics
        partitions = await collect_in_pieces((topic.name, index) for topic in topics for index in topic.partitions)
        try:
            errors = await self._transactions.add_partitions(client.caller, transactional_id, producer, partitions)
            others = ErrorCode.OPERATION_NOT_ATTEMPTED if any(errors) else ErrorCode.NONE
        except OttlaError as error:
            errors, others = [], known_code(error.code, ApiKey.ADD_PARTITIONS_TO_TXN, client.api_version)
        codes = (others if error is None else error.code for error in errors)

        def result(index: int) -> add.AddPartitionsToTxnPartitionResult:
            return add.AddPartitionsToTxnPartitionResult(
                partition_index=index, partition_error_code=next(codes, others)
            )

        results, yield_budget = [], YieldBudget()
        for topic in topics:
            await yield_budget.pause()
            by_partition = await collect_in_pieces(map(result, topic.partitions), yield_budget)
            results.append(add.AddPartitionsToTxnTopicResult(name=topic.name, results_by_partition=by_partition))
        return add.AddPartitionsToTxnResponse(results_by_topic_v3_and_below=tuple(results))

    async def add_offsets(self, client: Client, request: AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse:
        """Answer AddOffsetsToTxn."""
        producer = ProducerIdAndEpoch(request.producer_id, request.producer_epoch)
        try:
            await self._transactions.add_offsets(client.caller, request.transactional_id, producer, request.group_id)
        except OttlaError as error:
            return AddOffsetsToTxnResponse(
                error_code=known_code(error.code, ApiKey.ADD_OFFSETS_TO_TXN, client.api_version)
            )
        return AddOffsetsToTxnResponse()

    async def commit_offsets(
        self, client: Client, request: commit.TxnOffsetCommitRequest
    ) -> commit.TxnOffsetCommitResponse:
        """Answer TxnOffsetCommit."""
        adds_partitions = client.api_version >= ADDS_PARTITIONS_FROM[ApiKey.TXN_OFFSET_COMMIT]
        producer = ProducerIdAndEpoch(request.producer_id, request.producer_epoch)
        codes: Iterator[ErrorCode]
        try:
            transaction = self._transactions.transaction(
                client.caller, "TxnOffsetCommit", request.transactional_id, adds_partitions=adds_partitions
            )
            response = await self._groups.commit(
                client.caller, await _offset_commit(request), TransactionalCommit(transaction, producer)
            )
            codes = (ErrorCode(partition.error_code) for topic in response.topics for partition in topic.partitions)
        except OttlaError as error:
            codes = repeat(error.code)

        def result(offset: commit.TxnOffsetCommitRequestPartition) -> commit.TxnOffsetCommitResponsePartition:
            code = known_code(next(codes), ApiKey.TXN_OFFSET_COMMIT, client.api_version)
            return commit.TxnOffsetCommitResponsePartition(partition_index=offset.partition_index, error_code=code)

        topics, yield_budget = [], YieldBudget()
        for topic in request.topics:
            await yield_budget.pause()
            partitions = await collect_in_pieces(map(result, topic.partitions), yield_budget)
            topics.append(commit.TxnOffsetCommitResponseTopic(name=topic.name, partitions=partitions))
        return commit.TxnOffsetCommitResponse(topics=tuple(topics))

    async def end(self, client: Client, request: EndTxnRequest) -> EndTxnResponse:
        """Answer EndTxn."""
        try:
            producer_id, epoch = await self._transactions.end_transaction(
                client.caller,
                request.transactional_id,
                ProducerIdAndEpoch(request.producer_id, request.producer_epoch),
                commit=request.committed,
                bumps_epoch=client.api_version >= BUMPS_EPOCH_FROM,
            )
        except OttlaError as error:
            return EndTxnResponse(error_code=known_code(error.code, ApiKey.END_TXN, client.api_version))
        return EndTxnResponse(producer_id=producer_id, producer_epoch=epoch)

    async def write_markers(
        self, client: Client, request: write.WriteTxnMarkersRequest
    ) -> write.WriteTxnMarkersResponse:
        """Answer WriteTxnMarkers, with which an operator aborts a hanging transaction. Only coordinators commit."""
        results, yield_budget = [], YieldBudget()
        for marker in request.markers:
            topics = []
            for topic in marker.topics:
                partitions = []
                for index in topic.partition_indexes:
                    code = await self._abort(client, marker, topic.name, index)
                    partitions.append(write.WritableTxnMarkerPartitionResult(partition_index=index, error_code=code))
                    await yield_budget.pause()
                topics.append(write.WritableTxnMarkerTopicResult(name=topic.name, partitions=tuple(partitions)))
                await yield_budget.pause()
            results.append(write.WritableTxnMarkerResult(producer_id=marker.producer_id, topics=tuple(topics)))
            await yield_budget.pause()
        return write.WriteTxnMarkersResponse(markers=tuple(results))

    async def _abort(self, client: Client, marker: write.WritableTxnMarker, topic: str, index: int) -> ErrorCode:
        if marker.transaction_result:
            return ErrorCode.INVALID_REQUEST
        producer = ProducerIdAndEpoch(marker.producer_id, marker.producer_epoch)
        try:
            await self._markers.abort_hanging(client.caller, topic, index, producer)
        except OttlaError as error:
            return error.code
        return ErrorCode.NONE

    async def describe_transactions(
        self, client: Client, request: describe.DescribeTransactionsRequest
    ) -> describe.DescribeTransactionsResponse:
        """Answer DescribeTransactions (KIP-664). A repeated id is answered once, since its answer may be large."""

        def described(transactional_id: str) -> describe.TransactionState:
            try:
                metadata = self._transactions.describe(client.caller, transactional_id)
            except OttlaError as error:
                return describe.TransactionState(transactional_id=transactional_id, error_code=error.code)
            topics = by_topic(metadata.partitions).items()
            return describe.TransactionState(
                transactional_id=transactional_id,
                transaction_state=metadata.state.label,
                transaction_timeout_ms=metadata.timeout_ms,
                transaction_start_time_ms=metadata.start_ms,
                producer_id=metadata.producer.producer_id,
                producer_epoch=metadata.producer.epoch,
                topics=tuple(describe.TopicData(topic=topic, partitions=tuple(indexes)) for topic, indexes in topics),
            )

        states = await collect_in_pieces(map(described, dict.fromkeys(request.transactional_ids)))
        return describe.DescribeTransactionsResponse(transaction_states=states)

    async def list_transactions(
        self, client: Client, request: listing.ListTransactionsRequest
    ) -> listing.ListTransactionsResponse:
        """Answer ListTransactions (KIP-664, KIP-994, KIP-1152)."""
        try:
            pattern = compiled(request.transactional_id_pattern) if request.transactional_id_pattern else None
            transactions = await self._transactions.list_all(client.caller)
        except OttlaError as error:
            return listing.ListTransactionsResponse(error_code=error.code)
        states, producer_ids = dict.fromkeys(request.state_filters), set(request.producer_id_filters)
        matches, yield_budget = [], YieldBudget()
        for name, metadata in transactions.items():
            await yield_budget.pause()
            state, producer_id = metadata.state.label, metadata.producer.producer_id
            if (
                (not states or state in states)
                and (not producer_ids or producer_id in producer_ids)
                and (request.duration_filter < 0 or self._clock.wall_ms() - metadata.start_ms > request.duration_filter)
                and (pattern is None or pattern.fullmatch(name))
            ):
                matches.append(
                    listing.TransactionState(transactional_id=name, producer_id=producer_id, transaction_state=state)
                )
        unknown = await collect_in_pieces(state for state in states if state not in _STATES)
        return listing.ListTransactionsResponse(unknown_state_filters=unknown, transaction_states=tuple(matches))


async def _offset_commit(request: commit.TxnOffsetCommitRequest) -> OffsetCommitRequest:
    topics, yield_budget = [], YieldBudget()
    for topic in request.topics:
        await yield_budget.pause()
        offsets = (OffsetCommitRequestPartition(**asdict(offset)) for offset in topic.partitions)
        topics.append(
            OffsetCommitRequestTopic(name=topic.name, partitions=await collect_in_pieces(offsets, yield_budget))
        )
    return OffsetCommitRequest(
        group_id=request.group_id,
        generation_id_or_member_epoch=request.generation_id_or_member_epoch,
        member_id=request.member_id,
        group_instance_id=request.group_instance_id,
        topics=tuple(topics),
    )
