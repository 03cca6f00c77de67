"""Finds the gRPC address of a node through its Kafka listener, for clients in the same network."""

from collections.abc import Sequence

from ottla.client.errors import NoBrokerError
from ottla.client.kafka.connection import BrokerConnection
from ottla.errors import ErrorCode
from ottla.wire.messages.describe_configs import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResponse,
)
from ottla.wire.messages.find_coordinator import FindCoordinatorResponse
from ottla.wire.messages.metadata import MetadataResponseBroker

GRPC, KAFKA = "ottla.grpc.advertised.listeners", "advertised.listeners"
CONFIGS_VERSION = 1
BROKER = 4


def address_of(broker: MetadataResponseBroker | FindCoordinatorResponse) -> str:
    """Return host:port, with an IPv6 address in brackets."""
    return f"[{broker.host}]:{broker.port}" if ":" in broker.host else f"{broker.host}:{broker.port}"


async def grpc_address(listener: BrokerConnection, brokers: Sequence[MetadataResponseBroker]) -> str:
    """Return the gRPC address of the connected node, or "" if it is not an Ottla node. brokers: as advertised by this
    listener.

    Raises WireError, IncompleteReadError, ConnectionError, and NoBrokerError if the client lacks the right.
    """
    resources = tuple(
        DescribeConfigsResource(resource_type=BROKER, resource_name=str(each.node_id), configuration_keys=(GRPC, KAFKA))
        for each in brokers
    )
    request = DescribeConfigsRequest(resources=resources)
    answer = await listener.call(request, DescribeConfigsResponse, CONFIGS_VERSION)
    addresses = {str(each.node_id): address_of(each) for each in brokers}
    for result in answer.results:
        values = {each.name: each.value or "" for each in result.configs}
        if values.get(GRPC):
            return matching_grpc_address(addresses[result.resource_name], values.get(KAFKA, ""), values[GRPC])
    if any(each.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED for each in answer.results):
        raise NoBrokerError(
            "finding the gRPC address through a Kafka listener needs the right DESCRIBE_CONFIGS on the cluster: give "
            "the address of a gRPC listener instead"
        )
    return ""


def matching_grpc_address(address: str, kafka: str, grpc: str) -> str:
    """Return the gRPC listener whose name has the same ending as that of the Kafka listener, or the first: KAFKA_HOST
    and GRPC_HOST serve the same clients. kafka, grpc: `NAME://host:port,...`.
    """
    listeners = {name: at for name, _, at in (each.partition("://") for each in grpc.split(","))}
    for name, _, at in (each.partition("://") for each in kafka.split(",")):
        wanted = "GRPC" + name.removeprefix("KAFKA")
        if at == address and wanted in listeners:
            return listeners[wanted]
    return next(iter(listeners.values()))
