"""Producers and nodes make the connections that a failover needs beforehand, also to a node that has restarted."""

import pytest

import ottla
import ottla.sync
from ottla.cluster.peers.network import Peer, TrafficClass
from ottla.cluster.peers.node_network import NodeNetwork
from ottla.cluster.security.authentication.login import Login
from ottla.cluster.security.authentication.passwords import PasswordVerifier
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")


def test_handshakes_and_logins_happen_before_a_failover(monkeypatch: pytest.MonkeyPatch) -> None:
    knowing_anna, connected = set[PasswordVerifier](), set[tuple[NodeNetwork, int]]()
    verify_password, connect_standby = PasswordVerifier.verify_password, NodeNetwork.connect_standby

    async def verify(node: PasswordVerifier, user: str, password: bytes) -> Login:
        login = await verify_password(node, user, password)
        if user == "anna":
            knowing_anna.add(node)
        return login

    async def connect(node: NodeNetwork, peer: Peer) -> None:
        await connect_standby(node, peer)
        streams = [node._request_stream(peer, traffic) for traffic in TrafficClass]
        if all(stream._task for stream in streams):
            connected.add((node, peer.node_id))

    monkeypatch.setattr(PasswordVerifier, "verify_password", verify)
    monkeypatch.setattr(NodeNetwork, "connect_standby", connect)
    with ottla.Embedded(nodes=3, secure=True) as cluster:
        topic, anna = cluster.topic(partitions=1), cluster.user("anna")
        anna.allow("write", topic=topic)
        with ottla.sync.Producer(anna.config) as producer:
            producer.send_and_wait(topic, b"apple")
            cluster.wait_until(lambda: (len(knowing_anna), len(connected)) == (3, 6), timeout=LIMIT_S)
            with cluster.kill(min(set(cluster.nodes) - {cluster.leader_of(topic)})):
                pass
            cluster.wait_until(lambda: (len(knowing_anna), len(connected)) == (4, 8), timeout=LIMIT_S)
