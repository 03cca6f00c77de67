"""Revoking a right also ends the open streams that need it, and the SDK raises the denial instead of retrying."""

import asyncio
from typing import Any

import grpc
import grpc.aio
import pytest

import ottla
from ottla.client.security.acl_roles import handler_acls, producer_acls
from ottla.cluster.security.caller import ANONYMOUS, THIS_BROKER
from ottla.errors import ErrorCode
from ottla.kraft.metadata.acls import AclFields, Operation, ResourceKind
from ottla.simulator.cluster import until
from ottla.v1 import groups_pb2, log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.cluster.security.authorization.secured import (
    BOOTSTRAP,
    CLUSTER,
    EVERYTHING,
    GROUP,
    TOPIC,
    SecuredNode,
    allow,
    deny,
    secured_node,
)
from tests.support.refusals import raises_code

pytestmark = pytest.mark.virtual_time

TOPIC_DENIED, GROUP_DENIED = ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.GROUP_AUTHORIZATION_FAILED


def publication(topic: str = "orders") -> pb.PublishRequest:
    return pb.PublishRequest(topic=topic, records=[log_pb2.Record(value=b"apple")])


async def denied(reading: Any) -> str:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await reading
    assert caught.value.code() is grpc.StatusCode.PERMISSION_DENIED
    return str(caught.value.details())


async def poll_for(consumer: ottla.Consumer, seconds: float) -> list[ottla.ConsumerRecord]:
    return [record for _ in range(int(seconds * 2)) for record in await consumer.poll(0.5)]


async def next_records(stream: Any) -> list[pb.ReceivedRecord]:
    while not (response := await stream.read()).records:
        pass
    return list(response.records)


async def test_a_producer_raises_a_denial_at_its_start_and_on_its_open_stream() -> None:
    async with secured_node() as node, asyncio.timeout(5):
        with pytest.raises(ottla.BrokerError, match="may not WRITE any topic"):
            await ottla.Producer(BOOTSTRAP).start()
        await node.set_acls(EVERYTHING)
        stream = node.open_call("StreamPublish", pb.StreamPublishRequest(publish=publication()))
        await stream.read()
        async with ottla.Producer(BOOTSTRAP) as producer:
            await (await producer.send("orders", b"apple"))
            await node.add_acls(deny(Operation.WRITE, TOPIC, "orders"))
            with pytest.raises(ottla.BrokerError, match=r"User:ANONYMOUS from [0-9.]+ may not WRITE topic 'orders'"):
                await (await producer.send("orders", b"pear"))
        await stream.write(pb.StreamPublishRequest(publish=publication()))
        await denied(stream.read())


@pytest.mark.parametrize(
    ("kind", "name", "code"),
    [(TOPIC, "orders", TOPIC_DENIED), (GROUP, "billing", GROUP_DENIED)],
    ids=["topic", "group"],
)
async def test_a_member_raises_the_end_of_a_right(kind: ResourceKind, name: str, code: ErrorCode) -> None:
    async with secured_node() as node:
        await node.set_acls(EVERYTHING)
        await node.call_grpc("Publish", publication())
        async with ottla.Consumer(BOOTSTRAP, group_id="billing") as consumer:
            await consumer.subscribe(["orders"])
            assert len(await poll_for(consumer, 2)) == 1
            await node.add_acls(deny(Operation.READ, kind, name))
            if kind is TOPIC:
                await node.call_grpc("Publish", publication())
            with pytest.raises(ottla.BrokerError) as caught:
                await poll_for(consumer, 10)
            assert (caught.value.code, caught.value.retriable) == (code, False)


async def test_a_consumer_with_its_own_offset_raises_for_a_hidden_topic() -> None:
    async with secured_node(), ottla.Consumer(BOOTSTRAP) as consumer:
        consumer.assign([("orders", 0)], start=0)
        with raises_code(ErrorCode.TOPIC_AUTHORIZATION_FAILED, ottla.BrokerError):
            await poll_for(consumer, 2)


@pytest.mark.parametrize("topic", ["orders", "billing.orders.retry-log"])
async def test_consume_and_pull_deliver_nothing_after_the_end_of_a_right(topic: str) -> None:
    async with secured_node() as node, asyncio.timeout(60):
        await node.set_acls(EVERYTHING)
        stream = node.open_call(
            "Consume", pb.ConsumeRequest(subscribe=pb.Subscription(group="billing", topics=["orders"]))
        )
        await node.call_grpc("Publish", publication())
        assert len(await next_records(stream)) == 1
        (leased,) = (await node.call_grpc("Pull", pb.PullRequest(group="stock", topics=["orders"]))).records
        waiting = node.open_call("Pull", pb.PullRequest(group="stock"))
        await asyncio.sleep(0.5)
        await node.add_acls(*(deny(Operation.READ, TOPIC, topic.replace("billing", it)) for it in ("billing", "stock")))
        await node.call_grpc("Publish", publication())
        await denied(next_records(stream))
        assert "orders" not in await denied(waiting.read())
        await denied(node.call_grpc("Acknowledge", pb.AcknowledgeRequest(group="stock", ack=[leased.ack_id])))


async def test_a_pull_gives_a_record_up_only_for_a_client_that_may_write_dead_letters() -> None:
    async with secured_node() as node, asyncio.timeout(60):
        await grant_role(node, [*handler_acls(ANONYMOUS, "billing", ["orders"]), *producer_acls(ANONYMOUS, "orders")])
        await node.call_grpc("Publish", publication())
        pull = pb.PullRequest(group="billing", topics=["orders"], max_deliveries=1, ack_deadline_ms=1, max_wait_ms=5000)
        assert (await node.call_grpc("Pull", pull)).records
        assert not (await node.call_grpc("Pull", pull)).records
        assert node.broker.partitions.serve("billing.dead-letters", 0).high_watermark == 1
        await node.add_acls(deny(Operation.WRITE, TOPIC, "billing.dead-letters"))
        assert "billing.dead-letters" in await denied(node.call_grpc("Pull", pull))


async def test_a_node_creates_and_reads_nothing_that_its_client_may_not() -> None:
    """The name of a group must not give access to the topics that are named after it."""

    async with secured_node() as node, asyncio.timeout(60):
        await node.create("secret")
        await node.set_acls(EVERYTHING)
        for topic in ("secret", "orders"):
            await node.call_grpc("Publish", publication(topic))
        await node.set_acls([allow(Operation.READ, TOPIC, "orders"), allow(Operation.READ, GROUP, "billing")])
        pull = pb.PullRequest(group="billing", topics=["orders"])
        assert "billing.orders.retry-log" in await denied(node.call_grpc("Pull", pull))
        await node.add_acls(
            *(allow(each, TOPIC, "billing.orders.retry-log") for each in (Operation.READ, Operation.WRITE))
        )
        assert "CREATE" in await denied(node.call_grpc("Pull", pull))
        await grant_role(node, handler_acls(ANONYMOUS, "billing", ["orders"]))
        with pytest.raises(grpc.aio.AioRpcError, match="no topic matches"):
            await node.call_grpc("Consume", subscription("s.*t"))
        await node.add_acls(allow(Operation.READ, TOPIC, "?" * 1000))
        with pytest.raises(grpc.aio.AioRpcError, match="there is no topic"):
            await node.call_grpc("Pull", pb.PullRequest(group="billing", topics=["?" * 1000]))
        stream = node.open_call("Consume", subscription("orders|secret"))
        assert [each.topic for each in await next_records(stream)] == ["orders"]
        assert not (await stream.read()).records
        assert [each for each in node.broker.image.topics_by_name if "secret" in each] == ["secret"]


async def test_a_forged_heartbeat_does_not_make_pull_read_a_hidden_topic() -> None:
    async with secured_node() as node, asyncio.timeout(60):
        await node.create("secret")
        await node.set_acls(EVERYTHING)
        for topic in ("secret", "orders"):
            await node.call_grpc("Publish", publication(topic))
        await grant_role(node, handler_acls(ANONYMOUS, "billing", ["orders"]))
        # The coordinator assigns what the forger may describe.
        await node.add_acls(allow(Operation.DESCRIBE, TOPIC, "secret"))
        pull = pb.PullRequest(group="billing", topics=["orders"], max_wait_ms=5000)
        assert len((await node.call_grpc("Pull", pull)).records) == 1
        described = await node.call_grpc("DescribeGroups", groups_pb2.DescribeGroupsRequest(group_ids=["billing"]))
        (member,) = described.groups[0].members
        forged = groups_pb2.ConsumerGroupHeartbeatRequest(
            group_id="billing",
            member_id=member.member_id,
            member_epoch=member.member_epoch,
            rebalance_timeout_ms=9000,
            topics=["orders"],
            topic_regex=".*cret",
        )
        assert (await node.call_grpc("ConsumerGroupHeartbeat", forged)).member_epoch > member.member_epoch
        # The member learns of its new partition with its next heartbeat.
        node.broker.messaging.pull_service._groups["billing"]._consumer.wake()
        assert "secret" not in str(await node.call_grpc("Pull", pull))
        assert [each for each in node.broker.image.topics_by_name if "secret" in each] == ["secret"]


def subscription(pattern: str) -> pb.ConsumeRequest:
    return pb.ConsumeRequest(subscribe=pb.Subscription(group="billing", topic_pattern=pattern))


async def grant_role(node: SecuredNode, acls: Any) -> None:
    """Replace all ACLs with these."""
    await node.set_acls([allow(Operation.ALTER, CLUSTER)])
    async with ottla.Admin(BOOTSTRAP) as admin:
        await admin.create_acls(acls)
    await node.broker.acls.delete_acls(THIS_BROKER, [AclFields(kind=CLUSTER)], None)


async def test_an_app_works_with_the_role_for_handlers() -> None:
    async with secured_node() as node, asyncio.timeout(120):
        await grant_role(node, [*handler_acls(ANONYMOUS, "billing", ["orders"]), *producer_acls(ANONYMOUS, "orders")])
        denials: list[object] = []
        authorizer: Any = node.broker.authorizer
        authorizer.on_denial.add(denials.append)
        app, calls = ottla.App("billing", bootstrap=BOOTSTRAP), []

        @app.listen("orders")
        async def handle(order: bytes) -> None:
            calls.append(order)
            if len(calls) == 1:
                raise ottla.RetryLater(30)
            raise ottla.DeadLetter("no apples")

        await node.call_grpc("Publish", publication())
        async with app:
            await until(lambda: len(calls) == 2, 100, "the retry")
            await asyncio.sleep(2)
        assert node.broker.partitions.serve("billing.dead-letters", 0).high_watermark == 1
        assert denials == []
