"""GroupService: the administration of share groups, with the messages of consumer groups."""

from ottla.cluster.event_loop.yield_budget import collect_in_pieces
from ottla.cluster.groups.errors import InvalidGroupRequestError
from ottla.cluster.groups.kind import SHARE
from ottla.cluster.groups.offsets import OffsetPartition
from ottla.cluster.groups.share.state import ASSIGNOR, ShareGroupState, ShareMember
from ottla.cluster.listeners.assignments import encoded_assignment
from ottla.cluster.listeners.grpc.errors import to_proto
from ottla.cluster.listeners.grpc.handlers.groups.consumer_groups import UNKNOWN
from ottla.cluster.security.caller import Caller
from ottla.cluster.shares.groups import ShareGroupService
from ottla.cluster.shares.messages import SharePartitionOffsets
from ottla.errors import OttlaError
from ottla.kraft.metadata.image import MetadataImage
from ottla.v1 import groups_pb2 as pb


async def described_share_group(group_id: str, state: ShareGroupState, image: MetadataImage) -> pb.DescribedGroup:
    """Return a group's description. `image` provides the names of topics; deleted topics are left out."""
    return pb.DescribedGroup(
        group_id=group_id,
        state=state.phase,
        type=SHARE,
        protocol_type=SHARE,
        protocol_name=ASSIGNOR,
        state_since_ms=UNKNOWN,
        group_epoch=state.epoch,
        assignment_epoch=state.epoch,
        members=await collect_in_pieces(_member(*member, image) for member in state.members.items()),
    )


def _member(member_id: str, member: ShareMember, image: MetadataImage) -> pb.DescribedMember:
    subscription, assignment = member
    # The caller's rights were checked only for the subscribed topics.
    subscribed = {topic.topic_id for topic in map(image.topic, subscription.subscribed_topic_names) if topic}
    partitions = (
        (topic.topic_id, number)
        for topic in assignment.assigned_partitions
        if topic.topic_id in subscribed
        for number in topic.partitions
    )
    return pb.DescribedMember(
        member_id=member_id,
        client_id=subscription.client_id,
        host=subscription.client_host,
        assignment=encoded_assignment(partitions, image),
        type=SHARE,
        member_epoch=assignment.member_epoch,
        subscribed_topics=subscription.subscribed_topic_names,
        rack_id=subscription.rack_id,
    )


async def fetch_start_offsets(
    groups: ShareGroupService, caller: Caller, group_id: str, partitions: list[OffsetPartition] | None
) -> pb.FetchOffsetsResponse:
    """Return the start offsets in these partitions, or in all. One that is unavailable does not hide the others."""
    results = await groups.offsets(caller, group_id, partitions)

    def start_offset(partition: OffsetPartition) -> pb.CommittedOffset:
        result = results.get(partition)
        offsets = result if isinstance(result, SharePartitionOffsets) else SharePartitionOffsets()
        return pb.CommittedOffset(
            topic=partition.topic,
            partition=partition.partition,
            offset=offsets.start_offset,
            leader_epoch=offsets.leader_epoch,
            commit_timestamp_ms=UNKNOWN,
            complete_count=offsets.complete_count,
        )

    listed = results if partitions is None else partitions
    return pb.FetchOffsetsResponse(offsets=await collect_in_pieces(map(start_offset, listed)))


async def reset_start_offsets(
    groups: ShareGroupService, caller: Caller, request: pb.CommitOffsetsRequest
) -> pb.CommitOffsetsResponse | None:
    """Reset the start offsets and return the outcome for each partition. Returns None unless it is a share group."""
    offsets = dict(
        await collect_in_pieces((OffsetPartition(at.topic, at.partition), at.offset) for at in request.offsets)
    )
    try:
        if not groups.is_share_group(request.group_id):
            return None
        errors = await groups.reset_offsets(caller, request.group_id, offsets)
    except OttlaError as refusal:
        errors = dict.fromkeys(offsets, refusal)
    outcomes = (
        pb.OffsetCommitted(topic=topic, partition=number, error=None if error is None else to_proto(error))
        for (topic, number), error in errors.items()
    )
    return pb.CommitOffsetsResponse(offsets=await collect_in_pieces(outcomes))


async def delete_start_offsets(
    groups: ShareGroupService, caller: Caller, group_id: str, partitions: list[OffsetPartition]
) -> dict[OffsetPartition, OttlaError | None]:
    """Delete a group's states in whole topics. Raises InvalidGroupRequestError if a partition is not named."""
    names = dict.fromkeys(partition.topic for partition in partitions)
    for name, number in sorted(set(groups.partitions(group_id)).difference(partitions)):
        if name in names:
            raise InvalidGroupRequestError(
                f"share group {group_id} can only delete its offsets in a whole topic: include {name}-{number}"
            )
    errors = await groups.delete_offsets(caller, group_id, list(names))
    return {partition: errors[partition.topic] for partition in partitions}
