"""Offsets of partitions: ListOffsets, OffsetForLeaderEpoch, DeleteRecords."""

from functools import partial

from ottla.cluster.event_loop.yield_budget import YieldBudget, collect_in_pieces, map_in_pieces
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.listeners.kafka.transaction_versions import isolation_of
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.delete_records import DeleteRecordsService, RecordsToDelete
from ottla.cluster.services.fetch import Isolation
from ottla.cluster.services.offsets import OffsetQuery, OffsetService
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.errors import ErrorCode, OttlaError
from ottla.wire.messages.delete_records import (
    DeleteRecordsPartitionResult,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopicResult,
)
from ottla.wire.messages.list_offsets import (
    ListOffsetsPartition,
    ListOffsetsPartitionResponse,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
)
from ottla.wire.messages.offset_for_leader_epoch import (
    EpochEndOffset,
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition,
    OffsetForLeaderTopicResult,
)

# The timestamps with a special meaning (KIP-79, KIP-734, KIP-405, KIP-1005).
_SPECS = {
    -1: OffsetQuery.LATEST,
    -2: OffsetQuery.EARLIEST,
    -3: OffsetQuery.MAX_TIMESTAMP,
    -4: OffsetQuery.EARLIEST_LOCAL,
    -5: OffsetQuery.LATEST_TIERED,
}
# From this version on, clients know the error OFFSET_NOT_AVAILABLE (KIP-207).
OFFSET_NOT_AVAILABLE_FROM = 5
DELETION_WAIT_MAX_S = 60.0


class KafkaOffsets:
    """Answers ListOffsets, OffsetForLeaderEpoch and DeleteRecords."""

    def __init__(self, offsets: OffsetService, deletes: DeleteRecordsService, partitions: ServedPartitions) -> None:
        self._offsets = offsets
        self._deletes = deletes
        self._partition = partitions.find

    async def list_offsets(self, client: Client, request: ListOffsetsRequest) -> ListOffsetsResponse:
        """Answer ListOffsets."""
        if any(partition.timestamp >= 0 for topic in request.topics for partition in topic.partitions):
            await self._offsets.confirm_leaders()
        topics = []
        yield_budget = YieldBudget()
        for topic in request.topics:
            partitions = []
            for query in topic.partitions:
                await yield_budget.pause()
                partitions.append(await self._find(client, topic.name, query, isolation_of(request.isolation_level)))
            topics.append(ListOffsetsTopicResponse(name=topic.name, partitions=tuple(partitions)))
        return ListOffsetsResponse(topics=tuple(topics))

    async def _find(
        self, client: Client, topic: str, query: ListOffsetsPartition, isolation: Isolation
    ) -> ListOffsetsPartitionResponse:
        index = query.partition_index
        try:
            self._partition(client.caller, "ListOffsets", topic, index).check_epoch(query.current_leader_epoch)
        except OttlaError as error:
            return ListOffsetsPartitionResponse(partition_index=index, error_code=error.code)
        if query.timestamp < min(_SPECS):
            return ListOffsetsPartitionResponse(partition_index=index, error_code=ErrorCode.UNSUPPORTED_VERSION)
        spec = _SPECS.get(query.timestamp, OffsetQuery.TIMESTAMP)
        result = await self._offsets.find(client.caller, topic, index, spec, query.timestamp, isolation)
        if result.error is not None:
            code = result.error.code
            if code is ErrorCode.LEADER_NOT_AVAILABLE and client.api_version >= OFFSET_NOT_AVAILABLE_FROM:
                code = ErrorCode.OFFSET_NOT_AVAILABLE
            elif code is ErrorCode.KAFKA_STORAGE_ERROR:
                # Not all clients retry a lookup after that error.
                code = ErrorCode.NOT_LEADER_OR_FOLLOWER if result.error.retriable else code
            return ListOffsetsPartitionResponse(partition_index=index, error_code=code)
        return ListOffsetsPartitionResponse(
            partition_index=index,
            timestamp=result.timestamp_ms,
            offset=result.offset,
            leader_epoch=result.leader_epoch if result.offset >= 0 else -1,
        )

    async def for_leader_epoch(
        self, client: Client, request: OffsetForLeaderEpochRequest
    ) -> OffsetForLeaderEpochResponse:
        """Answer OffsetForLeaderEpoch with the end offsets of leader epochs (KIP-320)."""
        topics = []
        yield_budget = YieldBudget()
        for topic in request.topics:
            ends = await map_in_pieces(
                topic.partitions, partial(self._epoch_end, client.caller, topic.topic), yield_budget
            )
            topics.append(OffsetForLeaderTopicResult(topic=topic.topic, partitions=tuple(ends)))
        return OffsetForLeaderEpochResponse(topics=tuple(topics))

    def _epoch_end(self, caller: Caller, topic: str, query: OffsetForLeaderPartition) -> EpochEndOffset:
        try:
            partition = self._partition(caller, "OffsetForLeaderEpoch", topic, query.partition)
            partition.require_leader()
            partition.check_epoch(query.current_leader_epoch)
            partition.log.state.require_complete()
        except OttlaError as error:
            return EpochEndOffset(partition=query.partition, error_code=error.code)
        epoch_end = partition.log.end_offset_for_epoch(query.leader_epoch)
        return EpochEndOffset(
            partition=query.partition,
            leader_epoch=epoch_end.epoch,
            # The result is not limited to the high watermark: that of a new leader may be below what consumers have
            # read already. They would interpret it as a truncation and read those records again.
            end_offset=epoch_end.end_offset,
        )

    async def delete_records(self, client: Client, request: DeleteRecordsRequest) -> DeleteRecordsResponse:
        """Answer DeleteRecords (KIP-107)."""
        requested = await collect_in_pieces(
            RecordsToDelete(topic.name, partition.partition_index, partition.offset)
            for topic in request.topics
            for partition in topic.partitions
        )
        timeout_s = min(request.timeout_ms / 1000, DELETION_WAIT_MAX_S)
        outcomes = iter(await self._deletes.delete_all(client.caller, requested, timeout_s))
        topics, yield_budget = [], YieldBudget()
        for topic in request.topics:
            results = (
                DeleteRecordsPartitionResult(
                    partition_index=partition.partition_index,
                    low_watermark=outcome.log_start_offset,
                    error_code=ErrorCode.NONE if outcome.error is None else outcome.error.code,
                )
                for partition, outcome in zip(topic.partitions, outcomes, strict=False)
            )
            partitions = await collect_in_pieces(results, yield_budget)
            topics.append(DeleteRecordsTopicResult(name=topic.name, partitions=partitions))
        return DeleteRecordsResponse(topics=tuple(topics))
