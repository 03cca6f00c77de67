"""Administration of the nodes' data directories: their logs, stray logs, and damage."""

from collections.abc import Sequence

from ottla.client.admin_base import AdminBase
from ottla.v1 import admin_pb2 as pb

REPAIR_TIMEOUT_S = 600.0
"""A repair rewrites a whole segment."""


class LogDirAdmin(AdminBase):
    """Methods of `Admin` that concern one node. Each raises BrokerError if the node rejects the request, and
    NoBrokerError if it does not respond.
    """

    async def log_dir(self, node_id: int, topics: Sequence[str] = ()) -> pb.DescribeLogDirsResponse:
        """Describe the logs in a node's data directory.

        Args:
            node_id: The id of the node.
            topics: The topics; by default all.
        """
        await self._view.refresh([])
        request = pb.DescribeLogDirsRequest(topics=topics)
        return await self._ask(lambda stub, timeout: stub.DescribeLogDirs(request, timeout=timeout), node_id=node_id)

    async def read_stray_log(self, node_id: int, folder: str, offset: int) -> bytes:
        """Read record batches of a stray log.

        Args:
            node_id: The id of the node.
            folder: The stray log's folder, as `log_dir` lists it.
            offset: An offset in the first batch to return.

        Returns:
            The encoded batches; empty at the end.
        """
        await self._find(node_id)
        request = pb.ReadStrayLogRequest(folder=folder, offset=offset)
        reply = await self._ask(lambda stub, timeout: stub.ReadStrayLog(request, timeout=timeout), node_id=node_id)
        return reply.batches

    async def delete_stray_log(self, node_id: int, folder: str) -> None:
        """Permanently delete a stray log of a node.

        Args:
            node_id: The id of the node.
            folder: The stray log's folder, as `log_dir` lists it.
        """
        await self._find(node_id)
        request = pb.DeleteStrayLogRequest(folder=folder)
        await self._ask(lambda stub, timeout: stub.DeleteStrayLog(request, timeout=timeout), node_id=node_id)

    async def start_scrub(self, node_id: int) -> pb.ScrubResponse:
        """Make a node read all its logs now, to find damage. A scrub that is running begins again.

        Args:
            node_id: The id of the node.
        """
        await self._find(node_id)
        request = pb.ScrubRequest(start=True)
        return await self._ask(lambda stub, timeout: stub.Scrub(request, timeout=timeout), node_id=node_id)

    async def scrub_progress(self, node_id: int) -> pb.ScrubResponse:
        """Describe the current or the last scrub of a node.

        Args:
            node_id: The id of the node.
        """
        await self._find(node_id)
        request = pb.ScrubRequest()
        return await self._ask(lambda stub, timeout: stub.Scrub(request, timeout=timeout), node_id=node_id)

    async def accept_loss(self, topic: str, partition: int, first_offset: int, last_offset: int) -> None:
        """Give up damaged records of which no replica has an intact copy, so that consumers skip them.

        The offsets must be exactly those of a damaged range that `log_dir` lists for the partition's leader.

        Args:
            topic: The name of the topic.
            partition: The number of the partition.
            first_offset: The first damaged offset.
            last_offset: The last damaged offset, inclusive.
        """
        request = pb.AcceptLossRequest(
            topic=topic, partition=partition, first_offset=first_offset, last_offset=last_offset
        )
        leader = await self._leader(topic, partition)
        await self._ask(lambda stub, timeout: stub.AcceptLoss(request, timeout=timeout), REPAIR_TIMEOUT_S, leader)
