"""Nodes accept only peers whose certificates name the same cluster and the node that they claim to be."""

import asyncio
import random
import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path

import grpc
import grpc.aio
import pytest

from ottla.certificates.authority import CLIENT, SERVER, Validity
from ottla.certificates.certificate_folder import CertificateFolder
from ottla.certificates.errors import CertificateError
from ottla.cluster.peers.grpc_network import SERVICE
from ottla.cluster.peers.network import INTRODUCE, Peer, PeerGoneError, PeerRefusedError, PeerStream
from ottla.cluster.peers.node_network import NodeNetwork
from ottla.cluster.ports import ListeningPort
from ottla.cluster.security.tls import handshakes
from ottla.cluster.security.tls.peer_tls import PeerTls
from ottla.cluster.security.tls.tls_settings import TlsSettings
from ottla.cluster.settings.endpoints import PEER, Endpoint
from ottla.local.ports import free_base_port
from tests.support.certificates import certificate_in, client_context, new_certificates
from tests.support.socket_options import unconfirmed_ms
from tests.support.timeouts import LIMIT_S

HOST = "127.0.0.1"

pytestmark = pytest.mark.usefixtures("long_connect_timeouts")


class _Echo:
    async def call(self, _source: int, _method: str, request: bytes) -> bytes:
        return request

    async def stream(self, _method: str, stream: PeerStream) -> None:
        await stream.send(await stream.receive())


def tls_of(certs: CertificateFolder, node_id: int, *, listens: bool = True, migrates: bool = False) -> PeerTls:
    settings = TlsSettings(
        ssl_keystore_location=str(certs.peer_file(node_id)), ssl_truststore_location=str(certs.peer_ca)
    )
    return PeerTls(node_id, settings, listens=listens, migrates=migrates)


def signed_by_the_peer_ca(certs: CertificateFolder, *names: str) -> bytes:
    return certs._authority(certs.peer_ca).issue("x", names, SERVER + CLIENT, Validity(datetime.now(UTC), 1))


@asynccontextmanager
async def pair(here: PeerTls | None, there: PeerTls | None) -> AsyncIterator[tuple[NodeNetwork, Peer]]:
    """Yield the network of node 1, and node 2."""
    peer = Peer(2, f"{HOST}:{free_base_port(1, random.Random()) + 1}")
    first, second = NodeNetwork(1, f"{HOST}:0", lambda: "c", here), NodeNetwork(2, peer.address, lambda: "c", there)
    await second.serve(_Echo())
    try:
        async with asyncio.timeout(LIMIT_S):
            yield first, peer
    finally:
        await first.close()
        await second.close()


async def talks(network: NodeNetwork, peer: Peer) -> None:
    assert await network.call(peer, "Echo", bytes(3_000_000), LIMIT_S) == bytes(3_000_000)
    for method in ("Raft", "Replicate"):
        async with network.open_stream(peer, method) as stream:
            await stream.send(b"y")
            assert await stream.receive() == b"y"


async def open_stream(network: NodeNetwork, peer: Peer) -> None:
    async with network.open_stream(peer, "Raft"):
        pass


async def test_peers_talk_over_tls_and_refuse_plain_text(certs: CertificateFolder) -> None:
    async with pair(tls_of(certs, 1), tls_of(certs, 2)) as (network, peer):
        await talks(network, peer)
    async with pair(None, tls_of(certs, 2)) as (network, peer):
        with pytest.raises(PeerGoneError):
            await network.call(peer, INTRODUCE, b"", LIMIT_S)
        with pytest.raises(PeerGoneError):
            await open_stream(network, peer)
    async with pair(tls_of(certs, 1), None) as (network, peer):
        with pytest.raises(PeerGoneError):
            await network.call(peer, INTRODUCE, b"", LIMIT_S)


async def test_a_caller_cannot_claim_another_id(certs: CertificateFolder) -> None:
    async with pair(tls_of(certs, 3), tls_of(certs, 2)) as (network, peer):
        with pytest.raises(PeerRefusedError, match=r"claims to be node 1.*node-3"):
            await network.call(peer, INTRODUCE, b"", LIMIT_S)
        with pytest.raises(PeerRefusedError, match=r"claims to be node 1.*node-3"):
            await open_stream(network, peer)


def test_a_host_can_claim_only_the_nodes_that_its_certificate_names(certs: CertificateFolder) -> None:
    tls = tls_of(certs, 2)

    def claims() -> list[int]:
        principal = tls.principal_of(certificate_in(certs.peer_file(1)))
        return [node_id for node_id in range(400) if tls.check_claim(principal, node_id) is None]

    assert claims() == [1]
    certs.create_node(1, nodes_per_host=3)
    certs.create_node(1)
    certs.renew_all()
    assert claims() == [1, 102, 103]
    certs.create_node(104)
    with pytest.raises(CertificateError, match="peer104"):
        certs.create_node(1, nodes_per_host=4)
    certs.peer_file(1).write_bytes(signed_by_the_peer_ca(certs, tls.name_of(1), tls.name_of(202)))
    with pytest.raises(CertificateError, match="names no node"):
        claims()


async def test_a_listener_cannot_claim_another_id(certs: CertificateFolder) -> None:
    async with pair(tls_of(certs, 1), tls_of(certs, 3)) as (network, peer):
        with pytest.raises(PeerGoneError):
            await network.call(peer, INTRODUCE, b"", LIMIT_S)
        assert network.grpc._limited_log._counts, "the operator is told"
        with pytest.raises(PeerGoneError, match="mismatch"):
            await open_stream(network, peer)


@pytest.mark.parametrize("kind", ["client", "other CA", "other cluster", "no node", "two nodes"])
def test_other_certificates_are_refused(certs: CertificateFolder, tmp_path: Path, kind: str) -> None:
    pem = {
        "client": certs.create_client("anna").read_bytes(),
        "other CA": new_certificates(tmp_path / "other").peer_file(1).read_bytes(),
        "other cluster": signed_by_the_peer_ca(certs, "node-1.other.ottla.internal"),
        "no node": signed_by_the_peer_ca(certs, "*.ottla.ottla.internal"),
        "two nodes": signed_by_the_peer_ca(certs, "node-1.ottla.ottla.internal", "node-3.ottla.ottla.internal"),
    }[kind]
    (tmp_path / "own.pem").write_bytes(pem)
    impostor = tls_of(certs, 1)
    impostor.client_context = client_context(certs.peer_ca, tmp_path / "own.pem")

    async def run() -> None:
        async with pair(impostor, tls_of(certs, 2)) as (network, peer):
            with pytest.raises(PeerGoneError):
                await open_stream(network, peer)
            credentials = grpc.ssl_channel_credentials(certs.peer_ca.read_bytes(), pem, pem)
            options = [("grpc.ssl_target_name_override", impostor.name_of(2))]
            async with grpc.aio.secure_channel(peer.address, credentials, options) as channel:
                call: grpc.aio.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(f"/{SERVICE}/{INTRODUCE}")
                with pytest.raises(grpc.aio.AioRpcError) as refused:
                    await call(b"", metadata=(("ottla-source", "1"), ("ottla-target", "2")))
                assert refused.value.code() is grpc.StatusCode.UNAVAILABLE

    asyncio.run(run())


async def test_a_renewal_cannot_change_the_node_or_the_cluster(certs: CertificateFolder) -> None:
    tls = tls_of(certs, 1)
    for name in ("node-2.ottla.ottla.internal", "node-1.other.ottla.internal"):
        certs.peer_file(1).write_bytes(signed_by_the_peer_ca(certs, name))
        await tls.renew_certificates()
    assert (tls.counters.reloads, tls.counters.failed_reloads) == (0, 2)


@pytest.mark.parametrize(("first", "second"), [(0, 1), (1, 0), (1, 1), (1, 2), (2, 1), (2, 3), (3, 2)])
def test_nodes_in_adjacent_steps_of_the_migration_talk(certs: CertificateFolder, first: int, second: int) -> None:
    def step(number: int, node_id: int) -> PeerTls | None:
        return tls_of(certs, node_id, listens=number >= 2, migrates=number < 3) if number else None

    async def run() -> None:
        async with pair(step(first, 1), step(second, 2)) as (network, peer):
            await talks(network, peer)

    asyncio.run(run())


def test_one_address_cannot_hold_all_handshakes(certs: CertificateFolder, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(handshakes, "PENDING_MAX", 4)
    monkeypatch.setattr(handshakes, "HANDSHAKE_TIMEOUT_S", 10 * LIMIT_S)

    async def run() -> None:
        async with pair(tls_of(certs, 1), tls_of(certs, 2)) as (network, peer), AsyncExitStack() as stack:
            silent = [await asyncio.open_connection(HOST, int(peer.address.rpartition(":")[2])) for _ in range(8)]
            for _, writer in silent:
                stack.callback(writer.close)
            for reader, _ in silent[:4]:
                with suppress(ConnectionResetError):
                    assert await reader.read() == b""
            await talks(network, peer)

    asyncio.run(run())


@pytest.mark.needs("linux")
async def test_the_kernel_gives_up_connections_on_which_nothing_is_confirmed(certs: CertificateFolder) -> None:
    async with pair(tls_of(certs, 1), tls_of(certs, 2)) as (network, peer), network.open_stream(peer, "Raft"):
        assert list(unconfirmed_ms(int(peer.address.rpartition(":")[2]))) == [2000, 2000]


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="this machine has no IPv6")
def test_a_peer_listener_on_all_addresses_accepts_ipv4_and_ipv6() -> None:
    listening = ListeningPort(Endpoint(PEER, "0.0.0.0", 0), None)
    with listening.socket as bound:
        assert (bound.family, bound.getsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY)) == (socket.AF_INET6, 0)
