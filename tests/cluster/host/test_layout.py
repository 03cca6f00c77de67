"""Each node of a host gets its own id, ports and folder from the host's settings."""

import pytest
from msgspec.structs import replace

from ottla.cluster.errors import ConfigurationError
from ottla.cluster.host.layout import node_configs
from ottla.cluster.settings.endpoints import advertised
from ottla.cluster.settings.node_config import NodeConfig
from ottla.cluster.settings.security_protocols import security_protocols
from ottla.common.node_ids import NODES_PER_HOST_MAX, host_node_ids

HOST = NodeConfig(
    node_id=2,
    controller_quorum_voters="1@a.example:9190,2@b.example:9190",
    listeners=NodeConfig().listeners.replace("127.0.0.1", "0.0.0.0"),
    log_dir="log.dir",
)


def test_the_first_node_keeps_its_settings_and_the_only_vote() -> None:
    first, *others = node_configs(HOST, NODES_PER_HOST_MAX, "machine").values()
    assert first == replace(HOST, broker_host="host-2", nodes_on_host=NODES_PER_HOST_MAX)
    assert {(config.process_roles, config.broker_host) for config in others} == {("broker", "host-2")}
    assert node_configs(replace(HOST, broker_host="b"), 2, "machine")[202].broker_host == "b"


def test_the_ids_of_a_hundred_hosts_differ() -> None:
    node_ids = [node_id for first_id in range(100) for node_id in host_node_ids(first_id, NODES_PER_HOST_MAX)]
    assert len(set(node_ids)) == 100 * NODES_PER_HOST_MAX


def test_additional_nodes_advertise_the_names_of_the_first() -> None:
    config = node_configs(replace(HOST, advertised_listeners="KAFKA://[::2]:30000"), 2, "machine")[202]
    addresses = [endpoint.address for endpoint in advertised(config, {}, "machine").values()]
    assert addresses == ["b.example:9093", "[::2]:30003", "b.example:9193"]


def test_additional_nodes_join_a_standalone_node() -> None:
    assert node_configs(NodeConfig(), 2, "machine")[102].controller_quorum_voters == "1@127.0.0.1:9190"


def test_additional_nodes_keep_the_security_of_their_listeners_and_have_their_own_audit_file() -> None:
    host = replace(
        HOST,
        listener_security_protocol_map="GRPC:SASL_SSL,HTTP:SSL,KAFKA_a:SSL",
        listeners=f"{HOST.listeners},KAFKA_a://:7000",
        listener_overrides={name: {"ssl.client.auth": "required"} for name in ("http", "kafka_a")},
        audit_log_location="audit.log",
    )
    config = node_configs(host, 2, "machine")[202]
    assert security_protocols(config).items() < security_protocols(host).items()
    assert config.for_listener("KAFKA_a").ssl_client_auth == "required"
    assert config.audit_log_location == "audit.log-node202"


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"node_port_step": 2}, "node 202 cannot start: its port 9092 is also a port of node 2; set node.port.step"),
        ({"node_port_step": 60_000}, "node 202 cannot start: 9090 . 60000 is not a port"),
        ({"listeners": "GRPC://:0,PEER://:1"}, "node 202 cannot start: the listener GRPC has port 0"),
        ({"controller_quorum_voters": "2@a:1,203@b:1"}, "node 203 cannot start: its id belongs to a voter"),
        ({"node_id": 30_000_000}, "node 3000000002 cannot start: its id is above"),
    ],
)
def test_an_impossible_layout_names_the_node(changes: dict[str, object], message: str) -> None:
    with pytest.raises(ConfigurationError, match=message):
        node_configs(replace(HOST, **changes), 3, "machine")
