"""Finds the broker addresses that clients of a Kafka listener can use."""

from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import BrokerEndpoint
from ottla.wire.produce import NodeEndpoint


def kafka_listener(image: MetadataImage, node_id: int, listener: str) -> BrokerEndpoint | None:
    """Return the broker's listener with the same name, or else any of its Kafka listeners; None if it has none."""
    broker = image.brokers.get(node_id)
    if broker is None:
        return None
    listeners = [name for name in sorted(broker.listeners) if name.startswith("KAFKA")]
    if not listeners:
        return None
    return broker.listeners[listener if listener in listeners else listeners[0]]


def kafka_endpoint(image: MetadataImage, node_id: int, listener: str) -> BrokerEndpoint | None:
    """Return the result of `kafka_listener` for a response. Responses have separate fields for host and port, so an
    IPv6 address has no brackets.
    """
    endpoint = kafka_listener(image, node_id, listener)
    return None if endpoint is None else BrokerEndpoint(endpoint.host.strip("[]"), endpoint.port)


def node_endpoints(image: MetadataImage, node_ids: set[int], listener: str) -> list[NodeEndpoint]:
    """Return the endpoints of all nodes that have a Kafka listener (KIP-951)."""
    endpoints = []
    for node_id in sorted(node_ids):
        endpoint = kafka_endpoint(image, node_id, listener)
        if endpoint is not None:
            rack = image.brokers[node_id].rack
            endpoints.append(NodeEndpoint(node_id, endpoint.host, endpoint.port, rack or None))
    return endpoints
