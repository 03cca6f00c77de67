"""Clients wait for the delay that an overloaded node asks for, and for nothing else."""

import asyncio
import random
from collections.abc import Sequence
from itertools import pairwise
from typing import Any
from unittest.mock import Mock

import grpc
import grpc.aio
import pytest

from ottla import Admin
from ottla.client.channels import CHANNELS
from ottla.client.cluster_view import ClusterView
from ottla.client.coordinator_link import CoordinatorLink
from ottla.client.errors import BrokerError, NoBrokerError
from ottla.client.liveness.blocked_heartbeats import BlockedHeartbeats
from ottla.client.pushback import MAX_DELAY_S, pushback_s
from ottla.errors import PUSHBACK_KEY
from ottla.v1 import groups_pb2
from tests.support.overloaded_server import DELAY_S, PUSHBACK, overloaded_server


def unavailable(trailers: Sequence[tuple[str, str]]) -> grpc.aio.AioRpcError:
    return grpc.aio.AioRpcError(grpc.StatusCode.UNAVAILABLE, grpc.aio.Metadata(), grpc.aio.Metadata(*trailers), "no")


class Node:
    """Stands in for the channel to a node. It refuses its next calls with the trailers in `refusals`."""

    def __init__(self, *refusals: Sequence[tuple[str, str]]) -> None:
        self.refusals = list(refusals)
        self.calls_s: list[float] = []

    def __getattr__(self, _kind_of_call: str) -> Any:
        return lambda *_, **__: self.call

    async def call(self, *_: object, **__: object) -> groups_pb2.FindCoordinatorResponse:
        self.calls_s.append(asyncio.get_running_loop().time())
        if self.refusals:
            raise unavailable(self.refusals.pop(0))
        response = groups_pb2.FindCoordinatorResponse()
        response.coordinators.add(host="b", port=1)
        return response

    @property
    def pauses_s(self) -> list[float]:
        return [later_s - sooner_s for sooner_s, later_s in pairwise(self.calls_s)]


def view_of(**nodes: Node) -> ClusterView:
    token = CHANNELS.set(Mock(open=lambda address: nodes[address.removesuffix(":1")]))
    try:
        return ClusterView([f"{name}:1" for name in nodes])
    finally:
        CHANNELS.reset(token)


async def ask(view: ClusterView, timeout_s: float = 15.0) -> None:
    request = groups_pb2.FindCoordinatorRequest()
    await view.ask_groups(lambda stub, _: stub.FindCoordinator(request), timeout_s=timeout_s)


def assert_delays_with_jitter(node: Node) -> None:
    assert all(DELAY_S <= pause_s <= 1.51 * DELAY_S for pause_s in node.pauses_s)
    assert len({round(pause_s, 3) for pause_s in node.pauses_s}) > 1


@pytest.mark.virtual_time
async def test_a_call_is_repeated_after_each_delay_until_its_timeout() -> None:
    node = Node(*[PUSHBACK] * 10)
    view = view_of(a=node)
    with pytest.raises(NoBrokerError):
        await ask(view, timeout_s=2.0)
    assert node.calls_s[-1] - node.calls_s[0] <= 2.0
    await ask(view)
    assert_delays_with_jitter(node)


@pytest.mark.virtual_time
async def test_other_nodes_and_a_failover_do_not_wait() -> None:
    overloaded, failing = Node(PUSHBACK), Node(())
    view = view_of(a=overloaded, b=failing)
    with pytest.raises(NoBrokerError):
        await ask(view, timeout_s=0.1)
    await ask(view)
    assert failing.calls_s == overloaded.calls_s * 2


@pytest.mark.virtual_time
@pytest.mark.parametrize("timeout_s", [1.0, 6.0])
async def test_a_call_to_a_coordinator_waits(timeout_s: float) -> None:
    coordinator = Node(*[PUSHBACK] * 10)
    link = CoordinatorLink(view_of(a=Node(), b=coordinator), "group", random.Random(1))
    await link.call_on_channel(coordinator.call, lambda _: None, timeout_s, 30.0)
    assert_delays_with_jitter(coordinator)


@pytest.mark.parametrize(("text", "delay_s"), [("500", 0.5), ("999999999", MAX_DELAY_S), ("-1", 0), ("soon", 0)])
def test_the_delay_is_bounded(text: str, delay_s: float) -> None:
    assert delay_s <= pushback_s(unavailable([(PUSHBACK_KEY, text)])) <= 1.5 * delay_s


@pytest.mark.level("nightly")
async def test_an_admin_reads_the_delay_from_a_real_server() -> None:
    with overloaded_server() as server:
        async with Admin(server.address) as admin:
            with pytest.raises(BrokerError, match="enough"):
                await admin.describe_cluster()
    assert min(server.pauses_s) >= DELAY_S


@pytest.mark.level("nightly")
def test_the_heartbeats_of_a_blocked_program_wait() -> None:
    with overloaded_server() as server:
        heartbeats = BlockedHeartbeats(Mock(), Mock(address=server.address), ClusterView(server.address))
        heartbeats._send(groups_pb2.ConsumerGroupHeartbeatRequest())
        heartbeats.stop()
    assert len(server.pauses_s) == 3
    assert min(server.pauses_s) >= DELAY_S
