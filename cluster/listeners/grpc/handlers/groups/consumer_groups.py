"""GroupService: heartbeats and descriptions of KIP-848 groups. Descriptions have assignments in Kafka's encoding, as
for classic groups.
"""

from collections.abc import Iterable, Iterator

from ottla.cluster.groups.kind import CLASSIC, CONSUMER
from ottla.cluster.groups.settings import ConsumerTimes
from ottla.cluster.groups.views import ConsumerGroupView, ConsumerMemberView
from ottla.cluster.listeners.assignments import encoded_assignment
from ottla.kraft.metadata.image import MetadataImage
from ottla.v1 import groups_pb2 as pb
from ottla.wire.consumer_protocol import PROTOCOL_TYPE
from ottla.wire.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    TopicPartitions,
)

UNKNOWN = -1
MIN_HEARTBEATS_PER_SESSION = 3
"""The minimum number of heartbeats per session. With fewer, one lost heartbeat could cost a member its partitions."""


def own_times(request: pb.ConsumerGroupHeartbeatRequest) -> ConsumerTimes | None:
    """Return the session timeout and heartbeat interval that a member requests, or None for those of its group."""
    session_ms = request.session_timeout_ms
    if not session_ms:
        return None
    max_interval_ms = max(session_ms // MIN_HEARTBEATS_PER_SESSION, 1)
    interval_ms = request.heartbeat_interval_ms
    return ConsumerTimes(session_ms, min(interval_ms, max_interval_ms) if interval_ms > 0 else max_interval_ms)


def heartbeat_request(request: pb.ConsumerGroupHeartbeatRequest, image: MetadataImage) -> ConsumerGroupHeartbeatRequest:
    """Convert a heartbeat to Kafka's request, without partitions of deleted topics."""
    leaves = request.member_epoch < 0
    return ConsumerGroupHeartbeatRequest(
        group_id=request.group_id,
        member_id=request.member_id,
        member_epoch=request.member_epoch,
        instance_id=request.group_instance_id if request.HasField("group_instance_id") else None,
        rebalance_timeout_ms=request.rebalance_timeout_ms,
        subscribed_topic_names=tuple(request.topics),
        subscribed_topic_regex=request.topic_regex,
        server_assignor=request.assignor or None,
        topic_partitions=None if leaves else tuple(_owned(request.owned, image)),
    )


def _owned(owned: Iterable[pb.AssignedTopic], image: MetadataImage) -> Iterator[TopicPartitions]:
    for assigned in owned:
        topic = image.topics_by_name.get(assigned.topic)
        if topic is not None:
            yield TopicPartitions(topic_id=topic.topic_id, partitions=tuple(assigned.partitions))


def heartbeat_response(
    kafka_response: ConsumerGroupHeartbeatResponse, image: MetadataImage
) -> pb.ConsumerGroupHeartbeatResponse:
    """Convert Kafka's response to ottla.v1."""
    response = pb.ConsumerGroupHeartbeatResponse(
        member_epoch=kafka_response.member_epoch, heartbeat_interval_ms=kafka_response.heartbeat_interval_ms
    )
    if kafka_response.assignment is not None:
        for assigned in kafka_response.assignment.topic_partitions:
            topic = None if assigned.topic_id is None else image.topics_by_id.get(assigned.topic_id)
            if topic is not None:
                response.assignment.add(topic=topic.name, partitions=assigned.partitions, topic_id=str(topic.topic_id))
    return response


def described_consumer(group: ConsumerGroupView, image: MetadataImage) -> pb.DescribedGroup:
    """Return a group's description. `image` provides the names of topics; deleted topics are left out."""
    return pb.DescribedGroup(
        group_id=group.group_id,
        state=group.state,
        type=CONSUMER,
        protocol_type=PROTOCOL_TYPE,
        protocol_name=group.assignor,
        state_since_ms=UNKNOWN,
        group_epoch=group.epoch,
        assignment_epoch=group.assignment_epoch,
        members=[_member(member, image) for member in group.members],
    )


def _member(view: ConsumerMemberView, image: MetadataImage) -> pb.DescribedMember:
    member = view.member
    return pb.DescribedMember(
        member_id=member.member_id,
        group_instance_id=member.instance_id,
        client_id=member.client_id,
        host=member.client_host,
        assignment=encoded_assignment(member.owned, image),
        type=CONSUMER if member.classic is None else CLASSIC,
        member_epoch=member.epoch,
        target_assignment=encoded_assignment(view.target, image),
        subscribed_topics=member.topics,
        subscribed_regex=member.regex,
        rack_id=member.rack_id,
    )
