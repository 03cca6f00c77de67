"""LogService of ottla.v1: produce, fetch, offsets and transactions."""

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.listeners.grpc.calls import Call, Stream
from ottla.cluster.listeners.grpc.handlers.log import stream_fetch as grpc_stream_fetch
from ottla.cluster.listeners.grpc.handlers.log.fetch import GrpcFetch, isolation_of
from ottla.cluster.listeners.grpc.handlers.log.partition_errors import PartitionErrors
from ottla.cluster.listeners.grpc.handlers.log.produce import GrpcProduce
from ottla.cluster.services.offsets import OffsetQuery, OffsetService
from ottla.cluster.services.producer_ids import ProducerIdManager
from ottla.cluster.transactions.service import TransactionService
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.v1 import log_pb2 as pb

DEFAULT_TRANSACTION_TIMEOUT_MS = 60_000
_SPECS = {
    pb.OFFSET_SPEC_UNSPECIFIED: OffsetQuery.TIMESTAMP,
    pb.OFFSET_SPEC_EARLIEST: OffsetQuery.EARLIEST,
    pb.OFFSET_SPEC_LATEST: OffsetQuery.LATEST,
    pb.OFFSET_SPEC_MAX_TIMESTAMP: OffsetQuery.MAX_TIMESTAMP,
}


class GrpcLog:
    """Serves LogService on one listener."""

    def __init__(
        self,
        produce: GrpcProduce,
        fetch: GrpcFetch,
        offsets: OffsetService,
        producer_ids: ProducerIdManager,
        transactions: TransactionService,
        errors: PartitionErrors,
    ) -> None:
        self._produce = produce
        self._fetch = fetch
        self._offsets = offsets
        self._producer_ids = producer_ids
        self._transactions = transactions
        self._errors = errors

    async def Produce(self, request: pb.ProduceRequest, call: Call) -> pb.ProduceResponse:
        """Append the records of one request."""
        return await self._produce.produce(call.caller, request, call.time_remaining())

    async def StreamProduce(self, stream: Stream[pb.StreamProduceRequest, pb.StreamProduceResponse]) -> None:
        """Append the records of many requests on one stream."""
        await self._produce.stream(stream.caller, stream)

    async def Fetch(self, request: pb.FetchRequest, call: Call) -> pb.FetchResponse:
        """Read records with one long poll."""
        caller = call.caller
        reservation = self._fetch.unsent.reserve(caller.principal, call.peer()).release_after_task()
        return await self._fetch.fetch(caller, request, call.time_remaining(), reservation)

    async def StreamFetch(self, stream: Stream[pb.StreamFetchRequest, pb.StreamFetchResponse]) -> None:
        """Send the records of subscribed partitions continuously."""
        await grpc_stream_fetch.serve(self._fetch, stream.caller, stream)

    async def ListOffsets(self, request: pb.ListOffsetsRequest, call: Call) -> pb.ListOffsetsResponse:
        """Find offsets in partitions that this node leads."""
        isolation = isolation_of(request.isolation_level)
        if any(_SPECS.get(query.spec) is OffsetQuery.TIMESTAMP for query in request.queries):
            await self._offsets.confirm_leaders()
        response = pb.ListOffsetsResponse()
        yield_budget = YieldBudget()
        caller = call.caller
        for query in request.queries:
            await yield_budget.pause()
            result = await self._offsets.find(
                caller, query.topic, query.partition, _SPECS.get(query.spec), query.timestamp_ms, isolation
            )
            response.offsets.add(
                topic=query.topic,
                partition=query.partition,
                error=None if result.error is None else self._errors.to_proto(result.error),
                offset=result.offset,
                timestamp_ms=result.timestamp_ms,
                leader_epoch=result.leader_epoch,
            )
        return response

    async def InitProducerId(self, request: pb.InitProducerIdRequest, call: Call) -> pb.InitProducerIdResponse:
        """Allocate a unique producer id, or take a transactional id over."""
        if request.transactional_id:
            timeout_ms = request.transaction_timeout_ms or DEFAULT_TRANSACTION_TIMEOUT_MS
            producer = await self._transactions.init_producer(call.caller, request.transactional_id, timeout_ms)
            return pb.InitProducerIdResponse(producer_id=producer.producer_id, producer_epoch=producer.epoch)
        producer_id = await self._producer_ids.next(call.time_remaining())
        return pb.InitProducerIdResponse(producer_id=producer_id, producer_epoch=0)

    async def EndTransaction(self, request: pb.EndTransactionRequest, call: Call) -> pb.EndTransactionResponse:
        """Commit or abort a transaction, and return the producer's next epoch."""
        current = ProducerIdAndEpoch(request.producer.producer_id, request.producer.producer_epoch)
        producer = await self._transactions.end_transaction(
            call.caller, request.producer.transactional_id, current, commit=request.commit, bumps_epoch=True
        )
        return pb.EndTransactionResponse(producer_id=producer.producer_id, producer_epoch=producer.epoch)
