"""A simulated cluster with an authorizer. Its clients are User:ANONYMOUS, which is not a super user here."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager, closing
from importlib import import_module
from typing import Any

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from ottla.client.channels import CHANNELS
from ottla.cluster.node.broker import Broker
from ottla.cluster.security.caller import ANONYMOUS, THIS_BROKER
from ottla.kraft.metadata.acls import (
    CLUSTER_NAME,
    Acl,
    AclEntry,
    AclFields,
    Operation,
    PatternType,
    Permission,
    ResourceKind,
    ResourcePattern,
)
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import SimCluster, until
from ottla.v1 import admin_pb2, groups_pb2, log_pb2, messaging_pb2
from ottla.wire.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from ottla.wire.schema import Request

TOPIC, GROUP, CLUSTER = ResourceKind.TOPIC, ResourceKind.GROUP, ResourceKind.CLUSTER
BOOTSTRAP = "node1:9190"
METHODS = {
    method.name: method
    for file in (admin_pb2, groups_pb2, log_pb2, messaging_pb2)
    for service in file.DESCRIPTOR.services_by_name.values()
    for method in service.methods
}


def allow(operation: Operation, kind: ResourceKind, name: str = CLUSTER_NAME, principal: str = ANONYMOUS) -> Acl:
    return Acl(ResourcePattern(kind, PatternType.LITERAL, name), AclEntry(principal, "*", operation, Permission.ALLOW))


def deny(operation: Operation, kind: ResourceKind, name: str = CLUSTER_NAME, principal: str = ANONYMOUS) -> Acl:
    pattern, entry = allow(operation, kind, name, principal)
    return Acl(pattern, entry._replace(permission=Permission.DENY))


EVERYTHING = (allow(Operation.ALL, TOPIC, "*"), allow(Operation.ALL, GROUP, "*"), allow(Operation.ALL, CLUSTER))


class SecuredNode(SimCluster):
    has_kafka = True

    def __init__(self, **settings: Any) -> None:
        super().__init__(1, 1, authorizer_class_name="standard", super_users="User:root", **settings)
        self.static |= {"offsets.topic.num.partitions": "1", "auto.create.topics.enable": "true"}
        self.channels = SimChannels(self)

    @property
    def broker(self) -> Broker:
        return self.brokers()[0]

    async def set_acls(self, acls: Iterable[Acl]) -> None:
        """Replace all ACLs."""
        await self.broker.acls.delete_acls(THIS_BROKER, [AclFields()], None)
        await self.add_acls(*acls)

    async def add_acls(self, *acls: Acl) -> None:
        await self.broker.acls.create_acls(THIS_BROKER, acls, None)

    async def create(self, topic: str, group: str = "") -> None:
        """Make sure that a topic exists, and a group with an offset for it."""
        broker = self.broker
        wanted = NewTopic(name=topic, partitions=1, configs={"retention.ms": "12345678"})
        await broker.admin.change(THIS_BROKER, CreateTopics(topics=(wanted,)), None)
        await until(lambda: any(it.topic == topic for it in broker.replicas.partitions.values()), 5, "the log")
        offsets = OffsetCommitRequestTopic(name=topic, partitions=(OffsetCommitRequestPartition(),))
        request = OffsetCommitRequest(group_id=group, topics=(offsets,))
        for _ in range(100):
            if not group or not (await broker.groups.commit(THIS_BROKER, request)).topics[0].partitions[0].error_code:
                return
            await asyncio.sleep(0.1)
        raise AssertionError("the group got no coordinator")

    async def call(self, request: Request, version: int = -1) -> Any:
        """Send a Kafka request, by default in its last version."""
        kind = type(request)
        response = getattr(import_module(kind.__module__), kind.__name__.removesuffix("Request") + "Response")
        with closing(await self.channels.connect_kafka(self.node(1).kafka.address)) as connection:
            return await connection.call(request, response, kind.VERSIONS[1] if version < 0 else version)

    def open_call(self, name: str, request: Message) -> Any:
        """Begin a gRPC call of any kind. `read` returns its responses."""
        method = METHODS[name]
        channel: Any = self.channels.open(BOOTSTRAP)
        path = f"/{method.containing_service.full_name}/{name}"
        response: Any = GetMessageClass(method.output_type)
        return channel.unary_stream(path, type(request).SerializeToString, response.FromString)(request)

    async def call_grpc(self, name: str, request: Message) -> Any:
        return await self.open_call(name, request).read()


@asynccontextmanager
async def secured_node(**settings: Any) -> AsyncIterator[SecuredNode]:
    """One node with the topic orders and the group billing, and without ACLs. SDK clients connect to it."""
    node = SecuredNode(**settings)
    await node.found()
    try:
        await until(lambda: node.node(1).serves, 10, "the node to serve")
        await node.broker.group_location.topic._topic.create()
        await node.create("orders", "billing")
        CHANNELS.set(node.channels)
        yield node
    finally:
        await node.stop()
