"""Requests to the active controller: routing, retries, and local visibility before the response."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from ottla.cluster.failover.controller_client import ControllerClient, ControllerUnavailableError
from ottla.cluster.failover.controller_locator import ControllerLocator
from ottla.cluster.peers.network import Peer, PeerGoneError
from ottla.common.callbacks import Callbacks
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import NotControllerError, UnknownTopicError
from ottla.kraft.metadata.replies import Done
from ottla.kraft.metadata.requests import AllocateProducerIds
from ottla.kraft.quorum_controller import ControllerAnswer
from ottla.simulator.loop import simulate
from tests.cluster.peers.test_rpc import direct_rpc

REQUEST = AllocateProducerIds(node_id=3, broker_epoch=1)


class World:
    """Node 1 sends the requests and believes that `leader` is the controller. `answers` are returned in order."""

    def __init__(self, leader: int | None, *answers: ControllerAnswer | Exception) -> None:
        self.answers = list(answers)
        self.asked = 0
        self.commit_s = 0.0
        self.waited_for: list[int] = []
        self.image = SimpleNamespace(offset=6)
        node: Any = self
        membership = SimpleNamespace(voters={1, 2, 3})
        driver: Any = SimpleNamespace(node_id=1, node=SimpleNamespace(leader_id=leader, term=1, membership=membership))
        driver.on_leadership = self.on_leadership = Callbacks()
        self.raft = driver.node
        links: Any = SimpleNamespace(dead=())
        self.client = ControllerClient(direct_rpc(1, node), ControllerLocator(driver, links), node, node)
        """The client of node 1."""
        self._other = direct_rpc(2, node)
        ControllerClient(self._other, ControllerLocator(driver, links), node, node)

    def find(self, node_id: int) -> Peer:
        return Peer(node_id, f"node{node_id}:9190")

    async def submit(self, _request: object) -> ControllerAnswer:
        self.asked += 1
        answer = self.answers.pop(0)
        await asyncio.sleep(self.commit_s)
        if isinstance(answer, Exception):
            raise answer
        return answer

    async def call(self, _peer: Peer, method: str, request: bytes, _timeout_s: float, _traffic: object = None) -> bytes:
        first = self.answers[0]
        if isinstance(first, PeerGoneError):
            self.asked += 1
            del self.answers[0]
            raise first
        return await self._other.endpoints[method].serve(request)

    async def applied(self, offset: int) -> None:
        await asyncio.sleep(0.5)
        self.waited_for.append(offset)


@pytest.mark.parametrize("leader", [1, 2])
def test_a_change_returns_when_it_is_visible_locally(leader: int) -> None:
    """A client that has created a topic must find it with its next request."""
    world = World(leader, ControllerAnswer(7, Done()))
    assert simulate(world.client.call(REQUEST, 5.0)) == Done()
    assert world.waited_for == [7]


@pytest.mark.parametrize("leader", [1, 2])
def test_a_controller_error_is_raised_unchanged(leader: int) -> None:
    world = World(leader, UnknownTopicError("no t"))
    with pytest.raises(OttlaError, match="no t") as raised:
        simulate(world.client.call(REQUEST, 5.0))
    assert raised.value.code == UnknownTopicError.code
    assert world.asked == 1


def test_a_request_is_retried_until_it_is_answered() -> None:
    world = World(2, PeerGoneError("gone"), NotControllerError("not me"), ControllerAnswer(7, Done()))
    assert simulate(world.client.call(REQUEST, 5.0)) == Done()
    assert world.asked == 3


@pytest.mark.parametrize("error", [PeerGoneError("gone"), NotControllerError("not me")])
def test_a_request_without_retries_is_sent_once(error: OttlaError) -> None:
    """I3: the controller could accept a silently resent proposal that the leader believes was rejected."""
    world = World(2, error, ControllerAnswer(7, Done()))
    with pytest.raises(ControllerUnavailableError):
        simulate(world.client.call_once(REQUEST, 5.0))
    assert world.asked == 1
    assert simulate(world.client.call_once(REQUEST, 5.0)) == Done()
    assert world.asked == 2


def test_a_missing_controller_is_reported_in_time() -> None:
    world = World(None)
    with pytest.raises(ControllerUnavailableError, match="within 2 s"):
        simulate(world.client.call(REQUEST, 2.0))
    with pytest.raises(ControllerUnavailableError, match="does not know of a leader"):
        simulate(world.client.call_once(REQUEST, 2.0))


@pytest.mark.virtual_time
@pytest.mark.parametrize(("term", "asked"), [(1, 1), (2, 2)])
async def test_a_slow_request_is_repeated_only_after_an_election(term: int, asked: int) -> None:
    world = World(2, ControllerAnswer(7, Done()), ControllerAnswer(8, Done()))
    world.commit_s = 7.0
    asyncio.get_running_loop().call_later(3.0, setattr, world.raft, "term", term)
    assert await world.client.call(REQUEST, 20.0) == Done()
    assert world.asked == asked
