"""Sets each number and string of each Kafka request to extreme values, one at a time. The node must not hit an internal
error, and must keep serving.
"""

import asyncio
import random
import struct
from collections.abc import Iterator
from typing import Any
from uuid import UUID

import pytest

from ottla import Admin
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.wire.codec import encode
from ottla.wire.messages.api_versions import ApiVersionsRequest
from ottla.wire.schema import Field, KafkaMessage, Request
from tests.integration.node_logs import assert_quiet
from tests.ottla.wire.samples import messages
from tests.storage.batches import batch
from tests.support.timeouts import LIMIT_S, LONG_LEASE

pytestmark = pytest.mark.level("nightly")

TOPIC = "numbers"
WAIT_S = 1.0
"""How long to wait for a response. Some of these requests wait for something that never happens."""
MAX_CONCURRENT_REQUESTS = 16
HEAD = struct.Struct(">ihhihc")
NAMED_BY = 9
"""A version in which all requests identify topics by name."""
WIDTHS = {"int8": 8, "int16": 16, "int32": 32, "int64": 64, "uint16": 16, "uint32": 32}
USUAL = {
    "session_timeout_ms": 10_000,
    "rebalance_timeout_ms": 10_000,
    "replica_id": -1,
    "current_leader_epoch": -1,
    "session_epoch": -1,
    "acks": -1,
    "max_bytes": 1 << 20,
    "partition_max_bytes": 1 << 20,
    "generation_id": -1,
    "generation_id_or_member_epoch": -1,
    "member_epoch": 0,
    "num_partitions": 1,
    "replication_factor": 1,
    "assignments": (),
    "configs": (),
    "protocol_type": "consumer",
    "resource_type": 2,
    "member_id": "",
    "group_instance_id": None,
    "transactional_id": None,
    "records": bytes(batch(b"x")),
}


def _extremes(field: Field) -> tuple[Any, ...]:
    if field.kind == "string":
        return ("", "x" * LONGEST, "\u20ac" * (LONGEST // 3))
    if field.kind == "float64":
        return (float("nan"), float("-inf"), -1.0, 1e308, float("inf"))
    if field.kind not in WIDTHS:
        return ()
    width = WIDTHS[field.kind]
    if field.kind.startswith("u"):
        return (0, 1, 2**width - 1)
    return (-(2 ** (width - 1)), -2, -1, 0, 1, min(70_000, 2 ** (width - 1) - 1), 2 ** (width - 1) - 1)


def _filled(kind: type[KafkaMessage], version: int, given: dict[str, Any], path: str = "") -> KafkaMessage:
    """Return a message with every field of a version set, using the values in `given` by path."""
    values = {}
    for field in kind.FIELDS:
        if not field.since <= version <= field.until:
            continue
        place = f"{path}{field.name}"
        if field.name in USUAL and not any(f"{each}.".startswith(f"{place}.") for each in given):
            values[field.name] = USUAL[field.name]
            continue
        if field.kind == "struct":
            assert field.item is not None
            value: Any = _filled(field.item, version, given, f"{place}.")
        else:
            value = given.get(place, _of_kind(field.kind))
        values[field.name] = (value,) if field.array else value
    return kind(**values)


def _of_kind(kind: str) -> Any:
    return {"string": TOPIC, "bytes": b"", "bool": False, "uuid": UUID(int=7)}.get(kind, 0)


def _places(kind: type[KafkaMessage], version: int, path: str = "") -> Iterator[tuple[str, Field]]:
    for field in kind.FIELDS:
        if field.since <= version <= field.until:
            if field.item is not None:
                yield from _places(field.item, version, f"{path}{field.name}.")
            elif _extremes(field):
                yield f"{path}{field.name}", field


LONGEST = 2**15 - 1
"""The maximum length of a string in Kafka's protocol, in bytes."""
REQUESTS = [
    (kind, version)
    for kind, version in messages()
    if issubclass(kind, Request)
    and version in (kind.VERSIONS[0], NAMED_BY, kind.VERSIONS[1])
    and any(_places(kind, version))
]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """One node with a topic."""

    async def begin() -> None:
        await made.up()
        async with Admin(made.nodes[0].grpc) as admin:
            await admin.create_topic(TOPIC, partitions=1)

    port = free_base_port(1, random.Random())
    made = LocalCluster.init(tmp_path_factory.mktemp("cluster"), nodes=1, base_port=port, settings=LONG_LEASE)
    try:
        asyncio.run(begin())
        yield made
    finally:
        made.down()


async def _ask(address: str, request: KafkaMessage, version: int, wait_s: float) -> bool:
    """Send a request, and return whether the node responds."""
    assert isinstance(request, Request)
    flexible = version >= request.FLEXIBLE
    body = (b"\0" if flexible else b"") + bytes(encode(request, version, flexible))
    host, port = address.split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    try:
        size = HEAD.size - 4 + len(body)
        writer.write(HEAD.pack(size, request.API_KEY, version, 7, 1, b"n") + body)
        async with asyncio.timeout(wait_s):
            return len(await reader.read(4)) == 4
    except TimeoutError, ConnectionError:
        return False
    finally:
        writer.close()


@pytest.mark.parametrize(("kind", "version"), REQUESTS, ids=lambda each: getattr(each, "__name__", each))
def test_no_number_and_no_text_does_harm(cluster: LocalCluster, kind: type[Request], version: int) -> None:
    address = cluster.nodes[0].kafka

    async def run() -> None:
        turn = asyncio.Semaphore(MAX_CONCURRENT_REQUESTS)
        made = 0

        async def ask(request: KafkaMessage) -> None:
            async with turn:
                await _ask(address, request, version, WAIT_S)

        async with asyncio.timeout(LIMIT_S):
            async with asyncio.TaskGroup() as tasks:
                for place, field in _places(kind, version):
                    for value in _extremes(field):
                        made += 1
                        new = f"{TOPIC}{made}"
                        given = {"topics.name": new, "group_id": new, place: value}
                        if "Txn" in kind.__name__:
                            given.setdefault("transactional_id", new)
                        if kind.__name__ != "CreateTopicsRequest":
                            del given["topics.name"]
                        tasks.create_task(ask(_filled(kind, version, given)))
            assert await _ask(address, ApiVersionsRequest(), 0, LIMIT_S)

    asyncio.run(run())
    assert_quiet(node.log for node in cluster.nodes)
