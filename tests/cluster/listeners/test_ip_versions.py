"""Which IP versions a listener on all addresses accepts, and how it names its clients."""

import asyncio
import socket

import pytest
import structlog

from ottla.cluster.node.node_security import NodeSecurity
from ottla.cluster.ports import ListeningPort
from ottla.cluster.security.tls.tls_transport import client_host
from ottla.cluster.settings.endpoints import Endpoint, advertised, parse_endpoints
from ottla.cluster.settings.node_config import load
from tests.support.tracked import ROOT

BOTH = ["127.0.0.1", "::1"]
with_ipv6 = pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="this machine has no IPv6")


async def clients_of(endpoint):
    """Connect with both IP versions, and return the hosts that the listener sees."""
    hosts = []

    class Noting(asyncio.Protocol):
        def connection_made(self, transport):
            hosts.append(client_host(transport))
            transport.close()

    listening = ListeningPort(endpoint, None)
    await listening.start_accepting(Noting)
    for host in BOTH if listening.socket.family == socket.AF_INET6 else BOTH[:1]:
        reader, writer = await asyncio.open_connection(host, listening.number)
        await reader.read()
        writer.close()
    listening.stop_accepting()
    return hosts


@with_ipv6
@pytest.mark.parametrize("name", ["KAFKA", "HTTP", "GRPC", "PEER"])
async def test_a_listener_on_all_addresses_names_its_clients_by_their_own_ip_version(name):
    assert await clients_of(Endpoint(name, "[::]", 0)) == BOTH
    assert await clients_of(Endpoint(name, "0.0.0.0", 0)) == (BOTH if name in ("GRPC", "PEER") else BOTH[:1])


async def test_a_machine_without_ipv6_listens_with_ipv4(monkeypatch):
    monkeypatch.setattr(socket, "has_dualstack_ipv6", lambda: False)
    assert await clients_of(Endpoint("KAFKA", "[::]", 0)) == BOTH[:1]


@pytest.mark.parametrize(
    ("host", "warned"), [("0.0.0.0", ["KAFKA"]), ("10.0.0.1", ["KAFKA", "GRPC", "PEER"]), ("[::]", [])]
)
def test_a_node_says_that_it_advertises_ipv6_for_a_listener_without_it(host, warned):
    ports = {"KAFKA": 9092, "GRPC": 9090, "PEER": 9190}
    settings = [
        f"{key}={','.join(f'{name}://{each}:{port}' for name, port in ports.items())}"
        for key, each in (("listeners", host), ("advertised.listeners", "[fd00::1]"))
    ]
    config = load(None, {}, [*settings, "allow.insecure.listeners=true"])
    security = NodeSecurity(config)
    with structlog.testing.capture_logs() as lines:
        security.check_advertised_hosts(advertised(config, {}, "node1"))
    assert [line["hint"].split()[5] for line in lines] == [f"{name}://[::]:{ports[name]}" for name in warned]


def test_the_kubernetes_files_listen_with_both_versions():
    texts = [file.read_text(encoding="utf-8") for file in (ROOT / "deploy/kubernetes").rglob("*.yaml")]
    values = [line.partition("OTTLA_LISTENERS=")[2] for text in texts for line in text.splitlines()]
    assert {each.host for value in values for each in parse_endpoints("listeners", value).values()} == {"[::]"}
