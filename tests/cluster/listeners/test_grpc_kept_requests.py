"""A stream may stay open for days, so it keeps none of the requests that it has processed."""

import asyncio
import sys
from collections.abc import Callable, Coroutine
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from google.protobuf.message import Message

from ottla.cluster.counters import TrafficCounters
from ottla.cluster.limits.send_budget import SendBudget
from ottla.cluster.listeners.grpc.handlers.log import stream_fetch
from ottla.cluster.listeners.grpc.handlers.log.fetch import GrpcFetch
from ottla.cluster.listeners.grpc.handlers.messaging.consume import GrpcConsume
from ottla.cluster.security.authorization.authorizer import AllowAll
from ottla.simulator.loop import simulate
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.cluster.listeners.test_consume import Idle, Rounds
from tests.cluster.listeners.test_grpc_produce import produce
from tests.support.callers import ANYBODY
from tests.support.dispatchers import any_slot

PAUSE_S = 20
"""Long enough for a keepalive, which the client never reads."""
Serve = Callable[[Any], Coroutine[Any, Any, None]]


class DeafClient:
    """Sends its requests with pauses, stays connected, and reads nothing."""

    is_throttled = False

    def __init__(self, requests: list[Message]) -> None:
        self._requests = requests
        self.sent = 0
        self.slot = any_slot()

    def peer(self) -> str:
        return "ipv4:127.0.0.1:50000"

    async def read(self) -> Message:
        await asyncio.sleep(PAUSE_S)
        if self.sent == len(self._requests):
            await asyncio.Event().wait()
        self.sent += 1
        return self._requests[self.sent - 1]

    async def write(self, _response: Message) -> None:
        await asyncio.Event().wait()


async def serve_fetch(client: Any) -> None:
    await stream_fetch.serve(GrpcFetch(Mock(), Mock(), SendBudget()), ANYBODY, client)


async def serve_produce(client: Any) -> None:
    await produce().stream(ANYBODY, client)


async def serve_consume(client: Any) -> None:
    consumer: Any = Idle(Rounds())
    image = SimpleNamespace(topics_by_name={"t": None})
    node: Any = SimpleNamespace(open=lambda *_: consumer, image=image, refresh_topics=AsyncMock())
    await GrpcConsume(node, node, AllowAll(), TrafficCounters(), SendBudget()).serve(ANYBODY, client)


def subscribe() -> pb.ConsumeRequest:
    return pb.ConsumeRequest(subscribe=pb.Subscription(group="g", topics=["t"]))


def credit(size: int) -> log_pb2.StreamFetchRequest:
    return log_pb2.StreamFetchRequest(credit_bytes=size)


CASES = {
    "StreamFetch": (serve_fetch, [credit(1), credit(1)]),
    "StreamFetch refuses": (serve_fetch, [credit(1), credit(-1)]),
    "StreamProduce": (serve_produce, [log_pb2.StreamProduceRequest()]),
    "Consume": (serve_consume, [subscribe(), pb.ConsumeRequest()]),
    "Consume refuses": (serve_consume, [subscribe(), subscribe()]),
}


@pytest.mark.parametrize(("serve", "requests"), CASES.values(), ids=CASES.keys())
def test_an_open_stream_keeps_no_request(serve: Serve, requests: list[Message]) -> None:
    # A part keeps the memory of its whole message. Messages allow no weak references.
    watched = [*requests, *(each.subscribe for each in requests if isinstance(each, pb.ConsumeRequest))]

    async def run() -> None:
        client, references = DeafClient(requests), list(map(sys.getrefcount, watched))
        async with asyncio.TaskGroup() as tasks:
            serving = tasks.create_task(serve(client))
            await asyncio.sleep(PAUSE_S * (len(requests) + 1))
            assert (client.sent, serving.done()) == (len(requests), False)
            assert list(map(sys.getrefcount, watched)) == references
            serving.cancel()

    simulate(run())
