"""Fixtures for the tests of a node's parts."""

import pytest

from ottla.cluster.peers import grpc_network, node_network, tcp_streams, tls_detection
from tests.support.timeouts import LIMIT_S


@pytest.fixture
def long_connect_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a connection between nodes take as long as a busy host needs. Nodes retry, but tests try only once."""
    monkeypatch.setattr(node_network, "PORT_TIMEOUT_S", LIMIT_S)
    monkeypatch.setattr(tcp_streams, "CONNECT_TIMEOUT_S", LIMIT_S)
    monkeypatch.setattr(grpc_network, "CONNECT_TIMEOUT_S", LIMIT_S)
    monkeypatch.setattr(tls_detection, "TIMEOUT_S", LIMIT_S)
    # gRPC uses this option as the timeout of an attempt to connect.
    options = dict(grpc_network.CHANNEL_OPTIONS) | {"grpc.min_reconnect_backoff_ms": int(LIMIT_S * 1000)}
    monkeypatch.setattr(grpc_network, "CHANNEL_OPTIONS", list(options.items()))
