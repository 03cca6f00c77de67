"""What all parts of `Admin` share: finding a node, and calling its admin service."""

from collections.abc import Awaitable, Callable
from typing import Protocol, TypeVar

import grpc.aio

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import BrokerError, NoBrokerError
from ottla.v1 import admin_pb2_grpc, common_pb2

TIMEOUT_S = 15.0

Reply = TypeVar("Reply")


class AdminBase:
    """Sends the requests of `Admin`, and turns a failed call into BrokerError or NoBrokerError."""

    _view: ClusterView

    async def _find(self, node_id: int) -> None:
        """Look up the address of a node. Raises NoBrokerError."""
        if node_id not in self._view.addresses:
            await self._view.refresh([])
        self._view.channel_to(node_id)

    async def _leader(self, topic: str, partition: int) -> int:
        await self._view.refresh([topic])
        if (node_id := self._view.leader(topic, partition).node_id) < 0:
            if topic not in self._view.topics and topic in self._view.errors:
                raise self._view.errors[topic]
            is_known = topic in self._view.topics and partition < len(self._view.topics[topic].leaders)
            raise NoBrokerError(
                f"{topic}-{partition} {'has no leader at the moment' if is_known else 'does not exist'}"
            )
        return node_id

    async def _ask(
        self,
        attempt: Callable[["admin_pb2_grpc.AdminServiceAsyncStub", float], Awaitable[Reply]],
        timeout_s: float = TIMEOUT_S,
        node_id: int | None = None,
    ) -> Reply:
        self._view.check_cluster()
        try:
            return await self._view.call(attempt, timeout_s=timeout_s, node_id=node_id)
        except grpc.aio.AioRpcError as error:
            raise BrokerError.of_call(error) from error


class _HasError(Protocol):
    @property
    def error(self) -> common_pb2.Error: ...


def raise_error(response: _HasError) -> None:
    """Raise BrokerError if a response, or a part of one, has an error."""
    if response.error.code or response.error.message:
        raise BrokerError(response.error)
