"""Sends the requests of AdminService to the right nodes."""

from collections.abc import Callable

import grpc.aio

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import BrokerError, NoBrokerError
from ottla.client.retrying import retry_while_unavailable
from ottla.v1 import admin_pb2 as pb
from ottla.v1 import admin_pb2_grpc

TIMEOUT_S = 15.0
QUORUM_TIMEOUT_S = 40.0
STORE_TIMEOUT_S = 300.0
REPAIR_TIMEOUT_S = 600.0
"""A repair rewrites a whole segment."""

type Method[Request, Reply] = Callable[
    [admin_pb2_grpc.AdminServiceAsyncStub], grpc.aio.UnaryUnaryMultiCallable[Request, Reply]
]


class AdminCalls:
    """Raises BrokerError if the cluster rejects a request, and NoBrokerError if no node responds."""

    def __init__(self, view: ClusterView) -> None:
        self.view = view

    async def ask[Request, Reply](
        self, method: Method[Request, Reply], request: Request, timeout_s: float = TIMEOUT_S, node_id: int | None = None
    ) -> Reply:
        """Return the reply of the first node that responds, or of `node_id`."""
        self.view.check_cluster()
        try:
            return await self.view.call(
                lambda stub, timeout: method(stub)(request, timeout=timeout), timeout_s=timeout_s, node_id=node_id
            )
        except grpc.aio.AioRpcError as error:
            raise BrokerError.of_call(error) from error

    async def ask_node[Request, Reply](self, method: Method[Request, Reply], request: Request, node_id: int) -> Reply:
        """Look up the address of a node, and return its reply."""
        if node_id not in self.view.addresses:
            await self.view.refresh([])
        self.view.channel_to(node_id)
        return await self.ask(method, request, node_id=node_id)

    async def ask_all[Request, Reply](self, method: Method[Request, Reply], request: Request) -> list[Reply]:
        """Return the replies of all brokers that are not fenced."""

        async def ask_once() -> list[Reply]:
            brokers = (await self.ask(lambda stub: stub.DescribeCluster, pb.DescribeClusterRequest())).brokers
            return [await self.ask(method, request, node_id=broker.node_id) for broker in brokers if not broker.fenced]

        await self.view.refresh([])
        return await retry_while_unavailable(self.view, [], ask_once)

    async def leader(self, topic: str, partition: int) -> int:
        """Return the node that leads a partition."""
        await self.view.refresh([topic])
        if (node_id := self.view.leader(topic, partition).node_id) < 0:
            if topic not in self.view.topics and topic in self.view.errors:
                raise self.view.errors[topic]
            is_known = topic in self.view.topics and partition < len(self.view.topics[topic].leaders)
            raise NoBrokerError(
                f"{topic}-{partition} {'has no leader at the moment' if is_known else 'does not exist'}"
            )
        return node_id
