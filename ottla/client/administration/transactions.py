"""Requests about transactions."""

from collections.abc import Mapping

from ottla.client.administration.calls import AdminCalls
from ottla.v1 import admin_pb2 as pb


async def transactions(calls: AdminCalls) -> list[pb.DescribedTransaction]:
    replies = await calls.ask_all(lambda stub: stub.ListTransactions, pb.ListTransactionsRequest())
    by_id = {listed.transactional_id: listed for reply in replies for listed in reply.transactions}
    return sorted(by_id.values(), key=lambda listed: (-listed.age_ms, listed.transactional_id))


async def describe_transaction(calls: AdminCalls, transactional_id: str) -> pb.DescribedTransaction:
    request = pb.DescribeTransactionRequest(transactional_id=transactional_id)
    return (await calls.ask(lambda stub: stub.DescribeTransaction, request)).transaction


async def abort_transaction(calls: AdminCalls, transaction: pb.DescribedTransaction) -> None:
    request = pb.AbortTransactionRequest(
        transactional_id=transaction.transactional_id,
        producer_id=transaction.producer_id,
        producer_epoch=transaction.producer_epoch,
        start_ms=transaction.start_ms,
    )
    await calls.ask(lambda stub: stub.AbortTransaction, request)


async def hanging_transactions(calls: AdminCalls) -> list[pb.OpenTransaction]:
    replies = await calls.ask_all(lambda stub: stub.FindHangingTransactions, pb.FindHangingTransactionsRequest())
    hanging = (transaction for reply in replies for transaction in reply.transactions)
    return sorted(hanging, key=lambda transaction: (transaction.topic, transaction.partition))


async def abort_hanging_transaction(calls: AdminCalls, topic: str, partition: int, start_offset: int) -> None:
    request = pb.AbortHangingTransactionRequest(topic=topic, partition=partition, start_offset=start_offset)
    leader = await calls.leader(topic, partition)
    await calls.ask(lambda stub: stub.AbortHangingTransaction, request, node_id=leader)


async def group_positions(
    calls: AdminCalls, node_id: int, group_id: str, offsets: Mapping[tuple[str, int], int]
) -> list[pb.DescribedGroupPosition]:
    request = pb.DescribeGroupPositionsRequest(group_id=group_id)
    for (topic, partition), offset in offsets.items():
        request.positions.add(topic=topic, partition=partition, offset=offset)
    reply = await calls.ask_node(lambda stub: stub.DescribeGroupPositions, request, node_id)
    return list(reply.positions)
