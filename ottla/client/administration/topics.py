"""Requests about topics, their partitions and settings."""

from collections.abc import Mapping, Sequence
from itertools import batched, starmap

from ottla.client.administration.calls import AdminCalls
from ottla.client.errors import KeysWouldMoveError, raise_error
from ottla.client.offsets import OffsetAndTime, OffsetSpec, find_offsets
from ottla.common.commands import command_line
from ottla.common.concurrency import run_to_their_ends
from ottla.retries.topic_names import RETRY_LOG
from ottla.v1 import admin_pb2 as pb
from ottla.v1 import common_pb2

DELETIONS_PER_REQUEST = 1000


async def topics(calls: AdminCalls, names: Sequence[str], catch_up: bool) -> list[pb.Topic]:
    reply = await calls.ask(lambda stub: stub.GetMetadata, pb.GetMetadataRequest(topics=names, catch_up=catch_up))
    for topic in reply.topics:
        raise_error(topic)
    return list(reply.topics)


async def create_partitions(
    calls: AdminCalls, topic: str, total_count: int, move_keys: bool, validate_only: bool
) -> None:
    # A retry log must follow its source, whose keys have already moved.
    is_refused = not (move_keys or topic.endswith(f".{RETRY_LOG}")) and await _has_records(calls, topic)
    # The node's own objections come first, because `move_keys` would not remove them.
    request = pb.CreatePartitionsRequest(
        topic=topic, total_count=total_count, validate_only=validate_only or is_refused
    )
    await calls.ask(lambda stub: stub.CreatePartitions, request)
    if is_refused:
        copy = command_line("ottla topics copy {} NEW --partitions {}", topic, total_count)
        raise KeysWouldMoveError(
            f"topic {topic!r} has records, which stay where they are while most keys move to another partition. Jobs "
            "of one key could then run at once or out of order, a table would show old values and deleted keys, and "
            f"a repeated request could be stored twice. `{copy}` makes a larger topic without these faults. To grow "
            "this one anyway, pass --move-keys, or move_keys in a program"
        )


async def _has_records(calls: AdminCalls, topic: str) -> bool:
    (described,) = await topics(calls, [topic], catch_up=True)
    partitions = [(topic, partition.partition) for partition in described.partitions]
    starts = await offsets(calls, dict.fromkeys(partitions, OffsetSpec.EARLIEST))
    ends = await offsets(calls, dict.fromkeys(partitions, OffsetSpec.LATEST))
    return any(ends[partition].offset > starts[partition].offset for partition in partitions)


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


async def delete_records_many(calls: AdminCalls, offsets: Mapping[tuple[str, int], int]) -> list[pb.RecordsDeleted]:
    await calls.view.refresh(sorted({topic for topic, _ in offsets}))
    by_leader: dict[int, list[pb.RecordsToDelete]] = {}
    for (topic, partition), offset in offsets.items():
        records = pb.RecordsToDelete(topic=topic, partition=partition, before_offset=offset)
        by_leader.setdefault(calls.view.leader(topic, partition).node_id, []).append(records)

    async def ask(node_id: int, partitions: Sequence[pb.RecordsToDelete]) -> list[pb.RecordsDeleted]:
        results: list[pb.RecordsDeleted] = []
        for part in batched(partitions, DELETIONS_PER_REQUEST, strict=False):
            request, leader = pb.DeleteRecordsRequest(partitions=part), node_id if node_id >= 0 else None
            results += (await calls.ask(lambda stub: stub.DeleteRecords, request, node_id=leader)).partitions
        return results

    answers = await run_to_their_ends(starmap(ask, by_leader.items()))
    results = {(result.topic, result.partition): result for answer in answers for result in answer}
    return [results[partition] for partition in offsets]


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
