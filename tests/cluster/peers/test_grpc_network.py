"""Streams and calls between two nodes over real gRPC."""

import asyncio
import random
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from unittest.mock import Mock, patch

import pytest

from ottla.cluster.peers.grpc_network import GrpcPeerNetwork
from ottla.cluster.peers.network import AcceptedStream, Peer, PeerGoneError, PeerService, Probe
from ottla.cluster.replication.frames import FRAME_BYTES
from ottla.local.ports import free_base_port
from ottla.storage.log_config import MAX_BATCH_BYTES
from tests.support.socket_options import unconfirmed_ms
from tests.support.timeouts import LIMIT_S
from tests.support.tls_listeners import until

pytestmark = pytest.mark.usefixtures("long_connect_timeouts")


class _Silent:
    """Accepts streams but sends nothing, and fails every call."""

    async def call(self, source: int, method: str, request: bytes) -> bytes:
        raise PeerGoneError(f"{method} from {source}: {len(request)} bytes")

    async def stream(self, method: str, stream: AcceptedStream) -> None:
        try:
            while True:
                await stream.receive()
        except PeerGoneError:
            return


class _Echo(_Silent):
    async def stream(self, method: str, stream: AcceptedStream) -> None:
        await stream.send(await stream.receive())
        await super().stream(method, stream)


@asynccontextmanager
async def two_nodes(service: PeerService) -> AsyncIterator[tuple[GrpcPeerNetwork, Peer]]:
    """Yield the network of node 1, and the peer, node 2, that offers the service."""
    port = free_base_port(1, random.Random())
    peer = Peer(2, f"127.0.0.1:{port}")
    there = GrpcPeerNetwork(2, peer.address, lambda: "c")
    here = GrpcPeerNetwork(1, f"127.0.0.1:{port + 1}", lambda: "c")
    await there.serve(service)
    try:
        yield here, peer
    finally:
        await here.close()
        await there.close()


def test_a_stream_tells_where_the_node_that_opened_it_is_reached() -> None:
    class Asked(_Silent):
        def __init__(self) -> None:
            self.address = asyncio.get_running_loop().create_future()

        async def stream(self, method: str, stream: AcceptedStream) -> None:
            self.address.set_result(stream.peer_address)
            await super().stream(method, stream)

    async def run() -> None:
        asked = Asked()
        async with two_nodes(asked) as (_, peer), asyncio.timeout(LIMIT_S):
            caller = GrpcPeerNetwork(3, "0.0.0.0:0", lambda: "c", advertised="node3:9190")
            async with caller.open_stream(peer, "Raft"):
                assert await asked.address == "node3:9190"
            await caller.close()

    asyncio.run(run())


async def test_a_stream_outlives_the_failure_of_another_and_its_reader_learns_of_a_stop() -> None:
    """The reading task must get an error, not be cancelled."""
    async with (
        two_nodes(_Echo()) as (here, peer),
        asyncio.timeout(LIMIT_S),
        here.open_stream(peer, "Replicate") as stream,
    ):
        with pytest.raises(PeerGoneError, match="our own"):
            async with here.open_stream(peer, "Replicate"):
                raise PeerGoneError("our own")
        await stream.send(b"x")
        assert await stream.receive() == b"x"
        reading = asyncio.create_task(stream.receive())
        await asyncio.sleep(0)
        await here.close()
        with pytest.raises(PeerGoneError):
            await reading


@pytest.mark.parametrize("has_died", [False, True])
async def test_a_spare_connection_is_used_unless_it_has_died(has_died: bool) -> None:
    async with two_nodes(_Echo()) as (here, peer), asyncio.timeout(LIMIT_S):
        for _ in range(2):
            await here.connect_ahead(peer, "Replicate")
        ((spare, _),) = here._spare.values()
        if has_died:
            spare.transport.get_extra_info("socket").shutdown(socket.SHUT_RDWR)
            await until(spare.transport.is_closing)
        async with here.open_stream(peer, "Replicate") as stream:
            await stream.send(b"x")
            assert await stream.receive() == b"x"
            assert (spare in here._in_use, here._spare) == (not has_died, {})


@pytest.mark.parametrize("frame", [b"frame", b""])
async def test_the_frames_of_an_iteration_are_sent_with_one_write(frame: bytes) -> None:
    """Each write is a system call and wakes up the peer."""
    async with two_nodes(_Echo()) as (here, peer), asyncio.timeout(LIMIT_S), here.open_stream(peer, "Raft") as stream:
        (connection,) = here._in_use
        with patch.object(connection, "transport", Mock(wraps=connection.transport)) as transport:
            await stream.send(frame)
            await stream.send(frame)
            await asyncio.sleep(0)
        transport.write.assert_called_once()
        assert await stream.receive() == frame


def test_the_largest_batch_passes_between_nodes() -> None:
    """A batch that did not fit broke the stream repeatedly, which stalled all partitions on that stream."""
    frame = bytes(MAX_BATCH_BYTES + FRAME_BYTES)

    async def run() -> None:
        async with (
            two_nodes(_Echo()) as (here, peer),
            asyncio.timeout(LIMIT_S),
            here.open_stream(peer, "Replicate") as stream,
        ):
            await stream.send(frame)
            assert len(await stream.receive()) == len(frame)

    asyncio.run(run())


@pytest.mark.needs("linux")
async def test_the_kernel_gives_up_a_connection_on_which_nothing_is_confirmed() -> None:
    """Checks the TCP_USER_TIMEOUT of the sockets at both ends."""

    async with two_nodes(_Silent()) as (here, peer):
        async with asyncio.timeout(LIMIT_S), here.open_stream(peer, "Replicate"):
            limits_ms = list(unconfirmed_ms(int(peer.address.rpartition(":")[2])))
        assert len(limits_ms) == 2
        assert all(0 < each <= 3000 for each in limits_ms)


@pytest.mark.parametrize(
    ("code", "found"),
    [(socket.EAI_NONAME, Probe.DEAD), (socket.EAI_AGAIN, Probe.SILENT), (socket.EAI_FAIL, Probe.SILENT)],
)
async def test_a_failing_name_server_proves_no_death(code: int, found: Probe, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("socket.getaddrinfo", Mock(side_effect=socket.gaierror(code, "")))
    assert await GrpcPeerNetwork(1, "127.0.0.1:0", lambda: "").probe(Peer(2, "node2:9190"), LIMIT_S) is found
