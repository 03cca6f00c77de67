"""Requests about the metadata quorum and its nodes."""

from ottla.client.administration.calls import AdminCalls
from ottla.v1 import admin_pb2 as pb

QUORUM_TIMEOUT_S = 40.0


async def describe_cluster(calls: AdminCalls) -> pb.DescribeClusterResponse:
    return await calls.ask(lambda stub: stub.DescribeCluster, pb.DescribeClusterRequest())


async def unregister_broker(calls: AdminCalls, node_id: int) -> None:
    await calls.ask(lambda stub: stub.UnregisterBroker, pb.UnregisterBrokerRequest(node_id=node_id))


async def describe_quorum(calls: AdminCalls) -> pb.DescribeQuorumResponse:
    return await calls.ask(lambda stub: stub.DescribeQuorum, pb.DescribeQuorumRequest())


async def add_voter(calls: AdminCalls, node_id: int) -> None:
    await calls.ask(lambda stub: stub.AddVoter, pb.AddVoterRequest(node_id=node_id), QUORUM_TIMEOUT_S)


async def remove_voter(calls: AdminCalls, node_id: int) -> None:
    await calls.ask(lambda stub: stub.RemoveVoter, pb.RemoveVoterRequest(node_id=node_id), QUORUM_TIMEOUT_S)


async def transfer_quorum_leadership(calls: AdminCalls, node_id: int) -> int:
    request = pb.TransferLeadershipRequest(node_id=node_id)
    reply = await calls.ask(lambda stub: stub.TransferLeadership, request, QUORUM_TIMEOUT_S)
    return reply.leader_id


async def stop_obstacle(calls: AdminCalls, node_id: int) -> str:
    return (await calls.ask(lambda stub: stub.CheckSafeToStop, pb.CheckSafeToStopRequest(node_id=node_id))).obstacle


async def update_metadata_level(calls: AdminCalls, level: int) -> int:
    reply = await calls.ask(lambda stub: stub.UpdateMetadataLevel, pb.UpdateMetadataLevelRequest(level=level))
    return reply.level
