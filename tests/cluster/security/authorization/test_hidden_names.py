"""Lists, topic ids and fetch sessions show a client only what it may see, and nothing is created for it."""

import pytest

from ottla.cluster.counters import RequestDurations
from ottla.cluster.limits.send_budget import SendBudget
from ottla.cluster.listeners.kafka.apis.fetch import KafkaFetch
from ottla.cluster.listeners.kafka.apis.table import dispatcher
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.node.listener_services import kafka_services
from ottla.errors import ErrorCode
from ottla.kraft.metadata.acls import Operation
from ottla.simulator.loop import simulate
from ottla.v1 import admin_pb2, groups_pb2
from ottla.wire.codec import decode
from ottla.wire.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from ottla.wire.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from ottla.wire.messages.create_topics import CreatableTopic, CreateTopicsRequest
from ottla.wire.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from ottla.wire.messages.describe_cluster import DescribeClusterRequest
from ottla.wire.messages.describe_groups import DescribeGroupsRequest
from ottla.wire.messages.describe_topic_partitions import DescribeTopicPartitionsRequest
from ottla.wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from ottla.wire.messages.list_groups import ListGroupsRequest
from ottla.wire.messages.metadata import MetadataRequest, MetadataRequestTopic
from ottla.wire.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup
from tests.cluster.security.authorization.secured import CLUSTER, GROUP, TOPIC, allow, secured_node
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time

DENIED = ErrorCode.TOPIC_AUTHORIZATION_FAILED
CONSUMER = (allow(Operation.READ, TOPIC, "orders"), allow(Operation.READ, GROUP, "billing"))


async def test_lists_leave_out_what_a_client_may_not_describe() -> None:
    async with secured_node() as node:
        await node.create("secret", "billing")
        await node.create("orders", "secret")
        await node.set_acls(CONSUMER)
        all_offsets = OffsetFetchRequest(group_id="billing", groups=(OffsetFetchRequestGroup(group_id="billing"),))
        all_offsets.topics = all_offsets.groups[0].topics = None
        topics = [
            await node.call(MetadataRequest(topics=None)),
            await node.call(MetadataRequest(topics=()), 0),
            await node.call(DescribeTopicPartitionsRequest(response_partition_limit=1)),
            *[await node.call(all_offsets, version) for version in (2, 7, 9)],
            await node.call_grpc("GetMetadata", admin_pb2.GetMetadataRequest()),
            await node.call_grpc("FetchOffsets", groups_pb2.FetchOffsetsRequest(group_id="billing", all=True)),
        ]
        for each in topics:
            assert ("orders" in str(each), "secret" in str(each), "12345678" in str(each)) == (True, False, False)
        assert len((await node.call(all_offsets, 10)).groups[0].topics) == 1
        for shown in (["billing"], ["billing", "secret"]):
            for listed in (
                await node.call(ListGroupsRequest()),
                await node.call_grpc("ListGroups", groups_pb2.ListGroupsRequest()),
            ):
                assert sorted(each.group_id for each in listed.groups) == shown
            await node.add_acls(allow(Operation.DESCRIBE, CLUSTER))


async def test_a_topic_id_does_not_reveal_its_name() -> None:
    async with secured_node() as node:
        topic_id = node.broker.image.topics_by_name["orders"].topic_id
        described = await node.call(MetadataRequest(topics=(MetadataRequestTopic(topic_id=topic_id, name=None),)))
        deleted = await node.call(DeleteTopicsRequest(topics=(DeleteTopicState(topic_id=topic_id, name=None),)))
        assert [each.error_code for each in (*described.topics, *deleted.responses)] == [DENIED, DENIED]
        assert "orders" not in f"{described}{deleted}"


async def test_each_item_is_refused_by_itself_and_creation_needs_its_right() -> None:
    async with secured_node() as node:
        await node.set_acls(
            [allow(Operation.DESCRIBE, TOPIC, "*"), *(allow(Operation.CREATE, TOPIC, it) for it in "ac")]
        )
        found = await node.call(MetadataRequest(topics=tuple(MetadataRequestTopic(name=each) for each in "ab")))
        assert [each.error_code for each in found.topics] == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, DENIED]
        wanted = tuple(CreatableTopic(name=each, num_partitions=1, replication_factor=1) for each in "dc")
        created, refused = (await node.call(CreateTopicsRequest(topics=wanted))).topics
        assert (created.name, created.error_code, created.topic_config_error_code) == ("c", 0, DENIED)
        assert (refused.name, refused.error_code) == ("d", DENIED)
        assert set("abcd") & node.broker.image.topics_by_name.keys() == {"a", "c"}


async def test_authorized_operations_are_the_clients_own() -> None:
    async with secured_node() as node:
        await node.set_acls([*CONSUMER, allow(Operation.CREATE, CLUSTER)])
        read = 1 << Operation.READ | 1 << Operation.DESCRIBE
        topics = await node.call(MetadataRequest(topics=None, include_topic_authorized_operations=True))
        assert topics.topics[0].topic_authorized_operations == read
        groups = await node.call(DescribeGroupsRequest(groups=("billing",), include_authorized_operations=True))
        assert groups.groups[0].authorized_operations == read
        for bits in (0, 1 << Operation.CREATE | 1 << Operation.DESCRIBE):
            cluster = await node.call(DescribeClusterRequest(include_cluster_authorized_operations=True))
            assert cluster.cluster_authorized_operations == bits
            await node.add_acls(allow(Operation.DESCRIBE, CLUSTER))


async def test_a_group_does_not_reveal_hidden_topics() -> None:
    async with secured_node() as node:
        await node.create("secret")
        await node.set_acls([allow(Operation.READ, TOPIC, "orders"), allow(Operation.READ, GROUP, "*")])
        join = ConsumerGroupHeartbeatRequest(
            group_id="g",
            member_id="m",
            rebalance_timeout_ms=9000,
            topic_partitions=(),
            subscribed_topic_names=("orders",),
        )
        join.subscribed_topic_regex = "s.*t"
        assigned = (await node.call(join)).assignment.topic_partitions
        assert [each.topic_id for each in assigned] == [node.broker.image.topics_by_name["orders"].topic_id]
        other = groups_pb2.ConsumerGroupHeartbeatRequest(
            group_id="h", member_id="m", rebalance_timeout_ms=9000, topic_regex="orders|s.*t"
        )
        assert [each.topic for each in (await node.call_grpc("ConsumerGroupHeartbeat", other)).assignment] == ["orders"]
        for is_visible in (True, False):
            for each in (
                await node.call(ConsumerGroupDescribeRequest(group_ids=("g",))),
                await node.call(DescribeGroupsRequest(groups=("g",))),
                await node.call_grpc("DescribeGroups", groups_pb2.DescribeGroupsRequest(group_ids=["g"])),
            ):
                assert ("orders" in str(each), "secret" in str(each)) == (is_visible, False)
                assert ("lacks a right" in str(each)) != is_visible
            await node.set_acls([allow(Operation.READ, GROUP, "*")])


async def test_a_regular_expression_is_resolved_with_the_rights_of_its_member() -> None:
    """A new member epoch would show that a hidden topic matches."""

    async with secured_node() as node:
        await node.set_acls(CONSUMER)
        beat = groups_pb2.ConsumerGroupHeartbeatRequest(
            group_id="billing", member_id="m", rebalance_timeout_ms=9000, topic_regex="orders|s.*t"
        )
        beat.member_epoch = (await node.call_grpc("ConsumerGroupHeartbeat", beat)).member_epoch
        await node.create("secret")
        assert (await node.call_grpc("ConsumerGroupHeartbeat", beat)).member_epoch == beat.member_epoch
        await node.add_acls(allow(Operation.READ, TOPIC, "secret"))
        answer = await node.call_grpc("ConsumerGroupHeartbeat", beat)
        assert answer.member_epoch > beat.member_epoch
        assert {each.topic for each in answer.assignment} == {"orders", "secret"}


async def test_the_right_to_create_topics_does_not_cover_internal_ones() -> None:
    async with secured_node() as node:
        await node.set_acls([allow(Operation.ALL, TOPIC, "*"), allow(Operation.CREATE, CLUSTER)])

        async def error_of(name: str) -> int:
            wanted = CreatableTopic(name=name, num_partitions=1, replication_factor=1)
            return int((await node.call(CreateTopicsRequest(topics=(wanted,)))).topics[0].error_code)

        assert await error_of("__audit_log") == ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        assert await error_of("__audit.log") == ErrorCode.INVALID_TOPIC_EXCEPTION
        await node.add_acls(allow(Operation.ALTER, CLUSTER))
        await node.call(MetadataRequest(topics=(MetadataRequestTopic(name="__audit_log"),)))
        assert await error_of("__audit_log") == ErrorCode.NONE


def test_a_fetch_session_belongs_to_its_principal() -> None:
    async def fetch(handler: KafkaFetch, principal: str, request: FetchRequest) -> FetchResponse:
        pieces = await handler.answer(Client(ANYBODY._replace(principal=principal), 11), request, lambda _: None)
        return decode(FetchResponse, 11, False, memoryview(b"".join(pieces)))

    async def run() -> None:
        async with secured_node() as node:
            services = kafka_services(node.broker, node.broker.environment, {}, RequestDurations())
            handler = dispatcher(services, SendBudget(1 << 20))._fetch
            topics = (FetchTopic(topic="orders", partitions=(FetchPartition(),)),)
            session_id = (await fetch(handler, "User:root", FetchRequest(session_epoch=0, topics=topics))).session_id
            stolen = await fetch(handler, "User:eve", FetchRequest(session_id=session_id, session_epoch=1))
            assert (stolen.error_code, stolen.responses) == (ErrorCode.FETCH_SESSION_ID_NOT_FOUND, ())
            await fetch(handler, "User:eve", FetchRequest(session_id=session_id, session_epoch=-1))
            assert not (
                await fetch(handler, "User:root", FetchRequest(session_id=session_id, session_epoch=1))
            ).error_code

    simulate(run())
