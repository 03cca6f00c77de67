"""AdminService's methods for the metadata quorum and its nodes."""

from ottla.cluster.listeners.grpc.calls import Call
from ottla.cluster.membership.quorum_service import QuorumService
from ottla.cluster.services.admin import AdminService
from ottla.kraft.metadata import replies, requests
from ottla.v1 import admin_pb2 as pb


class GrpcQuorum:
    """Describes the quorum, and changes its voters, its leader and the metadata level."""

    def __init__(self, admin: AdminService, quorum: QuorumService) -> None:
        self._admin = admin
        self._quorum = quorum

    async def UnregisterBroker(self, request: pb.UnregisterBrokerRequest, call: Call) -> pb.UnregisterBrokerResponse:
        """Remove a broker from the cluster's metadata."""
        change = requests.UnregisterBrokerRequest(node_id=request.node_id)
        await self._admin.change(call.caller, change, call.time_remaining())
        return pb.UnregisterBrokerResponse()

    async def DescribeQuorum(self, _request: pb.DescribeQuorumRequest, _call: Call) -> pb.DescribeQuorumResponse:
        """Return the quorum's state from its leader, or from this node if there is no leader."""
        quorum = await self._quorum.describe()
        return pb.DescribeQuorumResponse(
            leader_id=quorum.leader_id,
            term=quorum.term,
            commit_index=quorum.commit_index,
            applied_index=quorum.applied_index,
            log_start_index=quorum.log_start_index,
            log_end_index=quorum.log_end_index,
            snapshot_index=quorum.snapshot_index,
            node_id=quorum.node_id,
            replicas=[
                pb.QuorumReplica(
                    node_id=replica.node_id,
                    match_index=replica.match_index,
                    lag=replica.lag,
                    last_contact_ms=replica.last_contact_ms,
                    voter=replica.voter,
                    host=replica.address.rpartition(":")[0],
                    port=int(replica.address.rpartition(":")[2]),
                )
                for replica in quorum.replicas
            ],
        )

    async def AddVoter(self, request: pb.AddVoterRequest, _call: Call) -> pb.AddVoterResponse:
        """Add a node to the quorum's voters."""
        await self._quorum.add(request.node_id)
        return pb.AddVoterResponse()

    async def RemoveVoter(self, request: pb.RemoveVoterRequest, _call: Call) -> pb.RemoveVoterResponse:
        """Remove a node from the quorum's voters."""
        await self._quorum.remove(request.node_id)
        return pb.RemoveVoterResponse()

    async def TransferLeadership(
        self, request: pb.TransferLeadershipRequest, _call: Call
    ) -> pb.TransferLeadershipResponse:
        """Transfer the quorum's leadership to another voter."""
        leader = await self._quorum.transfer(request.node_id)
        return pb.TransferLeadershipResponse(leader_id=leader)

    async def CheckSafeToStop(self, request: pb.CheckSafeToStopRequest, call: Call) -> pb.CheckSafeToStopResponse:
        """Return what a node would wait for before it stops."""
        reply = await self._admin.change(
            call.caller, requests.CheckSafeToStop(node_id=request.node_id), call.time_remaining()
        )
        assert isinstance(reply, replies.StopChecked), reply
        return pb.CheckSafeToStopResponse(obstacle=reply.obstacle)

    async def UpdateMetadataLevel(
        self, request: pb.UpdateMetadataLevelRequest, call: Call
    ) -> pb.UpdateMetadataLevelResponse:
        """Raise the cluster's metadata level."""
        change = requests.UpdateMetadataLevel(level=request.level)
        reply = await self._admin.change(call.caller, change, call.time_remaining())
        assert isinstance(reply, replies.MetadataLevelUpdated), reply
        return pb.UpdateMetadataLevelResponse(level=reply.level)
