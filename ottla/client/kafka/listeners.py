"""Finds the gRPC address of a node through its Kafka listener, for clients in the same network."""

from collections.abc import Sequence
from typing import NamedTuple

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


class GrpcListener(NamedTuple):
    """The gRPC listener for the clients of a Kafka listener."""

    name: str
    """The name that matches the Kafka listener's. The node may have no such listener."""
    address: str
    """The advertised address of that listener, or else of the node's first gRPC listener."""


def address_of(broker: MetadataResponseBroker | FindCoordinatorResponse) -> str:
    """Return host:port, with an IPv6 address in brackets."""
    return f"[{broker.host}]:{broker.port}" if ":" in broker.host else f"{broker.host}:{broker.port}"


async def grpc_address(connection: BrokerConnection, brokers: Sequence[MetadataResponseBroker]) -> str:
    """Return only the address of `grpc_listener`, or "" if the connected node is not an Ottla node."""
    listener = await grpc_listener(connection, brokers)
    return listener.address if listener else ""


async def grpc_listener(connection: BrokerConnection, brokers: Sequence[MetadataResponseBroker]) -> GrpcListener | None:
    """Return the gRPC listener of the connected node, or None if it is not an Ottla node.

    `brokers` must come from a Metadata response of the same listener. Raises WireError, IncompleteReadError,
    ConnectionError, and NoBrokerError if the client lacks the right.
    """
    resources = tuple(
        DescribeConfigsResource(
            resource_type=BROKER, resource_name=str(broker.node_id), configuration_keys=(GRPC, KAFKA)
        )
        for broker in brokers
    )
    request = DescribeConfigsRequest(resources=resources)
    response = await connection.call(request, DescribeConfigsResponse, CONFIGS_VERSION)
    addresses = {str(broker.node_id): address_of(broker) for broker in brokers}
    for result in response.results:
        values = {config.name: config.value or "" for config in result.configs}
        if values.get(GRPC):
            return matching_grpc_listener(addresses[result.resource_name], values.get(KAFKA, ""), values[GRPC])
    if any(result.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED for result in response.results):
        raise NoBrokerError(
            "finding the gRPC address through a Kafka listener needs the right DESCRIBE_CONFIGS on the cluster: give "
            "the address of a gRPC listener instead"
        )
    return None


def matching_grpc_listener(address: str, kafka: str, grpc: str) -> GrpcListener:
    """Return the gRPC listener whose name has the same ending as that of the Kafka listener, or else the first.

    For example, KAFKA_HOST and GRPC_HOST serve the same clients. `kafka` and `grpc` are lists of `NAME://host:port`.
    """
    listeners = {name: at for name, _, at in (listener.partition("://") for listener in grpc.split(","))}
    kafka_names = {at: name for name, _, at in (listener.partition("://") for listener in kafka.split(","))}
    name = "GRPC" + kafka_names.get(address, "").removeprefix("KAFKA")
    return GrpcListener(name, listeners.get(name, next(iter(listeners.values()))))
