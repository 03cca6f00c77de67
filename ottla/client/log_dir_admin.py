"""Administration of the nodes' data directories: their logs, stray logs, and damage."""

from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

import grpc.aio

from ottla.client.cluster_view import ClusterView
from ottla.client.errors import BrokerError, NoBrokerError
from ottla.v1 import admin_pb2 as pb
from ottla.v1 import admin_pb2_grpc

TIMEOUT_S = 15.0
REPAIR_TIMEOUT_S = 600.0
"""A repair rewrites a whole segment."""

Reply = TypeVar("Reply")


class LogDirAdmin:
    """Methods of `Admin` that concern one node. Each raises BrokerError if the node rejects the request, and
    NoBrokerError if it does not respond.
    """

    _view: ClusterView

    async def log_dir(self, node_id: int, topics: Sequence[str] = ()) -> pb.DescribeLogDirsResponse:
        """Describe the logs in a node's data directory, of the named topics or all."""
        await self._view.refresh([])
        request = pb.DescribeLogDirsRequest(topics=topics)
        return await self._ask(lambda stub, timeout: stub.DescribeLogDirs(request, timeout=timeout), node_id=node_id)

    async def read_stray_log(self, node_id: int, folder: str, offset: int) -> bytes:
        """Read record batches of a stray log, starting with the one that contains `offset`. Returns b"" at the end.
        `log_dir` lists a node's stray logs.
        """
        await self._find(node_id)
        request = pb.ReadStrayLogRequest(folder=folder, offset=offset)
        reply = await self._ask(lambda stub, timeout: stub.ReadStrayLog(request, timeout=timeout), node_id=node_id)
        return reply.batches

    async def delete_stray_log(self, node_id: int, folder: str) -> None:
        """Permanently delete a stray log of a node."""
        await self._find(node_id)
        request = pb.DeleteStrayLogRequest(folder=folder)
        await self._ask(lambda stub, timeout: stub.DeleteStrayLog(request, timeout=timeout), node_id=node_id)

    async def start_scrub(self, node_id: int) -> pb.ScrubResponse:
        """Make a node read all its logs now, to find damage. A scrub that is running begins again."""
        await self._find(node_id)
        request = pb.ScrubRequest(start=True)
        return await self._ask(lambda stub, timeout: stub.Scrub(request, timeout=timeout), node_id=node_id)

    async def scrub_progress(self, node_id: int) -> pb.ScrubResponse:
        """Describe the current or the last scrub of a node."""
        await self._find(node_id)
        request = pb.ScrubRequest()
        return await self._ask(lambda stub, timeout: stub.Scrub(request, timeout=timeout), node_id=node_id)

    async def accept_loss(self, topic: str, partition: int, first_offset: int, last_offset: int) -> None:
        """Give up damaged records of which no replica has an intact copy, so that consumers skip them.

        The offsets must be exactly those of a damaged range that `log_dir` lists for the partition's leader.
        """
        request = pb.AcceptLossRequest(
            topic=topic, partition=partition, first_offset=first_offset, last_offset=last_offset
        )
        leader = await self._leader(topic, partition)
        await self._ask(lambda stub, timeout: stub.AcceptLoss(request, timeout=timeout), REPAIR_TIMEOUT_S, leader)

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
