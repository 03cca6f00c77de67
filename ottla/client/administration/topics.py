"""Requests about topics, their partitions and settings."""

from collections.abc import Mapping, Sequence

from ottla.client.administration.calls import AdminCalls
from ottla.client.errors import raise_error
from ottla.client.offsets import OffsetAndTime, OffsetSpec, find_offsets
from ottla.v1 import admin_pb2 as pb
from ottla.v1 import common_pb2


async def topics(calls: AdminCalls, names: Sequence[str], catch_up: bool) -> list[pb.Topic]:
    reply = await calls.ask(lambda stub: stub.GetMetadata, pb.GetMetadataRequest(topics=names, catch_up=catch_up))
    for topic in reply.topics:
        raise_error(topic)
    return list(reply.topics)


async def configs(calls: AdminCalls, resource: pb.ConfigResource) -> list[pb.ConfigEntry]:
    node_id = None
    if resource.type == pb.RESOURCE_TYPE_BROKER and resource.name.isdigit():
        await calls.view.refresh([])
        node_id = int(resource.name) if int(resource.name) in calls.view.addresses else None
    request = pb.DescribeConfigsRequest(resources=[resource])
    reply = await calls.ask(lambda stub: stub.DescribeConfigs, request, node_id=node_id)
    raise_error(reply.resources[0])
    return list(reply.resources[0].entries)


async def delete_records(calls: AdminCalls, topic: str, partition: int, before_offset: int) -> int:
    request = pb.DeleteRecordsRequest(
        partitions=[pb.RecordsToDelete(topic=topic, partition=partition, before_offset=before_offset)]
    )
    reply = await calls.ask(lambda stub: stub.DeleteRecords, request, node_id=await calls.leader(topic, partition))
    raise_error(reply.partitions[0])
    return reply.partitions[0].log_start_offset


async def elect_leaders(
    calls: AdminCalls, partitions: Sequence[tuple[str, int]], unclean: bool
) -> list[pb.ElectedLeader]:
    request = pb.ElectLeadersRequest(
        type=pb.ELECTION_TYPE_UNCLEAN if unclean else pb.ELECTION_TYPE_UNSPECIFIED,
        partitions=[common_pb2.TopicPartition(topic=topic, partition=partition) for topic, partition in partitions],
    )
    reply = await calls.ask(lambda stub: stub.ElectLeaders, request)
    return list(reply.partitions)


async def reassign_many(
    calls: AdminCalls, moves: Mapping[tuple[str, int], Sequence[int]]
) -> list[pb.AlteredReassignment]:
    request = pb.AlterPartitionReassignmentsRequest(
        reassignments=[
            pb.Reassignment(topic=topic, partition=partition, replicas=replicas)
            for (topic, partition), replicas in moves.items()
        ]
    )
    reply = await calls.ask(lambda stub: stub.AlterPartitionReassignments, request)
    return list(reply.partitions)


async def offsets(
    calls: AdminCalls, queries: Mapping[tuple[str, int], OffsetSpec | int]
) -> dict[tuple[str, int], OffsetAndTime]:
    await calls.view.refresh(sorted({topic for topic, _ in queries}))
    return await find_offsets(calls.view, queries)
