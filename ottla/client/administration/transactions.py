"""Requests about transactions."""

from collections.abc import Mapping

from ottla.client.administration.calls import AdminCalls
from ottla.v1 import admin_pb2 as pb


async def transactions(calls: AdminCalls) -> list[pb.DescribedTransaction]:
    replies = await calls.ask_all(lambda stub: stub.ListTransactions, pb.ListTransactionsRequest())
    by_id = {listed.transactional_id: listed for reply in replies for listed in reply.transactions}
    return sorted(by_id.values(), key=lambda listed: (-listed.age_ms, listed.transactional_id))


async def hanging_transactions(calls: AdminCalls) -> list[pb.OpenTransaction]:
    replies = await calls.ask_all(lambda stub: stub.FindHangingTransactions, pb.FindHangingTransactionsRequest())
    hanging = (transaction for reply in replies for transaction in reply.transactions)
    return sorted(hanging, key=lambda transaction: (transaction.topic, transaction.partition))


async def group_positions(
    calls: AdminCalls, node_id: int, group_id: str, offsets: Mapping[tuple[str, int], int]
) -> list[pb.DescribedGroupPosition]:
    request = pb.DescribeGroupPositionsRequest(group_id=group_id)
    for (topic, partition), offset in offsets.items():
        request.positions.add(topic=topic, partition=partition, offset=offset)
    reply = await calls.ask_node(lambda stub: stub.DescribeGroupPositions, request, node_id)
    return list(reply.positions)
