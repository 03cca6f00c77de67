"""AdminService's methods for transactions."""

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.listeners.grpc.calls import Call
from ottla.cluster.transactions.admin import TransactionAdminService
from ottla.cluster.transactions.core.records import TransactionMetadata
from ottla.cluster.transactions.core.requests import AbortTransaction
from ottla.cluster.transactions.open_transactions import OpenTransaction, OpenTransactionService
from ottla.common.clock import Clock
from ottla.records.transactions import ProducerIdAndEpoch
from ottla.v1 import admin_pb2 as pb


class GrpcTransactions:
    """Describes and aborts transactions, by their ids or in their partitions."""

    def __init__(self, ids: TransactionAdminService, partitions: OpenTransactionService, clock: Clock) -> None:
        self._ids = ids
        self._partitions = partitions
        self._clock = clock

    async def ListTransactions(self, _request: pb.ListTransactionsRequest, call: Call) -> pb.ListTransactionsResponse:
        """List the transactional ids that this node coordinates."""
        listed = await self._ids.list_transactions(call.caller)
        response = pb.ListTransactionsResponse()
        async for name, metadata in in_slices(listed.items()):
            response.transactions.append(self._transaction_message(name, metadata))
        return response

    async def DescribeTransaction(
        self, request: pb.DescribeTransactionRequest, call: Call
    ) -> pb.DescribeTransactionResponse:
        """Describe a transactional id with the partitions of its open transaction."""
        name = request.transactional_id
        metadata = await self._ids.describe_transaction(call.caller, name)
        response = pb.DescribeTransactionResponse(transaction=self._transaction_message(name, metadata))
        async for topic, index in in_slices(metadata.partitions):
            response.transaction.partitions.add(topic=topic, partition=index)
        return response

    def _transaction_message(self, name: str, metadata: TransactionMetadata) -> pb.DescribedTransaction:
        return pb.DescribedTransaction(
            transactional_id=name,
            state=metadata.state.label,
            producer_id=metadata.producer.producer_id,
            producer_epoch=metadata.producer.epoch,
            timeout_ms=metadata.timeout_ms,
            start_ms=metadata.start_ms,
            age_ms=metadata.age_ms(self._clock.wall_ms()),
        )

    async def AbortTransaction(self, request: pb.AbortTransactionRequest, call: Call) -> pb.AbortTransactionResponse:
        """Abort a transaction through its coordinator."""
        producer = ProducerIdAndEpoch(request.producer_id, request.producer_epoch)
        abort = AbortTransaction(request.transactional_id, producer, request.start_ms)
        await self._ids.abort_transaction(call.caller, abort)
        return pb.AbortTransactionResponse()

    async def FindHangingTransactions(
        self, _request: pb.FindHangingTransactionsRequest, call: Call
    ) -> pb.FindHangingTransactionsResponse:
        """Check the partitions that this node leads."""
        hanging = await self._partitions.find_hanging(call.caller)
        return pb.FindHangingTransactionsResponse(
            transactions=[_open(transaction) async for transaction in in_slices(hanging)]
        )

    async def AbortHangingTransaction(
        self, request: pb.AbortHangingTransactionRequest, call: Call
    ) -> pb.AbortHangingTransactionResponse:
        """Abort a hanging transaction in a partition that this node leads."""
        position = request.topic, request.partition, request.start_offset
        await self._partitions.abort_if_hanging(call.caller, *position)
        return pb.AbortHangingTransactionResponse()

    async def DescribeGroupPositions(
        self, request: pb.DescribeGroupPositionsRequest, call: Call
    ) -> pb.DescribeGroupPositionsResponse:
        """Tell what follows a group's offsets."""
        offsets = {
            (position.topic, position.partition): position.offset async for position in in_slices(request.positions)
        }
        describing = self._partitions.describe_positions(call.caller, request.group_id, offsets)
        response = pb.DescribeGroupPositionsResponse()
        async for (topic, index), (offset, transaction) in in_slices((await describing).items()):
            waits_for = None if transaction is None else _open(transaction)
            response.positions.add(topic=topic, partition=index, next_record_offset=offset, waits_for=waits_for)
        return response


def _open(transaction: OpenTransaction) -> pb.OpenTransaction:
    return pb.OpenTransaction(
        topic=transaction.key.topic,
        partition=transaction.key.partition,
        start_offset=transaction.first_offset,
        producer_id=transaction.key.producer_id if transaction.shows_producer else -1,
        transactional_id=transaction.transactional_id,
        age_ms=transaction.age_ms,
        hanging=transaction.is_hanging,
    )
