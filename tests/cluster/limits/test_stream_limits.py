"""Which streams a node keeps open, in virtual time: all count against one limit, and silent consumers must leave."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any
from unittest.mock import Mock

import grpc
import pytest

from ottla.cluster.grpc_transport.headers import StatusError
from ottla.cluster.limits.request_memory import RequestMemory
from ottla.cluster.limits.stream_limiter import STREAM_BYTES, UNREAD_BYTES_MIN, StreamLimiter
from ottla.cluster.listeners.grpc.calls import FIRST_MESSAGE_S, Stream
from ottla.cluster.listeners.grpc.dispatcher import Dispatcher
from ottla.cluster.listeners.grpc.table import METHODS
from ottla.cluster.security.authorization.authorizer import AllowAll
from ottla.cluster.security.caller import Caller
from ottla.v1 import admin_pb2
from tests.support.callers import ANYBODY
from tests.support.dispatchers import NO_QUOTAS, ScriptedCall, open_dispatcher

pytestmark = pytest.mark.virtual_time


class Client(ScriptedCall):
    """The login and the server's end of one stream, whose handler reads until the end."""

    def __init__(self, principal: str = "User:anna") -> None:
        super().__init__()
        self.status: grpc.StatusCode | None = None
        self._caller = ANYBODY._replace(principal=principal)

    async def log_in_call(self, _method: str, _incoming: object) -> tuple[Caller, Mock]:
        return self._caller, Mock()

    @asynccontextmanager
    async def session(self, _caller: Caller, _login: Mock) -> AsyncIterator[None]:
        yield

    async def call(self, dispatcher: Dispatcher, method: str) -> None:
        async def handler(stream: Stream[Any, Any]) -> None:
            while await stream.read() is not None:
                pass

        client: Any = self
        try:
            await dispatcher.serve_stream(client, METHODS[method], handler, client)
            self.status = grpc.StatusCode.OK
        except StatusError as error:
            self.status = error.status.code

    async def call_once(self, dispatcher: Dispatcher, method: str, *, wait_s: float = 0, unread_s: float = 0) -> None:
        """Make a unary call whose handler waits, and whose response of 1 MiB then stays unread for a while."""

        async def handler(_request: object, _call: object) -> admin_pb2.ConfigResource:
            await asyncio.sleep(wait_s)
            return admin_pb2.ConfigResource(name="x" * (1 << 20))

        client: Any = self
        self.requests.put_nowait(b"")
        try:
            await dispatcher.serve_unary(client, METHODS[method], handler, client)
            self.status = grpc.StatusCode.OK
            await asyncio.sleep(unread_s)
        except StatusError as error:
            self.status = error.status.code


@pytest.mark.parametrize("method", ["Consume", "StreamFetch", "Read", "ReadStrayLog"])
async def test_a_consumer_that_sends_no_first_message_is_ended(method: str) -> None:
    client = Client()
    await asyncio.wait_for(client.call(open_dispatcher(), method), FIRST_MESSAGE_S + 1)
    assert client.status is grpc.StatusCode.DEADLINE_EXCEEDED


@pytest.mark.parametrize(("method", "messages"), [("StreamPublish", 0), ("StreamProduce", 0), ("Consume", 1)])
async def test_producers_and_subscribed_consumers_may_stay_idle(method: str, messages: int) -> None:
    client = Client()
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(client.call(open_dispatcher(), method))
        await asyncio.sleep(FIRST_MESSAGE_S - 0.5)
        for _ in range(messages):
            client.requests.put_nowait(b"")
        await asyncio.sleep(100 * FIRST_MESSAGE_S)
        client.requests.put_nowait(None)
    assert client.status is grpc.StatusCode.OK


async def test_a_principal_that_takes_all_streams_does_not_lock_out_another() -> None:
    dispatcher = Dispatcher(AllowAll(), NO_QUOTAS, RequestMemory(), StreamLimiter(16 * STREAM_BYTES))
    greedy, modest, later = [Client("User:eve") for _ in range(18)], Client(), Client("User:eve")
    async with asyncio.TaskGroup() as tasks:
        for client, method in zip(greedy, ["StreamPublish", "Consume"] * 9, strict=True):
            tasks.create_task(client.call(dispatcher, method))
        tasks.create_task(modest.call(dispatcher, "Consume"))
        await asyncio.sleep(1)
        for client in (*greedy, modest, later):
            client.requests.put_nowait(None)
    assert [client.status for client in greedy] == [grpc.StatusCode.OK] * 16 + [grpc.StatusCode.UNAVAILABLE] * 2
    await later.call(dispatcher, "Consume")
    assert modest.status is later.status is grpc.StatusCode.OK


async def test_waiting_fetches_count_like_streams_and_other_unary_calls_continue() -> None:
    dispatcher = Dispatcher(AllowAll(), NO_QUOTAS, RequestMemory(), StreamLimiter(2 * STREAM_BYTES))
    methods = ["Fetch", "Fetch", "Fetch", "DescribeCluster"]
    clients = [Client() for _ in methods]
    async with asyncio.TaskGroup() as tasks:
        for client, method in zip(clients, methods, strict=True):
            tasks.create_task(client.call_once(dispatcher, method, wait_s=10))
    assert [client.status is grpc.StatusCode.OK for client in clients] == [True, True, False, True]


@pytest.mark.parametrize(("unread_s", "served"), [(100, 8), (0, 10)])
async def test_only_a_principal_that_reads_no_responses_is_refused(unread_s: float, served: int) -> None:
    dispatcher = Dispatcher(AllowAll(), NO_QUOTAS, RequestMemory(), StreamLimiter(2 * UNREAD_BYTES_MIN))
    clients, other, later = [Client("User:eve") for _ in range(10)], Client(), Client("User:eve")
    async with asyncio.TaskGroup() as tasks:
        for client in (*clients, other):
            tasks.create_task(client.call_once(dispatcher, "DescribeCluster", unread_s=unread_s))
            await asyncio.sleep(1)
    assert sum(client.status is grpc.StatusCode.OK for client in clients) == served
    await later.call_once(dispatcher, "DescribeCluster")
    assert other.status is later.status is grpc.StatusCode.OK
