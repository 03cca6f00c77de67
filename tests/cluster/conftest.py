"""Fixtures for the tests of a node's parts."""

import pytest

from ottla.cluster.peers import grpc_network, tls_detection
from tests.support.timeouts import LIMIT_S


@pytest.fixture
def long_connect_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a connection between nodes take as long as a busy host needs. Nodes retry, but tests try only once."""
    monkeypatch.setattr(grpc_network, "CONNECT_TIMEOUT_S", LIMIT_S)
    monkeypatch.setattr(tls_detection, "TIMEOUT_S", LIMIT_S)
