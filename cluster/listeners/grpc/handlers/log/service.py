"""LogService of ottla.v1: produce, fetch, offsets and transactions."""

from typing import Any

import grpc.aio

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.listeners.grpc.caller import caller_of
from ottla.cluster.listeners.grpc.errors import abort, or_abort
from ottla.cluster.listeners.grpc.handlers.log import stream_fetch as grpc_stream_fetch
from ottla.cluster.listeners.grpc.handlers.log.fetch import GrpcFetch, isolation_of
from ottla.cluster.listeners.grpc.handlers.log.partition_errors import PartitionErrors
from ottla.cluster.listeners.grpc.handlers.log.produce import GrpcProduce
from ottla.cluster.peers.grpc_departures import until_caller_leaves
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.admin import ProducerIdManager
from ottla.cluster.services.offsets import OffsetQuery, OffsetService
from ottla.cluster.services.transactions.service import TransactionService
from ottla.errors import OttlaError
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.v1 import log_pb2 as pb
from ottla.v1 import log_pb2_grpc

DEFAULT_TRANSACTION_TIMEOUT_MS = 60_000
_SPECS = {
    pb.OFFSET_SPEC_UNSPECIFIED: OffsetQuery.TIMESTAMP,
    pb.OFFSET_SPEC_EARLIEST: OffsetQuery.EARLIEST,
    pb.OFFSET_SPEC_LATEST: OffsetQuery.LATEST,
    pb.OFFSET_SPEC_MAX_TIMESTAMP: OffsetQuery.MAX_TIMESTAMP,
}

Context = grpc.aio.ServicerContext[Any, Any]


class GrpcLog(log_pb2_grpc.LogServiceServicer):
    """Serves LogService on one listener."""

    def __init__(
        self,
        listener: str,
        produce: GrpcProduce,
        fetch: GrpcFetch,
        offsets: OffsetService,
        producer_ids: ProducerIdManager,
        transactions: TransactionService,
        errors: PartitionErrors,
    ) -> None:
        self._listener = listener
        self._produce = produce
        self._fetch = fetch
        self._offsets = offsets
        self._producer_ids = producer_ids
        self._transactions = transactions
        self._errors = errors

    def _caller(self, context: Context) -> Caller:
        return caller_of(context, self._listener)

    async def Produce(self, request: pb.ProduceRequest, context: Context) -> pb.ProduceResponse:
        """Append the records of one request."""
        return await self._produce.produce(self._caller(context), request, context.time_remaining())

    # Streams use the read/write API of grpc.aio, which the generated stubs do not declare.
    async def StreamProduce(self, _requests: object, context: Context) -> None:  # type: ignore[override]
        """Append the records of many requests on one stream."""
        await until_caller_leaves(self._produce.stream(self._caller(context), context))

    async def Fetch(self, request: pb.FetchRequest, context: Context) -> pb.FetchResponse:
        """Read records with one long poll."""
        caller = self._caller(context)
        reservation = self._fetch.unsent.reserve(caller.principal, context.peer()).release_after_task()
        return await or_abort(self._fetch.fetch(caller, request, context.time_remaining(), reservation), context)

    async def StreamFetch(self, _requests: object, context: Context) -> None:  # type: ignore[override]
        """Send the records of subscribed partitions continuously."""
        await until_caller_leaves(grpc_stream_fetch.serve(self._fetch, self._caller(context), context))

    async def ListOffsets(self, request: pb.ListOffsetsRequest, context: Context) -> pb.ListOffsetsResponse:
        """Find offsets in partitions that this node leads."""
        try:
            isolation = isolation_of(request.isolation_level)
        except OttlaError as error:
            await abort(context, error)
        if any(_SPECS.get(query.spec) is OffsetQuery.TIMESTAMP for query in request.queries):
            await self._offsets.confirm_leaders()
        response = pb.ListOffsetsResponse()
        yield_budget = YieldBudget()
        caller = self._caller(context)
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

    async def InitProducerId(self, request: pb.InitProducerIdRequest, context: Context) -> pb.InitProducerIdResponse:
        """Allocate a unique producer id, or take a transactional id over."""
        if request.transactional_id:
            timeout_ms = request.transaction_timeout_ms or DEFAULT_TRANSACTION_TIMEOUT_MS
            producer = await or_abort(
                self._transactions.init_producer(self._caller(context), request.transactional_id, timeout_ms), context
            )
            return pb.InitProducerIdResponse(producer_id=producer.producer_id, producer_epoch=producer.epoch)
        try:
            producer_id = await self._producer_ids.next(context.time_remaining())
        except OttlaError as error:
            await abort(context, error)
        return pb.InitProducerIdResponse(producer_id=producer_id, producer_epoch=0)

    async def EndTransaction(self, request: pb.EndTransactionRequest, context: Context) -> pb.EndTransactionResponse:
        """Commit or abort a transaction, and return the producer's next epoch."""
        current = ProducerIdAndEpoch(request.producer.producer_id, request.producer.producer_epoch)
        ending = self._transactions.end_transaction(
            self._caller(context), request.producer.transactional_id, current, commit=request.commit, bumps_epoch=True
        )
        producer = await or_abort(ending, context)
        return pb.EndTransactionResponse(producer_id=producer.producer_id, producer_epoch=producer.epoch)
