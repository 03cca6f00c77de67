"""Administration of the metadata quorum and its nodes."""

from ottla.client.admin_base import AdminBase
from ottla.v1 import admin_pb2 as pb

QUORUM_TIMEOUT_S = 40.0


class QuorumAdmin(AdminBase):
    """Methods of `Admin` for the metadata quorum and its nodes."""

    async def unregister_broker(self, node_id: int) -> None:
        """Remove a broker that is permanently lost. Refused while it is alive, has a vote, or holds the last copy of
        acknowledged records.

        Args:
            node_id: The id of the node.
        """
        request = pb.UnregisterBrokerRequest(node_id=node_id)
        await self._ask(lambda stub, timeout: stub.UnregisterBroker(request, timeout=timeout))

    async def describe_quorum(self) -> pb.DescribeQuorumResponse:
        """Describe the metadata quorum, as seen by its leader."""
        request = pb.DescribeQuorumRequest()
        return await self._ask(lambda stub, timeout: stub.DescribeQuorum(request, timeout=timeout))

    async def add_voter(self, node_id: int) -> None:
        """Make a running node a voter. Waits until it has caught up with the metadata log.

        Args:
            node_id: The id of the node.
        """
        request = pb.AddVoterRequest(node_id=node_id)
        await self._ask(lambda stub, timeout: stub.AddVoter(request, timeout=timeout), QUORUM_TIMEOUT_S)

    async def remove_voter(self, node_id: int) -> None:
        """Remove a node from the quorum.

        Args:
            node_id: The id of the node.
        """
        request = pb.RemoveVoterRequest(node_id=node_id)
        await self._ask(lambda stub, timeout: stub.RemoveVoter(request, timeout=timeout), QUORUM_TIMEOUT_S)

    async def transfer_quorum_leadership(self, node_id: int = -1) -> int:
        """Transfer the quorum's leadership to another voter.

        Args:
            node_id: The voter; -1 for the one with the most complete log.

        Returns:
            The id of the new leader.
        """
        request = pb.TransferLeadershipRequest(node_id=node_id)
        reply = await self._ask(
            lambda stub, timeout: stub.TransferLeadership(request, timeout=timeout), QUORUM_TIMEOUT_S
        )
        return reply.leader_id

    async def stop_obstacle(self, node_id: int) -> str:
        """Return what a node would wait for after SIGTERM; "" if the cluster can spare it now.

        Args:
            node_id: The id of the node.
        """
        request = pb.CheckSafeToStopRequest(node_id=node_id)
        return (await self._ask(lambda stub, timeout: stub.CheckSafeToStop(request, timeout=timeout))).obstacle

    async def update_metadata_level(self, level: int) -> int:
        """Raise the metadata level, which cannot be undone.

        Args:
            level: The new level.

        Returns:
            The level afterwards.
        """
        request = pb.UpdateMetadataLevelRequest(level=level)
        reply = await self._ask(lambda stub, timeout: stub.UpdateMetadataLevel(request, timeout=timeout))
        return reply.level
