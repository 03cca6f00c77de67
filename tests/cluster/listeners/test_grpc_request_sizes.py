"""Each method has a largest request, which is checked before decoding and admits every valid request."""

import asyncio
import gzip
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock
from uuid import UUID

import grpc
import grpc.aio
import pytest

from ottla.cluster.counters import GrpcQueueCounters
from ottla.cluster.grpc_transport.health import REQUEST_BYTES_MAX
from ottla.cluster.limits.request_bounds import ENTRIES_MAX, TEXT_BYTES_MAX, TOTAL_ENTRIES_MAX
from ottla.cluster.listeners.grpc.calls import Stream
from ottla.cluster.listeners.grpc.server import GrpcListener
from ottla.cluster.listeners.grpc.table import LARGE, METHODS, SMALL
from ottla.cluster.listeners.http.connect import ConnectCalls
from ottla.cluster.settings.endpoints import Endpoint
from ottla.kraft.metadata.topic_names import MAX_NAME_LENGTH
from ottla.v1 import log_pb2
from tests.support.dispatchers import NO_QUOTAS, open_dispatcher
from tests.support.grpc_servers import SHARES
from tests.support.listeners import without_tls
from tests.support.timeouts import LIMIT_S

ACK_ID_BYTES = 66
STATE_BYTES = 32
TEXT_BYTES = {
    **dict.fromkeys(("topic", "topics", "names", "PrioritiesEntry.key"), MAX_NAME_LENGTH),
    **dict.fromkeys(("ack", "ack_through", "ack_id", "extend"), ACK_ID_BYTES),
    **dict.fromkeys(("states", "types"), STATE_BYTES),
    # The ends of 50,000 partitions and of their retry logs.
    "plan": 100_000 * 40,
    "topic_id": len(str(UUID(int=0))),
}
"""The strings that cannot have the general maximum."""
NUMBER_BYTES, TAG_BYTES, LENGTH_BYTES = 10, 2, 4


def longest(kind: Any, copies: int = 1) -> int:
    """Return a size that `copies` valid messages cannot exceed together."""
    size = 0
    for field in kind.fields:
        count = min(copies * ENTRIES_MAX, TOTAL_ENTRIES_MAX) if field.is_repeated else copies
        if field.message_type is not None:
            size += count * (TAG_BYTES + LENGTH_BYTES) + longest(field.message_type, count)
        elif field.type in (field.TYPE_STRING, field.TYPE_BYTES):
            text = TEXT_BYTES.get(f"{kind.name}.{field.name}") or TEXT_BYTES.get(field.name, TEXT_BYTES_MAX)
            size += count * (TAG_BYTES + LENGTH_BYTES + text)
        else:
            size += count * (TAG_BYTES + NUMBER_BYTES)
    return size


def test_each_method_has_the_smallest_limit_that_admits_its_longest_request() -> None:
    limits = {row.max_bytes for row in METHODS.values()}
    # The handler of Read accepts less than any of these.
    for name in METHODS.keys() - {"Read"}:
        needed = longest(METHODS[name].descriptor.input_type)
        assert METHODS[name].max_bytes == min((each for each in limits if each >= needed), default=LARGE), name
    assert METHODS["Read"].max_bytes == SMALL


def padding(size: int) -> bytes:
    """Return a message of any type with `size` bytes, all in one unknown field."""
    length = size - 5
    return bytes([0xFA, 0x7F, length & 127 | 128, length >> 7 & 127 | 128, length >> 14]) + bytes(length)


@asynccontextmanager
async def listening(**handlers: object) -> AsyncIterator[Any]:
    """Yield a channel that compresses its requests."""
    listener = GrpcListener(Endpoint("GRPC", "127.0.0.1", 0), without_tls(), SHARES, GrpcQueueCounters())
    services: Any = Mock(messaging=None, __iter__=lambda _: iter([SimpleNamespace(**handlers)]))
    await listener.start(services, open_dispatcher())
    try:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{listener.port}", None, grpc.Compression.Gzip) as channel:
            yield channel
    finally:
        await listener.close()


async def refusal(channel: Any, path: str, *requests: bytes) -> str:
    """Return the reason for which the last request is refused. The others must be answered."""
    call = channel.stream_stream(path)(timeout=LIMIT_S)
    for request in requests[:-1]:
        await call.write(request)
        assert await call.read() is not grpc.aio.EOF
    await call.write(requests[-1])
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call.read()
    assert caught.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
    return str(caught.value.details())


@pytest.mark.parametrize("name", ["DescribeCluster", "WatchMember"])
async def test_the_limit_applies_after_decompression(name: str) -> None:
    handler = AsyncMock(return_value=None)
    async with listening(**{name: handler}) as channel:
        said = await refusal(channel, METHODS[name].path, padding(SMALL + 1))
    assert f"has {SMALL + 1} bytes or more after decompression, but the maximum is {SMALL}" in said
    handler.assert_not_called()


async def test_the_limit_holds_for_every_message_of_a_stream() -> None:
    async def echo(stream: Stream[Any, Any]) -> None:
        while await stream.read() is not None:
            await stream.write(log_pb2.StreamFetchResponse())

    row = METHODS["StreamFetch"]
    async with listening(StreamFetch=echo) as channel:
        assert f"maximum is {row.max_bytes}" in await refusal(channel, row.path, b"", bytes(row.max_bytes + 1))


async def test_reflection_and_health_have_a_limit() -> None:
    largest, too_large = padding(REQUEST_BYTES_MAX), padding(REQUEST_BYTES_MAX + 1)
    reflection = "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo"
    async with listening() as channel:
        assert f"maximum is {REQUEST_BYTES_MAX}" in await refusal(channel, reflection, largest, too_large)
        for path in ("/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch"):
            call = channel.unary_stream(path)(largest, timeout=LIMIT_S)
            assert await call.read()
            call.cancel()
            assert f"maximum is {REQUEST_BYTES_MAX}" in await refusal(channel, path, too_large)


def test_http_has_the_same_limits() -> None:
    row, calls = METHODS["Acknowledge"], ConnectCalls()
    calls.serve_calls(dict.fromkeys(METHODS, Mock()), Mock(), NO_QUOTAS)
    headers = {"content-type": "application/proto", "content-encoding": "gzip"}
    sender = Mock(body=AsyncMock(return_value=gzip.compress(bytes(row.max_bytes + 1))))
    response = asyncio.run(calls.answer(Mock(method="POST", path=row.path, headers=headers), sender))
    assert f"exceeds {row.max_bytes} bytes" in str(response)
    sender.body.assert_called_once_with(row.max_bytes, "")
