"""The protocol between a coordinator and the member that a node runs for a client."""

from uuid import UUID

from ottla.cluster.messaging.consumers.member_protocol import GroupSubscription, MemberPartition, MemberProtocol
from ottla.wire.messages.consumer_group_heartbeat import (
    Assignment,
    ConsumerGroupHeartbeatResponse,
    ResponseTopicPartitions,
)

TOPIC = UUID(int=1)
WANTED = GroupSubscription("g", ("t",), "", None, 60_000)


def answer(epoch: int, *partitions: int) -> ConsumerGroupHeartbeatResponse:
    """Return a heartbeat response that assigns these partitions."""
    topics = (ResponseTopicPartitions(topic_id=TOPIC, partitions=partitions),)
    return ConsumerGroupHeartbeatResponse(member_epoch=epoch, assignment=Assignment(topic_partitions=topics))


def test_every_heartbeat_is_full_so_that_a_lost_response_is_resent() -> None:
    """The coordinator omits an assignment that it has already sent, unless the heartbeat is a full one."""
    member = MemberProtocol("m", WANTED)
    member.answered(member.request(), answer(3, 0))
    asked = member.request()
    assert (asked.member_epoch, asked.subscribed_topic_names) == (3, ("t",))
    assert asked.rebalance_timeout_ms == WANTED.rebalance_timeout_ms
    assert asked.topic_partitions is not None
    assert [(each.topic_id, each.partitions) for each in asked.topic_partitions] == [(TOPIC, (0,))]


def test_a_partition_is_released_before_the_release_is_reported() -> None:
    member = MemberProtocol("m", WANTED)
    assert member.answered(member.request(), answer(1, 0, 1)).begin == {
        MemberPartition(TOPIC, 0),
        MemberPartition(TOPIC, 1),
    }
    change = member.answered(member.request(), answer(2, 1))
    assert not change.begin
    assert change.end == {MemberPartition(TOPIC, 0)}
    assert not member.needs_heartbeat, "it still reads it"
    assert not any(member.answered(member.request(), answer(2, 1)))
    member.ended(change.end)
    assert member.needs_heartbeat
