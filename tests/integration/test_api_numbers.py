"""Sets each number of each `ottla.v1` request to extreme values, one at a time. The node must answer or reject the
request without an internal error, and keep serving.
"""

import asyncio
import random
from collections.abc import Iterator
from typing import Any

import grpc
import grpc.aio
import pytest
from google.protobuf.descriptor import FieldDescriptor, MethodDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from grpc_health.v1 import health_pb2, health_pb2_grpc

from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.v1 import admin_pb2, admin_pb2_grpc, groups_pb2, log_pb2
from tests.integration.node_logs import assert_quiet
from tests.support.timeouts import LIMIT_S, LONG_LEASE

pytestmark = pytest.mark.level("nightly")

TOPIC = "numbers"
WAIT_S = 1.0
"""The deadline of each call. Some of these requests wait for something that never happens."""
MAX_CONCURRENT_REQUESTS = 16
INT32 = (-(2**31), -2, -1, 0, 1, 70_000, 2**31 - 1)
EXTREMES: dict[int, tuple[Any, ...]] = {
    FieldDescriptor.TYPE_INT32: INT32,
    FieldDescriptor.TYPE_INT64: (-(2**63), *INT32, 2**63 - 1),
    FieldDescriptor.TYPE_ENUM: (-1, 0, 1, 2, 3, 4, 99),
    FieldDescriptor.TYPE_DOUBLE: (float("nan"), float("-inf"), -1.0, 0.0, 1e308, float("inf")),
}
# Valid values for the other fields, so that the node gets to check the number.
USUAL = {
    "credit_bytes": 1 << 20,
    "producer_id": 5,
    "session_timeout_ms": 10_000,
    "rates": 1e6,
    "member_id": "",
    "generation_id": -1,
    "protocol_type": "consumer",
    "kind": "user",
    # A record with both bytes and text is refused before its numbers are looked at.
    "key_text": b"",
    "value_text": b"",
}
OF_ITS_KIND = {
    FieldDescriptor.TYPE_STRING: TOPIC,
    FieldDescriptor.TYPE_BYTES: b"bytes",
    FieldDescriptor.TYPE_BOOL: False,
    FieldDescriptor.TYPE_DOUBLE: 1e6,
}
# Fields that can replace others.
ALTERNATIVES = ("topics.assignments", "topics.configs", "assignments", "partitions.batches")
# These statuses mean that the node hit an unhandled error.
BUGS = (grpc.StatusCode.UNKNOWN, grpc.StatusCode.INTERNAL)


def _fill(message: Message, given: dict[str, Any], path: str = "") -> Iterator[tuple[str, int]]:
    """Set every field of a request, using the values in `given` by path. Yields the path and type of each number."""
    for field in message.DESCRIPTOR.fields:
        name = f"{path}{field.name}"
        held = getattr(message, field.name)
        kind = field.type
        if field.message_type is not None and not field.message_type.GetOptions().map_entry:
            inner = held.add() if field.is_repeated else held
            inner.SetInParent()
            yield from _fill(inner, given, f"{name}.")
            continue
        if field.message_type is not None:
            kind = field.message_type.fields_by_name["value"].type
        if kind in EXTREMES:
            yield name, kind
        value = given.get(name, USUAL.get(field.name, OF_ITS_KIND.get(kind, 0)))
        if field.message_type is not None:
            held["producer_byte_rate"] = value
        elif field.is_repeated:
            held.append(value)
        elif value != b"":
            setattr(message, field.name, value)


def _requests(method: MethodDescriptor) -> dict[str, Message]:
    """Return the requests, keyed by "field=value". Each uses new names for the topics and groups that it creates."""
    kind = GetMessageClass(method.input_type)
    made: dict[str, Message] = {}
    for place, type_ in dict(_fill(kind(), {})).items():
        for value in EXTREMES[type_]:
            new = f"{TOPIC}{len(made)}"
            request = kind()
            list(_fill(request, {"topics.name": new, "group_id": new, place: value}))
            for alternative in ALTERNATIVES:
                if not place.startswith(alternative):
                    _without(request, alternative.split("."))
            made[f"{place}={value}"] = request
    return made


def _without(message: Message, path: list[str]) -> None:
    if path[0] in message.DESCRIPTOR.fields_by_name:
        held = getattr(message, path[0])
        if len(path) == 1:
            message.ClearField(path[0])
        elif isinstance(held[0], Message):
            _without(held[0], path[1:])


METHODS = [
    method
    for file in (admin_pb2, groups_pb2, log_pb2)
    for service in file.DESCRIPTOR.services_by_name.values()
    for method in service.methods
    if _requests(method)
]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """One node with a topic."""

    async def begin() -> None:
        await made.up()
        topic = admin_pb2.NewTopic(name=TOPIC, partitions=1)
        async with grpc.aio.insecure_channel(made.nodes[0].grpc) as channel:
            admin = admin_pb2_grpc.AdminServiceStub(channel)
            await admin.CreateTopics(admin_pb2.CreateTopicsRequest(topics=[topic]))

    port = free_base_port(1, random.Random())
    made = LocalCluster.init(tmp_path_factory.mktemp("cluster"), nodes=1, base_port=port, settings=LONG_LEASE)
    try:
        asyncio.run(begin())
        yield made
    finally:
        made.down()


async def _status(channel: grpc.aio.Channel, method: MethodDescriptor, request: Message) -> Any:
    """Make a call with a short deadline, and return its status."""
    path = f"/{method.containing_service.full_name}/{method.name}"
    answer = GetMessageClass(method.output_type).FromString
    written = type(request).SerializeToString
    try:
        if method.client_streaming:
            call = channel.stream_stream(path, written, answer)(timeout=WAIT_S)
            await call.write(request)
            await call.done_writing()
            async for _ in call:
                pass
        else:
            await channel.unary_unary(path, written, answer)(request, timeout=WAIT_S)
    except grpc.aio.AioRpcError as error:
        return error.code()
    return grpc.StatusCode.OK


@pytest.mark.parametrize("method", METHODS, ids=lambda method: method.name)
def test_no_number_does_harm(cluster: LocalCluster, method: MethodDescriptor) -> None:
    async def run() -> None:
        turn = asyncio.Semaphore(MAX_CONCURRENT_REQUESTS)
        ended: dict[str, grpc.StatusCode] = {}

        async def ask(what: str, request: Message) -> None:
            async with turn:
                ended[what] = await _status(channel, method, request)

        async with asyncio.timeout(LIMIT_S), grpc.aio.insecure_channel(cluster.nodes[0].grpc) as channel:
            async with asyncio.TaskGroup() as tasks:
                for what, request in _requests(method).items():
                    tasks.create_task(ask(what, request))
            health: Any = health_pb2_grpc.HealthStub(channel)
            answer = await health.Check(health_pb2.HealthCheckRequest())
        assert {what: code for what, code in ended.items() if code in BUGS} == {}
        assert answer.status == health_pb2.HealthCheckResponse.SERVING

    asyncio.run(run())
    assert_quiet(node.log for node in cluster.nodes)
