"""Every Kafka API in every version, and every gRPC method, needs exactly the rights of its row."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Any, NamedTuple
from uuid import UUID

import grpc
import grpc.aio
import pytest
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from ottla.client.errors import BrokerError
from ottla.cluster.listeners.kafka.guards.table import request_name
from ottla.cluster.security.authorization.acl_rules import IMPLIED_BY
from ottla.cluster.security.authorization.requirements import REQUIRED, TRANSACTIONAL_ID
from ottla.errors import ErrorCode
from ottla.kraft.metadata.acls import CLUSTER_NAME, Acl, Operation, ResourceKind
from ottla.test_cluster.refusals import request_of
from ottla.v1 import common_pb2
from ottla.wire.api_keys import ApiKey
from ottla.wire.schema import KafkaMessage
from tests.cluster.security.authorization.secured import (
    CLUSTER,
    GROUP,
    METHODS,
    TOPIC,
    SecuredNode,
    allow,
    secured_node,
)
from tests.storage.batches import batch
from tests.support.error_codes import codes
from tests.support.filled_requests import TOPIC_FIELDS, fill, text_for

CODES = {TOPIC: 29, GROUP: 30, CLUSTER: 31, TRANSACTIONAL_ID: 53}
DENIALS = frozenset(CODES.values())
NAMES = {TOPIC: "orders", GROUP: "billing", CLUSTER: CLUSTER_NAME, TRANSACTIONAL_ID: "transfer"}
MISSING = {**NAMES, TOPIC: "absent", GROUP: "nothing"}
LISTS = ("ListGroups", "ListTransactions")
"""These requests have no error for a denial; test_hidden_names.py checks what they leave out."""
ONE_SUFFICES = ("CreateTopics", "InitProducerId")
BY_RESOURCE = ("DescribeConfigs", "AlterConfigs", "IncrementalAlterConfigs")
HOSTED = ("Consume", "Pull", "Acknowledge")
NOT_IN_REQUEST = {
    "InitProducerId": TRANSACTIONAL_ID,
    "FindCoordinator": TRANSACTIONAL_ID,
    "Produce": TRANSACTIONAL_ID,
    "StreamProduce": TRANSACTIONAL_ID,
    "DescribeTransactions": TOPIC,
    "DescribeTransaction": TOPIC,
    "ConsumerGroupDescribe": TOPIC,
    "Acknowledge": TOPIC,
    "DescribeQueue": TOPIC,
    "ShareGroupDescribe": TOPIC,
    "ShareAcknowledge": TOPIC,
    "AlterShareGroupOffsets": TOPIC,
    "DeleteShareGroupOffsets": TOPIC,
}
"""Rights that the matrix's requests do not need. Those for the topics of a group, for transactions and for share
groups have tests of their own."""


class Answer(NamedTuple):
    denials: frozenset[int]
    text: str


Ask = Callable[[Mapping[ResourceKind, str], ResourceKind], Awaitable[Answer]]
"""Sends a request about these resources. The type is that of the resource of a request for settings."""


def kafka_message(
    message: type[KafkaMessage], version: int, names: Mapping[ResourceKind, str], kind: ResourceKind, topic_id: UUID
) -> Any:
    """Return a request with one item in each list. It has the topic's id only in versions without a name."""
    fields = [each for each in message.FIELDS if each.since <= version <= each.until and each.tag < 0]
    numbers = {"acks": 1, "resource_type": {TOPIC: 2, GROUP: 32}.get(kind, 4), "timeout_ms": 5000}
    values: dict[str, Any] = {}
    for field in fields:
        value: Any = None
        if (
            field.item is not None
            and field.array
            and field.name not in ("forgotten_topics_data", "acknowledgement_batches")
        ):
            value = kafka_message(field.item, version, names, kind, topic_id)
        elif field.name.endswith("transactional_id") and field.nullable_since > version:
            value = names[TRANSACTIONAL_ID]
        elif field.name == "member_id" and message.__name__.startswith("Share"):
            value = "member"
        elif field.kind == "string":
            value = text_for(field.name, names, kind)
        elif field.name == "topic_id" and not any(each.name in TOPIC_FIELDS for each in fields):
            value = topic_id
        elif field.name == "records":
            value = bytes(batch(b"apple"))
        elif field.name in ("partitions", "partition_indexes"):
            value = 0
        else:
            value = numbers.get(field.name)
        if value is not None:
            values[field.name] = (value,) if field.array else value
    return message(**values)


def grpc_codes(message: Message) -> Iterator[int]:
    if isinstance(message, common_pb2.Error):
        yield message.code
    for field, value in message.ListFields():
        if field.message_type is not None and not field.message_type.GetOptions().map_entry:
            for each in value if field.is_repeated else (value,):
                yield from grpc_codes(each)


def ask_kafka(node: SecuredNode, api: ApiKey, version: int) -> Ask:
    async def ask(names: Mapping[ResourceKind, str], kind: ResourceKind) -> Answer:
        topic_id = node.broker.image.topics_by_name["orders"].topic_id
        response = await node.call(kafka_message(request_of(api), version, names, kind, topic_id), version)
        found = DENIALS.intersection(codes(response))
        if api is ApiKey.DESCRIBE_LOG_DIRS and version < 3 and not response.results:
            # These versions have no error code. Java's client takes an empty list for a denial.
            found = frozenset({ErrorCode.CLUSTER_AUTHORIZATION_FAILED})
        return Answer(found, repr(response))

    return ask


def ask_grpc(node: SecuredNode, name: str) -> Ask:
    async def ask(names: Mapping[ResourceKind, str], kind: ResourceKind) -> Answer:
        call = node.open_call(name, fill(GetMessageClass(METHODS[name].input_type)(), names, kind))
        try:
            async with asyncio.timeout(0.5):
                response = await call.read()
        except grpc.aio.AioRpcError as error:
            found = DENIALS & {BrokerError.of_call(error).code}
            if bool(found) != (error.code() is grpc.StatusCode.PERMISSION_DENIED):
                raise
            return Answer(found, str(error.details()))
        except TimeoutError:
            return Answer(frozenset(), "no answer yet")
        finally:
            call.cancel()
        return Answer(DENIALS.intersection(grpc_codes(response)), str(response))

    return ask


def all_but(kind: ResourceKind, operation: Operation) -> list[Acl]:
    """Return ACLs for all operations on a resource except one, and except those that imply it."""
    left_out = (operation, Operation.ALL, *IMPLIED_BY.get(operation, ()))
    return [allow(each, kind, NAMES[kind]) for each in Operation if each not in left_out]


async def check_row(node: SecuredNode, name: str, asks: Mapping[str, Ask]) -> None:
    """Check all versions of a request: without rights, with all but one, and with exactly those of its row."""
    rights = {kind: each for kind, each in REQUIRED[name].rights.items() if kind is not NOT_IN_REQUEST.get(name)}
    own_topics = [allow(Operation.ALL, TOPIC, f"billing.{each}") for each in ("orders.retry-log", "dead-letters")]
    cases = [{kind: each} for kind, each in rights.items()] if name in (*ONE_SUFFICES, *BY_RESOURCE) else [rights]
    for case in cases:
        first = next(iter(case), TOPIC)
        exact = [allow(each, kind, NAMES[kind]) for kind, each in case.items()] + own_topics * (name in HOSTED)
        # The tests of these calls in tests/simulation take this right away.
        exact += [allow(Operation.READ, TOPIC, NAMES[TOPIC])] * name.endswith("Conditional")
        await node.set_acls(())
        offset = node.broker.image.offset
        for label, ask in asks.items():
            hidden, missing = await ask(NAMES, first), await ask(MISSING, first)
            assert bool(hidden.denials) == (bool(rights) and name not in LISTS), (label, hidden)
            assert hidden.text == missing.text.replace("absent", "orders").replace("nothing", "billing"), label
        assert node.broker.image.offset == offset, f"{name} has changed the metadata without a right"
        for kind, operation in () if name in LISTS else case.items():
            await node.set_acls([each for each in exact if each != allow(operation, kind, NAMES[kind])])
            await node.add_acls(*all_but(kind, operation))
            wanted = {CODES[{"CreateTopics": TOPIC, "InitProducerId": CLUSTER}.get(name, kind)]}
            for label, ask in asks.items():
                assert (found := await ask(NAMES, first)).denials == wanted, (label, kind, found)
        for label, ask in asks.items():
            await node.set_acls(exact)
            assert not (found := await ask(NAMES, first)).denials, (label, found)
            if name in ("DeleteTopics", "DeleteGroups", "OffsetDelete", "DeleteOffsets"):
                await node.create("orders", "billing")


@pytest.mark.virtual_time
async def test_every_version_of_every_kafka_api_needs_its_rights() -> None:
    async with secured_node() as node:
        for api in ApiKey:
            first, last = request_of(api).VERSIONS
            asks = {f"{api.name} v{each}": ask_kafka(node, api, each) for each in range(first, last + 1)}
            await check_row(node, request_name(api), asks)


@pytest.mark.virtual_time
async def test_every_grpc_method_needs_its_rights() -> None:
    async with secured_node() as node:
        for name in METHODS:
            await check_row(node, name, {name: ask_grpc(node, name)})
