"""RPCs between a component's instances on different nodes, or on the same one."""

import asyncio
from typing import Any

import msgspec
import pytest

from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.peers.network import Peer, PeerGoneError, PeerRefusedError, TrafficClass
from ottla.cluster.peers.routes import MAX_RELAYS
from ottla.cluster.peers.rpc import PeerRpc, RpcEndpoint, RpcMethod
from ottla.errors import ErrorCode, OttlaError
from ottla.simulator.loop import simulate

METHOD = "Half"
HALVE: RpcMethod[int, int] = RpcMethod(METHOD, int, int, TrafficClass.CLIENTS)


class Halving:
    """Halves even numbers and rejects odd ones."""

    async def handle_rpc(self, question: int) -> int:
        if question % 2:
            raise NotCaughtUpError(f"{question} is odd")
        return question // 2


class Wires:
    """The network between the nodes."""

    def __init__(self) -> None:
        self.nodes: dict[int, PeerRpc] = {}
        self.garbles = self.refuses = False
        self.hops: list[tuple[int, TrafficClass]] = []

    def find(self, node_id: int) -> Peer | None:
        return Peer(node_id, "") if node_id in self.nodes else None

    async def call(self, peer: Peer, method: str, request: bytes, _timeout_s: float, traffic: TrafficClass) -> bytes:
        self.hops.append((peer.node_id, traffic))
        if self.refuses:
            raise PeerRefusedError("of another cluster")
        return b"\xc1" if self.garbles else await self.nodes[peer.node_id].endpoints[method].serve(request)


def direct_rpc(node_id: int, network: Any) -> PeerRpc:
    """Return the RPCs of a node that needs no relay."""
    return PeerRpc(node_id, network, network, lambda *_: ())


@pytest.fixture
def wires() -> Wires:
    """Return the network between nodes 1 and 2."""
    return Wires()


@pytest.fixture
def endpoint(wires: Wires) -> RpcEndpoint[int, int]:
    """Register the RPC on both nodes, and return the endpoint of node 1."""
    network: Any = wires
    for node_id in (1, 2):
        wires.nodes[node_id] = direct_rpc(node_id, network)
        wires.nodes[node_id].register(HALVE, Halving())
    return wires.nodes[1].endpoints[METHOD]


@pytest.mark.parametrize("node_id", [1, 2])
def test_every_node_answers_and_refuses_alike(endpoint: RpcEndpoint[int, int], node_id: int) -> None:
    assert simulate(endpoint.call(node_id, 6, 1.0)) == 3
    with pytest.raises(OttlaError, match="7 is odd") as refusal:
        simulate(endpoint.call(node_id, 7, 1.0))
    assert refusal.value.code == NotCaughtUpError("").code != ErrorCode.NONE
    assert refusal.value.retriable


def test_an_unreachable_node_counts_as_gone(wires: Wires, endpoint: RpcEndpoint[int, int]) -> None:
    for node_id, reason in ((-1, "no leader"), (3, "no address")):
        with pytest.raises(PeerGoneError, match=reason):
            simulate(endpoint.call(node_id, 6, 1.0))
    wires.garbles = True
    with pytest.raises(PeerGoneError, match="invalid reply"):
        simulate(endpoint.call(2, 6, 1.0))
    wires.refuses = True
    with pytest.raises(PeerGoneError, match="another cluster"):
        simulate(endpoint.call(2, 6, 1.0))


@pytest.mark.parametrize("traffic", TrafficClass)
def test_a_relayed_request_keeps_its_traffic_class_and_has_a_hop_limit(wires: Wires, traffic: TrafficClass) -> None:
    target = MAX_RELAYS + 2
    for node_id in range(target + 1):
        wires.nodes[node_id] = direct_rpc(node_id, wires)
        wires.nodes[node_id].register(RpcMethod(METHOD, int, int, traffic), Halving())
    sender = wires.nodes[0]
    sender.find_route = lambda node_id, _: tuple(range(1, node_id))
    assert simulate(sender.endpoints[METHOD].call(target - 1, 6, 1.0)) == 3
    assert wires.hops == [(node_id, traffic) for node_id in range(1, target)]
    with pytest.raises(PeerGoneError, match="node 1 could not relay"):
        simulate(sender.endpoints[METHOD].call(target, 6, 1.0))


def test_an_invalid_request_is_refused(endpoint: RpcEndpoint[int, int]) -> None:
    for garbage in (b"", b"\xc1", msgspec.msgpack.encode([1, 2])):
        refusal, _ = msgspec.msgpack.decode(simulate(endpoint.serve(garbage)))
        assert refusal["code"] == ErrorCode.INVALID_REQUEST
        assert f"not a {METHOD} request" in refusal["message"]


class Targets:
    """Returns these nodes as the target, one for each attempt."""

    def __init__(self, *nodes: int) -> None:
        self.nodes = list(nodes)

    async def find(self, _: int) -> int:
        return self.nodes.pop(0) if len(self.nodes) > 1 else self.nodes[0]

    def describe(self, question: int) -> str:
        return f"the node that halves {question}"


@pytest.mark.usefixtures("endpoint")
def test_a_request_is_sent_until_its_target_answers(wires: Wires) -> None:
    network: Any = wires
    for nodes in ((-1, 3, 2), (3, 1)):
        targets = Targets(*nodes)
        assert simulate(direct_rpc(1, network).register(HALVE, Halving(), targets).call_target(6, 1.0)) == 3
        assert targets.nodes == [nodes[-1]]


def test_a_request_without_an_answer_says_what_was_missing(wires: Wires) -> None:
    network: Any = wires
    endpoint = direct_rpc(1, network).register(HALVE, Halving(), Targets(3))
    with pytest.raises(PeerGoneError, match=r"the node that halves 6 .* within 1 s: node 3 has no address"):
        simulate(endpoint.call_target(6, 1.0))


class SlowTarget(Targets):
    """Takes a while to find the node."""

    async def find(self, question: int) -> int:
        await asyncio.sleep(3)
        return await super().find(question)


def test_a_target_may_be_found_slowly(wires: Wires) -> None:
    """The first consumer creates `__consumer_offsets`. At the start of a cluster this takes longer than an attempt."""
    network: Any = wires
    endpoint = direct_rpc(1, network).register(HALVE, Halving(), SlowTarget(1))
    assert simulate(endpoint.call_target(6, 10.0, attempt_s=1.0)) == 3


class Sleeping:
    """A node that does not answer."""

    async def handle_rpc(self, _: int) -> int:
        await asyncio.sleep(60)
        return 0


@pytest.mark.usefixtures("endpoint")
def test_an_attempt_that_takes_too_long_is_repeated(wires: Wires) -> None:
    network: Any = wires
    endpoint = direct_rpc(1, network).register(HALVE, Sleeping(), Targets(1, 2))
    assert simulate(endpoint.call_target(6, 5.0, attempt_s=1.0)) == 3
