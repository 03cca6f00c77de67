"""The rights for the topics of a share group, which the matrix of all requests does not reach."""

from contextlib import closing
from typing import Any

import pytest

from ottla.errors import ErrorCode
from ottla.kraft.metadata.acls import Operation, ResourceKind
from ottla.v1 import groups_pb2 as pb
from ottla.v1.common_pb2 import TopicPartition
from ottla.wire.messages import alter_share_group_offsets as altering
from ottla.wire.messages import delete_share_group_offsets as deleting
from ottla.wire.messages import describe_share_group_offsets as describing
from ottla.wire.messages import share_acknowledge, share_fetch
from ottla.wire.messages.share_group_describe import ShareGroupDescribeRequest
from ottla.wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from tests.cluster.security.authorization.secured import (
    EVERYTHING,
    GROUP,
    TOPIC,
    SecuredNode,
    allow,
    deny,
    secured_node,
)
from tests.support.error_codes import codes

pytestmark = pytest.mark.virtual_time

DENIED = ErrorCode.TOPIC_AUTHORIZATION_FAILED
MEMBER: dict[str, Any] = {"group_id": "queue", "member_id": "a"}


async def join(node: SecuredNode) -> None:
    await node.set_acls(EVERYTHING)
    response = await node.call(ShareGroupHeartbeatRequest(**MEMBER, subscribed_topic_names=("orders",)))
    assert response.assignment.topic_partitions


def offsets_request(*topics: str) -> describing.DescribeShareGroupOffsetsRequest:
    named = tuple(describing.DescribeShareGroupOffsetsRequestTopic(topic_name=name, partitions=(0,)) for name in topics)
    group = describing.DescribeShareGroupOffsetsRequestGroup(group_id="queue", topics=named or None)
    return describing.DescribeShareGroupOffsetsRequest(groups=(group,))


async def test_a_hidden_topic_does_not_appear_in_descriptions() -> None:
    async with secured_node() as node:
        await join(node)
        await node.set_acls([allow(Operation.ALL, GROUP, "queue")])
        description = await node.call(ShareGroupDescribeRequest(group_ids=("queue",)))
        assert DENIED in codes(description)
        assert "orders" not in repr(description) + repr(await node.call(offsets_request()))
        hidden, missing = await node.call(offsets_request("orders")), await node.call(offsets_request("absent"))
        assert DENIED in codes(hidden)
        assert repr(hidden) == repr(missing).replace("absent", "orders")


async def test_offsets_change_only_with_the_right_to_read_their_topic() -> None:
    async with secured_node() as node:
        await join(node)
        await node.call(ShareGroupHeartbeatRequest(**MEMBER, member_epoch=-1))
        await node.add_acls(deny(Operation.READ, TOPIC, "orders"))
        before = await node.call(offsets_request())
        partition = altering.AlterShareGroupOffsetsRequestPartition(start_offset=7)
        altered = altering.AlterShareGroupOffsetsRequestTopic(topic_name="orders", partitions=(partition,))
        deleted = deleting.DeleteShareGroupOffsetsRequestTopic(topic_name="orders")
        for request in (
            altering.AlterShareGroupOffsetsRequest(group_id="queue", topics=(altered,)),
            deleting.DeleteShareGroupOffsetsRequest(group_id="queue", topics=(deleted,)),
        ):
            assert DENIED in codes(await node.call(request))
            assert await node.call(offsets_request()) == before


@pytest.mark.parametrize(("kind", "name"), [(TOPIC, "orders"), (GROUP, "queue")])
async def test_grpc_needs_the_rights_for_the_group_and_its_topic(kind: ResourceKind, name: str) -> None:
    async with secured_node() as node:
        await join(node)
        await node.call(ShareGroupHeartbeatRequest(**MEMBER, member_epoch=-1))
        fetch = pb.FetchOffsetsRequest(group_id="queue", all=True, allow_share_group=True)
        before = await node.call_grpc("FetchOffsets", fetch)
        assert [offset.topic for offset in before.offsets] == ["orders"]
        await node.add_acls(deny(Operation.ALL, kind, name))
        assert not (await node.call_grpc("FetchOffsets", fetch)).offsets
        reset = pb.CommitOffsetsRequest(
            group_id="queue", allow_share_group=True, offsets=[pb.OffsetToCommit(topic="orders")]
        )
        deletion = pb.DeleteOffsetsRequest(group_id="queue", partitions=[TopicPartition(topic="orders")])
        assert f"{kind.name}_AUTHORIZATION_FAILED" in str(await node.call_grpc("CommitOffsets", reset))
        assert f"{kind.name}_AUTHORIZATION_FAILED" in str(await node.call_grpc("DeleteOffsets", deletion))
        await node.set_acls(EVERYTHING)
        assert await node.call_grpc("FetchOffsets", fetch) == before


async def test_an_open_session_loses_its_right_with_the_acl() -> None:
    async with secured_node() as node:
        await join(node)
        topic_id = node.broker.image.topics_by_name["orders"].topic_id
        fetched = share_fetch.FetchTopic(topic_id=topic_id, partitions=(share_fetch.FetchPartition(),))
        acknowledged = share_acknowledge.AcknowledgeTopic(
            topic_id=topic_id, partitions=(share_acknowledge.AcknowledgePartition(),)
        )
        with closing(await node.channels.connect_kafka(node.node(1).kafka.address)) as connection:
            request = share_fetch.ShareFetchRequest(**MEMBER, max_records=1, topics=(fetched,))
            assert not any(codes(await connection.call(request, share_fetch.ShareFetchResponse, 2)))
            await node.add_acls(deny(Operation.READ, TOPIC, "orders"))
            request = share_fetch.ShareFetchRequest(**MEMBER, max_records=1, share_session_epoch=1)
            response = await connection.call(request, share_fetch.ShareFetchResponse, 2)
            assert DENIED in codes(response)
            assert "orders" not in repr(response), "the client has only named the id"
            closing_request = share_acknowledge.ShareAcknowledgeRequest(
                **MEMBER, share_session_epoch=-1, topics=(acknowledged,)
            )
            assert DENIED in codes(
                await connection.call(closing_request, share_acknowledge.ShareAcknowledgeResponse, 2)
            )
