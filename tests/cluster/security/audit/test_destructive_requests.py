"""Requests that destroy data leave a trace, and none of them can silence the audit topic."""

import asyncio

import pytest

import ottla
from ottla.cluster.messaging.publishing.audit_topic import AuditTopic
from ottla.cluster.node.node_access import NodeAccess
from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.services.group_audit import ADVANCES_PER_HOUR, GroupAudit
from ottla.cluster.settings.log_settings import TopicSettings
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.acls import Operation
from ottla.kraft.metadata.topic_names import AUDIT_TOPIC, OFFSETS_TOPIC
from ottla.v1 import admin_pb2 as pb
from ottla.wire.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tests.cluster.security.authorization.secured import (
    BOOTSTRAP,
    CLUSTER,
    EVERYTHING,
    TOPIC,
    SecuredNode,
    allow,
    secured_node,
)
from tests.support.callers import ANYBODY
from tests.support.clocks import SetClock

pytestmark = pytest.mark.virtual_time


def record_events(node: SecuredNode, monkeypatch: pytest.MonkeyPatch) -> list[AuditEvent]:
    events: list[AuditEvent] = []
    monkeypatch.setattr("ottla.cluster.security.audit.audit_log.AuditLog.record_event", events.append)
    NodeAccess(node.broker, NodeSecurity(node.broker.config))
    return events


async def reset(node: SecuredNode, offset: int) -> None:
    topic = OffsetCommitRequestTopic(name="orders", partitions=(OffsetCommitRequestPartition(committed_offset=offset),))
    response = await node.call(OffsetCommitRequest(group_id="billing", topics=(topic,)), 8)
    assert response.topics[0].partitions[0].error_code == ErrorCode.NONE


async def test_deletions_and_resets_are_audited(monkeypatch: pytest.MonkeyPatch) -> None:
    async with secured_node() as node, ottla.Admin(BOOTSTRAP) as admin:
        await node.set_acls(EVERYTHING)
        await node.create("other", "shipping")
        async with ottla.Producer(BOOTSTRAP) as producer:
            await producer.send_and_wait("orders", b"one")
        events = record_events(node, monkeypatch)
        await reset(node, 1)
        await admin.delete_records("orders", 0)
        await admin.delete_group_offsets("billing", [ottla.TopicPartition("orders", 0)])
        await admin.delete_group("shipping")
        await admin.delete_topic("orders")
        for refused in (admin.delete_group("missing"), admin.delete_topic("missing")):
            with pytest.raises(OttlaError):
                await refused
        assert [(event.event, event.resource, event.detail) for event in events] == [
            ("offsets_reset", "group:billing", "orders-0 from 0 to 1"),
            ("records_deleted", "topic:orders", "partition 0, before offset 1"),
            ("offsets_deleted", "group:billing", "orders-0"),
            ("group_deleted", "group:shipping", ""),
            ("topic_deleted", "topic:orders", ""),
        ]
        assert {event.principal for event in events} == {"User:ANONYMOUS"}


async def test_a_consumer_without_membership_does_not_flood_the_log_but_its_rewinds_are_logged(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with secured_node() as node:
        await node.set_acls(EVERYTHING)
        events = record_events(node, monkeypatch)
        for offset in (*range(1, 51), 50, 7):
            await reset(node, offset)
        assert (len(events), events[-1].detail) == (ADVANCES_PER_HOUR + 1, "orders-0 from 50 to 7")


def test_a_cancelled_change_of_a_group_is_logged_as_unconfirmed() -> None:
    audit = GroupAudit(SetClock())
    events: list[AuditEvent] = []
    audit.on_audit_event.add(events.append)
    with pytest.raises(asyncio.CancelledError), audit.changing(AuditKind.GROUP_DELETED, ANYBODY, "billing"):
        raise asyncio.CancelledError
    assert [event.detail for event in events] == ["unconfirmed: "]


async def test_only_a_right_on_the_cluster_changes_an_internal_topic() -> None:
    async with secured_node() as node, ottla.Admin(BOOTSTRAP) as admin:
        broker = node.broker
        await AuditTopic(broker.admin, broker.messaging.publish, broker.clock).write_lines([b"first"])
        await node.set_acls([allow(Operation.ALL, TOPIC, "*")])
        for change in (
            admin.alter_topic_configs(AUDIT_TOPIC, set_={"retention.ms": "1"}),
            admin.alter_topic_configs(OFFSETS_TOPIC, set_={"segment.ms": "1"}),
            admin.create_partitions(AUDIT_TOPIC, 2),
        ):
            with pytest.raises(OttlaError) as raised:
                await change
            assert raised.value.code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        await node.add_acls(allow(Operation.ALTER_CONFIGS, CLUSTER))
        await admin.alter_topic_configs(AUDIT_TOPIC, set_={"retention.ms": "1", "max.message.bytes": "2000000"})


async def test_no_setting_makes_an_internal_topic_unusable() -> None:
    async with secured_node() as node, ottla.Admin(BOOTSTRAP) as admin:
        broker = node.broker
        await node.set_acls(EVERYTHING)
        audit_topic = AuditTopic(broker.admin, broker.messaging.publish, broker.clock)
        await audit_topic.write_lines([b"first"])
        for key, value in (("max.message.bytes", "100"), ("cleanup.policy", "compact")):
            with pytest.raises(OttlaError, match="works only with"):
                await admin.alter_topic_configs(AUDIT_TOPIC, set_={key: value})
        defaults = {"message.max.bytes": "62", "log.cleanup.policy": "compact,delete"}
        await admin.alter_configs(pb.ConfigResource(type=pb.RESOURCE_TYPE_BROKER), set_=defaults)
        for topic in (AUDIT_TOPIC, OFFSETS_TOPIC):
            await admin.alter_topic_configs(topic, unset=["cleanup.policy"])
        await audit_topic.write_lines([bytes(1000)])
        await reset(node, 1)
        assert not TopicSettings(1, {}).of(OFFSETS_TOPIC, broker.image).log.deletes
