"""The host names under which the HTTP listener accepts requests."""

import pytest

from ottla.cluster.listeners.http.hosts import AllowedHosts

HOSTS = AllowedHosts(["node1.shop.example", " Metrics.example. ", "", "[::1]"])


@pytest.mark.parametrize(
    "host",
    [
        "",
        "127.0.0.1",
        "127.0.0.1:8080",
        "192.168.1.5:19391",
        "[::1]",
        "[::1]:8080",
        "[fe80::1]:8080",
        "localhost:8080",
        "LOCALHOST.",
        "node1:8080",
        "node1.shop.example:8080",
        "metrics.example",
    ],
)
def test_names_of_this_node_pass(host: str) -> None:
    assert HOSTS.passes(host)


@pytest.mark.parametrize(
    "host",
    [
        "evil.example",
        "evil.example:8080",
        "shop.example",
        "a.node1.shop.example",
        "127.0.0.1.evil.example:8080",
        "[evil.example]:8080",
        "evil.example:80:80",
        "1.2.3",
    ],
)
def test_foreign_host_names_are_rejected(host: str) -> None:
    """DNS rebinding: an attacker's page makes its own host name resolve to this node."""
    assert not HOSTS.passes(host)
