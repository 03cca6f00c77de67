"""Requests and streams between two nodes, over real sockets."""

import asyncio
import gc
import random
import socket
import weakref
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import Any

import pytest

from ottla.cluster.messaging.conditional.conditional_leader import PUBLISH_CONDITIONAL
from ottla.cluster.messaging.delays.delay_service import STORE_DELAYED
from ottla.cluster.messaging.publishing.publish_leader import PUBLISH
from ottla.cluster.peers.network import (
    AcceptedStream,
    Peer,
    PeerGoneError,
    PeerRefusedError,
    PeerRequestTooLargeError,
    TrafficClass,
)
from ottla.cluster.peers.node_network import NodeNetwork
from ottla.cluster.peers.request_stream import REQUEST_BYTES_MAX
from ottla.cluster.peers.rpc import RELAY, RpcMethod
from ottla.cluster.ports import ListenerError
from ottla.cluster.settings.memory_shares import divide_memory
from ottla.cluster.transactions.service import VERIFY
from ottla.local.ports import free_base_port
from tests.support.timeouts import LIMIT_S
from tests.support.tls_listeners import until

HOST = "127.0.0.1"

pytestmark = pytest.mark.usefixtures("long_connect_timeouts")


class Echo:
    """Echoes everything, and records the peer address of each stream."""

    def __init__(self) -> None:
        self.addresses: dict[str, str] = {}

    async def call(self, _source: int, method: str, request: bytes) -> bytes:
        if method == "Never":
            await asyncio.get_running_loop().create_future()
        if method == "Refused":
            raise PeerGoneError("refused")
        return request

    async def stream(self, method: str, stream: AcceptedStream) -> None:
        self.addresses[method] = stream.peer_address
        try:
            while True:
                await stream.send(await stream.receive())
        except PeerGoneError:
            return


async def echoed(network: NodeNetwork, peer: Peer, method: str) -> bytes:
    async with network.open_stream(peer, method) as stream:
        await stream.send(b"x")
        return await stream.receive()


@asynccontextmanager
async def two_nodes(service: Echo, memory: int | None = None) -> AsyncIterator[tuple[NodeNetwork, Peer]]:
    """Yield the network of node 1, and the peer, node 2, that offers the service."""
    peer = Peer(2, f"{HOST}:{free_base_port(1, random.Random())}")
    there = NodeNetwork(2, peer.address, lambda: "c", shares=divide_memory(memory, 0, ()))
    here = NodeNetwork(1, f"{HOST}:0", lambda: "c", advertised="node1:9190")
    await there.serve(service)
    try:
        async with asyncio.timeout(LIMIT_S):
            yield here, peer
    finally:
        await here.close()
        await there.close()


async def test_each_traffic_class_and_each_stream_has_a_connection_of_its_own() -> None:
    service = Echo()
    async with two_nodes(service) as (here, peer), here.open_stream(peer, "Raft"), here.open_stream(peer, "Replicate"):
        for traffic in 2 * [*TrafficClass]:
            assert await here.call(peer, "Ping", b"y", LIMIT_S, traffic) == b"y"
        assert [len(connection.streams) for connection in here.grpc._in_use] == [1] * (2 + len(TrafficClass))
    assert service.addresses == dict.fromkeys(("Raft", "Replicate"), "node1:9190")


async def test_a_node_that_asks_for_a_second_port_gets_zero() -> None:
    """A node of 0.6.0 then uses gRPC for everything."""
    async with two_nodes(Echo()) as (here, peer):
        assert await here.grpc.call(peer, "TcpPort", b"", LIMIT_S) == b"0"


async def test_a_port_that_is_in_use_is_reported_with_its_setting() -> None:
    with socket.create_server((HOST, 0)) as other_program:
        port = other_program.getsockname()[1]
        network = NodeNetwork(1, f"{HOST}:{port}", lambda: "c")
        with pytest.raises(ListenerError, match=f"{HOST}:{port}: .* `listeners`"):
            await network.serve(Echo())


async def test_a_node_is_reached_again_after_its_restart() -> None:
    peer = Peer(2, f"{HOST}:{free_base_port(1, random.Random())}")
    async with asyncio.timeout(LIMIT_S), AsyncExitStack() as stack:
        here = NodeNetwork(1, f"{HOST}:0", lambda: "c")
        stack.push_async_callback(here.close)
        for _ in range(2):
            there = NodeNetwork(2, peer.address, lambda: "c")
            await there.serve(Echo())
            assert await echoed(here, peer, "Replicate") == b"x"
            await here.connect_standby(peer)
            assert await here.call(peer, "Ping", b"y", LIMIT_S) == b"y"
            await there.close()
            await until(lambda: not here.grpc._in_use)


async def test_a_node_of_another_cluster_is_refused() -> None:
    async with two_nodes(Echo()) as (here, peer):
        assert await echoed(here, peer, "Raft") == b"x"
        stranger = NodeNetwork(3, f"{HOST}:0", lambda: "another")
        with pytest.raises(PeerRefusedError, match="belongs to cluster another"):
            await echoed(stranger, peer, "Raft")
        with pytest.raises(PeerRefusedError, match="belongs to cluster another"):
            await stranger.grpc.call(peer, "Ping", b"", LIMIT_S)
        await stranger.close()


async def test_a_request_that_is_too_large_is_refused_at_once_and_others_go_on() -> None:
    """Such a request used to break the stream that all requests share, and was resent until its deadline."""

    async with two_nodes(Echo()) as (here, peer), asyncio.TaskGroup() as tasks:
        waiting = tasks.create_task(here.call(peer, "Never", b"", LIMIT_S))
        largest = bytes(REQUEST_BYTES_MAX)
        assert await here.call(peer, "Ping", largest, LIMIT_S) == largest
        with pytest.raises(PeerRequestTooLargeError, match=str(REQUEST_BYTES_MAX)):
            await here.call(peer, "Ping", largest + b"x", LIMIT_S)
        assert not waiting.done()
        waiting.cancel()


@pytest.mark.parametrize(("memory", "admitted"), [(256 << 20, 2), (None, 64)])
async def test_a_peers_unanswered_requests_take_at_most_a_share_of_the_memory(
    memory: int | None, admitted: int
) -> None:
    """A slow leader gets the same batches again and again. They used to take half of a limit of 256 MB."""

    class SlowLeader(Echo):
        answers = asyncio.Semaphore(0)
        arrivals = asyncio.Semaphore(0)
        unanswered = most_unanswered = 0

        async def call(self, _source: int, method: str, request: bytes) -> bytes:
            if method == "Publish":
                self.unanswered += 1
                self.most_unanswered = max(self.most_unanswered, self.unanswered)
                self.arrivals.release()
                await self.answers.acquire()
                self.unanswered -= 1
            return b""

    leader, request = SlowLeader(), bytes(1 << 20)
    async with two_nodes(leader, memory) as (here, peer), asyncio.TaskGroup() as tasks:
        for _ in range(2 * admitted):
            tasks.create_task(here.call(peer, "Publish", request, LIMIT_S, TrafficClass.CLIENTS))
        for _ in range(admitted):
            await leader.arrivals.acquire()
        # Heartbeats still arrive. Meanwhile the leader has time to read more requests than it should.
        for _ in range(100):
            await here.call(peer, "Heartbeat", b"", LIMIT_S)
        for _ in range(2 * admitted):
            leader.answers.release()
    assert leader.most_unanswered == admitted


@pytest.mark.parametrize("method", [PUBLISH, PUBLISH_CONDITIONAL, STORE_DELAYED], ids=lambda method: method.name)
@pytest.mark.parametrize("is_relayed", [False, True])
async def test_requests_with_records_do_not_hold_up_other_requests(
    method: RpcMethod[Any, Any], is_relayed: bool
) -> None:
    """A leader appends a transaction's records once the coordinator has verified it. Two nodes that had reached their
    limits with each other's records used to wait for each other until their clients gave up.
    """
    at_limit, verified = asyncio.Event(), asyncio.Event()

    class Leader(Echo):
        async def call(self, _source: int, method: str, request: bytes) -> bytes:
            if request:
                at_limit.set()
                await verified.wait()
            return method.encode()

    async with two_nodes(Leader(), 256 << 20) as (here, peer), asyncio.TaskGroup() as tasks:
        name = RELAY.name if is_relayed else method.name
        tasks.create_task(here.call(peer, name, bytes(8 << 20), LIMIT_S, method.traffic))
        await at_limit.wait()
        assert await here.call(peer, VERIFY.name, b"", LIMIT_S, VERIFY.traffic) == b"VerifyTransaction"
        verified.set()


@pytest.mark.parametrize("failure", ["timeout", "refusal", "closed stream"])
async def test_a_failed_call_frees_its_callers_data_without_garbage_collection(failure: str) -> None:
    """On a slow host, many calls with batches time out, and a node rarely collects all reference cycles."""

    class Batches:
        pass

    async def publish(_batches: Batches) -> None:
        await here.call(
            peer, "Refused" if failure == "refusal" else "Never", b"", 0.01 if failure == "timeout" else LIMIT_S
        )

    async def fail(batches: Batches) -> None:
        # `pytest.raises` would keep the traceback.
        with suppress(PeerGoneError):
            await publish(batches)
            pytest.fail("the call has succeeded")

    gc.disable()
    try:
        async with two_nodes(Echo()) as (here, peer):
            batches = Batches()
            reference, call = weakref.ref(batches), asyncio.create_task(fail(batches))
            del batches
            await here.call(peer, "Ping", b"", LIMIT_S)
            if failure == "closed stream":
                await here.close()
            await call
        assert reference() is None
    finally:
        gc.enable()


async def test_a_node_that_has_stopped_asks_nobody() -> None:
    """A caller retries at once when its peer is gone. That used to leak a task."""

    async with two_nodes(Echo()) as (here, peer):
        waiting = asyncio.ensure_future(here.call(peer, "Never", b"", LIMIT_S))
        assert await here.call(peer, "Ping", b"", LIMIT_S) == b""
        await here.close()
        with pytest.raises(PeerGoneError):
            await waiting
        for method in ("Ping", "Publish"):
            with pytest.raises(PeerGoneError, match="has stopped"):
                await here.call(peer, method, b"", LIMIT_S)
        assert not [each for each in asyncio.all_tasks() if "Exchange" in repr(each)]


@pytest.mark.parametrize("method", ["Raft", "Replicate"])
def test_the_error_of_an_ended_stream_names_the_address(method: str) -> None:
    class Silent(Echo):
        async def stream(self, method: str, stream: AcceptedStream) -> None:
            await stream.receive()

    async def run() -> None:
        async with two_nodes(Silent()) as (here, peer):
            with pytest.raises(PeerGoneError, match=f"node 2 at {peer.address}"):
                await echoed(here, peer, method)

    asyncio.run(run())


def test_an_error_of_the_streams_user_is_not_taken_for_a_lost_peer() -> None:
    service = Echo()

    async def run() -> None:
        async with two_nodes(service) as (here, peer):
            with pytest.raises(TimeoutError, match="of the user"):
                async with here.open_stream(peer, "Raft"):
                    raise TimeoutError("of the user")
            assert await echoed(here, peer, "Later") == b"x"

    asyncio.run(run())
