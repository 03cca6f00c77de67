"""Addresses advertised to Kafka clients."""

from uuid import UUID

from ottla.client.kafka.listeners import matching_grpc_listener
from ottla.cluster.listeners.grpc.handlers.metadata import kafka_address
from ottla.cluster.listeners.kafka.addresses import kafka_endpoint, node_endpoints
from ottla.kraft.metadata.records import BrokerEndpoint, RegisterBroker
from tests.support.metadata_images import image_of


def test_a_kafka_client_gets_an_ipv6_address_without_brackets() -> None:
    """Brackets belong only in `host:port` strings. Clients tried to resolve a host called `[::1]`."""
    listeners = {"KAFKA": BrokerEndpoint("[::1]", 9092), "GRPC": BrokerEndpoint("[::1]", 9090)}
    image = image_of(RegisterBroker(node_id=1, broker_epoch=1, incarnation=UUID(int=1), listeners=listeners))
    assert kafka_endpoint(image, 1, "KAFKA_OTHER") == BrokerEndpoint("::1", 9092)
    (told,) = node_endpoints(image, {1}, "KAFKA")
    assert (told.host, told.port) == ("::1", 9092)
    assert kafka_address(image, 1, "GRPC") == "[::1]:9092"


def test_a_grpc_client_is_told_the_kafka_listener_for_its_network() -> None:
    listeners = {
        "GRPC": BrokerEndpoint("node1", 9090),
        "GRPC_HOST": BrokerEndpoint("127.0.0.1", 19091),
        "KAFKA": BrokerEndpoint("node1", 9092),
        "KAFKA_HOST": BrokerEndpoint("127.0.0.1", 19291),
    }
    image = image_of(RegisterBroker(node_id=1, broker_epoch=1, incarnation=UUID(int=1), listeners=listeners))
    assert kafka_address(image, 1, "GRPC_HOST") == "127.0.0.1:19291"
    assert kafka_address(image, 1, "GRPC") == "node1:9092"
    assert kafka_address(image, 2, "GRPC") == ""


def test_a_kafka_client_finds_the_grpc_listener_for_its_network() -> None:
    kafka = "KAFKA://node1:9092,KAFKA_HOST://127.0.0.1:19291"
    grpc = "GRPC://node1:9090,GRPC_HOST://127.0.0.1:19091"
    assert matching_grpc_listener("127.0.0.1:19291", kafka, grpc) == ("GRPC_HOST", "127.0.0.1:19091")
    assert matching_grpc_listener("node1:9092", kafka, grpc) == ("GRPC", "node1:9090")
    assert matching_grpc_listener("node1:9092", kafka, "GRPC_HOST://h:1,GRPC_TWO://h:2") == ("GRPC", "h:1")
