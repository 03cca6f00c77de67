"""Listeners and voters, from text and with errors that name the part that is wrong."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.settings.endpoints import (
    Endpoint,
    advertised,
    listeners,
    open_to_network,
    parse_endpoints,
    parse_voters,
)
from ottla.cluster.settings.node_config import NodeConfig


def config(listen: str, told: str = "") -> NodeConfig:
    return NodeConfig(node_id=1, controller_quorum_voters="1@a:1", listeners=listen, advertised_listeners=told)


def test_names_hosts_and_ports() -> None:
    found = parse_endpoints("listeners", "GRPC://a:1, PEER://:2,GRPC_X://[::1]:3")
    assert found["GRPC"] == Endpoint("GRPC", "a", 1)
    assert found["PEER"].address == "0.0.0.0:2"
    assert found["GRPC_X"].host == "[::1]"
    assert found["GRPC_X"].is_grpc
    assert not found["PEER"].is_grpc


@pytest.mark.parametrize(
    "text", ["a:1", "PEER://a", "PEER://a:x", "PEER://a:65536", "WEB://a:1", "PEER://a:1,PEER://b:2"]
)
def test_the_error_for_an_invalid_endpoint_names_the_cause(text: str) -> None:
    with pytest.raises(ConfigurationError, match="listeners") as raised:
        parse_endpoints("listeners", text)
    assert text.partition("://")[0] in str(raised.value)


def test_a_node_needs_a_listener_for_its_peers() -> None:
    with pytest.raises(ConfigurationError, match="PEER"):
        listeners(config("GRPC://a:1"))


def test_advertised_endpoints_default_to_the_listeners() -> None:
    told = advertised(
        config("GRPC://0.0.0.0:0,PEER://a:2,GRPC_X://b:3", "GRPC_X://outside:4"), {"GRPC": 1234}, "machine"
    )
    assert {name: each.address for name, each in told.items()} == {
        "GRPC": "a:1234",
        "PEER": "a:2",
        "GRPC_X": "outside:4",
    }


def test_a_standalone_node_is_reachable_by_local_clients() -> None:
    """Clients that connect through published ports cannot resolve the container's host name."""
    alone = NodeConfig(listeners="GRPC://0.0.0.0:9090,KAFKA://0.0.0.0:9092,PEER://a:3")
    told = advertised(alone, {}, "f3c1d2")
    assert [each.address for each in told.values()] == ["127.0.0.1:9090", "127.0.0.1:9092", "a:3"]


def test_an_ipv6_address_stands_in_brackets_however_it_was_written() -> None:
    found = parse_endpoints("listeners", "KAFKA://::1:9092,GRPC://[::1]:9090")
    assert [each.address for each in found.values()] == ["[::1]:9092", "[::1]:9090"]


def test_externally_advertised_listeners_count_as_exposed() -> None:
    text = (
        "GRPC://127.0.0.2:1,GRPC_A://[::1]:2,GRPC_B://node1:3,PEER://10.0.0.1:4,"
        "KAFKA://192.168.1.5:5,KAFKA_A://[fd00::1]:6,HTTP://log.example.org:7"
    )
    assert open_to_network(parse_endpoints("listeners", text).values()) == [
        "192.168.1.5:5",
        "[fd00::1]:6",
        "log.example.org:7",
    ]


def test_only_listeners_can_be_advertised() -> None:
    with pytest.raises(ConfigurationError, match="GRPC_X is not in listeners"):
        advertised(config("PEER://a:2", "GRPC_X://b:3"), {}, "machine")


@pytest.mark.parametrize("text", ["", "1@a", "x@a:1", "1@:1", "a:1", "1@a:1,1@b:2"])
def test_invalid_voters_are_rejected(text: str) -> None:
    with pytest.raises(ConfigurationError, match=r"controller\.quorum\.voters"):
        parse_voters(text)


HOSTS = st.from_regex(r"[a-z][a-z0-9.-]{0,20}", fullmatch=True)
PORTS = st.integers(0, 65535)


@given(hosts=st.dictionaries(st.from_regex(r"PEER|GRPC[A-Z_]{0,5}", fullmatch=True), HOSTS), port=PORTS)
def test_endpoints_come_back_as_they_were_written(hosts: dict[str, str], port: int) -> None:
    text = ",".join(f"{name}://{host}:{port}" for name, host in hosts.items())
    wanted = {name: Endpoint(name, host, port) for name, host in hosts.items()}
    assert parse_endpoints("listeners", text) == wanted


@given(voters=st.dictionaries(st.integers(0, 10**6), HOSTS, min_size=1), port=PORTS)
def test_voters_come_back_as_they_were_written(voters: dict[int, str], port: int) -> None:
    text = ",".join(f"{node}@{host}:{port}" for node, host in voters.items())
    assert parse_voters(text) == {node: f"{host}:{port}" for node, host in voters.items()}


@pytest.mark.parametrize(
    ("voters", "client_host", "peer_host"),
    [("1@a.example:1", "a.example", "a.example"), ("2@b:1", "machine", "machine"), ("1@[::1]:1", "machine", "[::1]")],
)
def test_clients_get_the_name_in_the_voters_if_they_can_use_it(voters: str, client_host: str, peer_host: str) -> None:
    endpoints = advertised(NodeConfig(controller_quorum_voters=voters, listeners="HTTP://:1,PEER://:2"), {}, "machine")
    assert (endpoints["HTTP"].host, endpoints["PEER"].host) == (client_host, peer_host)
