"""Sends Kafka requests to chosen brokers, real or simulated. The versions are those that Kafka 2.4 to 4 support."""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from typing import Any, Protocol

from ottla.client.errors import NoBrokerError
from ottla.client.kafka.connection import BrokerConnection
from ottla.client.kafka.errors import raise_for_code
from ottla.client.kafka.listeners import address_of
from ottla.client.kafka.login import connect_and_log_in, logged_in
from ottla.client.security.client_config import default_config
from ottla.wire.errors import WireError
from ottla.wire.messages.find_coordinator import FindCoordinatorRequest, FindCoordinatorResponse
from ottla.wire.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse
from ottla.wire.schema import Request, Response

REQUEST_TIMEOUT_S = 15.0
METADATA_VERSION = 7
GROUP_KEY, TRANSACTION_KEY = 0, 1
"""The key types of FindCoordinator."""


class KafkaSockets(Protocol):
    """Opens connections without TCP, in a simulation."""

    async def connect_kafka(self, address: str) -> BrokerConnection:
        """Open a connection to host:port. Raises OSError."""
        ...


class KafkaClient:
    """Sends each request once, to the broker that the caller names. Requests raise ClientError.

    Concurrent requests have separate connections, so that one that waits delays no other. Idle ones are reused.
    """

    def __init__(
        self, bootstrap: str = "", *, sockets: KafkaSockets | None = None, timeout_s: float = REQUEST_TIMEOUT_S
    ) -> None:
        self.bootstrap = [address.strip() for address in bootstrap.split(",") if address.strip()]
        self.addresses: dict[int, str] = {}
        """The address of each node. `refresh_metadata` replaces them; an owner that knows them may set them."""
        self._connect = connect_and_log_in if sockets is None else sockets.connect_kafka
        self._timeout_s = timeout_s
        self._idle: dict[int, list[BrokerConnection]] = defaultdict(list)

    def close(self) -> None:
        """Close all idle connections. A later request opens a new one."""
        for connections in self._idle.values():
            while connections:
                connections.pop().close()

    def librdkafka_settings(self) -> dict[str, Any]:
        """Return the addresses for confluent-kafka, with the TLS and the login of OTTLA_CLIENT_CONFIG if it is set."""
        config, servers = default_config(self.bootstrap), ",".join(self.addresses.values() or self.bootstrap)
        return {"bootstrap.servers": servers, **(config.credentials().librdkafka_settings() if config else {})}

    async def open_connection(self, node: int) -> BrokerConnection:
        """Open a connection that belongs to the caller. Raises OSError."""
        return await self._connect(self.addresses[node])

    async def call[R: Response](
        self, node: int, request: Request, response_type: type[R], version: int, timeout_s: float | None = None
    ) -> R:
        """Send a request and return its response, whose error codes the caller checks. Raises NoBrokerError."""
        if (address := self.addresses.get(node)) is None:
            raise NoBrokerError(f"the address of node {node} is unknown")
        idle, connection = self._idle[node], None
        while idle and idle[-1].is_closed:
            idle.pop().close()
        try:
            async with asyncio.timeout(timeout_s or self._timeout_s):
                connection = idle.pop() if idle else await self.open_connection(node)
                response = await connection.call(request, response_type, version)
            idle.append(connection)
            connection = None
        except (OSError, EOFError, WireError) as error:
            raise NoBrokerError(f"node {node} at {address}: {str(error) or 'no response'}") from error
        finally:
            if connection is not None:
                connection.close()
        return response

    async def refresh_metadata(self, topics: Sequence[str] | None = None) -> MetadataResponse:
        """Return the metadata of the first broker that responds, and update `addresses`. None selects all topics."""
        failures = []
        for address in dict.fromkeys([*self.addresses.values(), *self.bootstrap]):
            try:
                async with asyncio.timeout(REQUEST_TIMEOUT_S), logged_in(address) as connection:
                    metadata = await connection.call(metadata_request(topics), MetadataResponse, METADATA_VERSION)
            except (OSError, EOFError, ValueError, WireError) as error:
                failures.append(f"{address}: {str(error) or type(error).__name__}")
                continue
            self.addresses = {broker.node_id: address_of(broker) for broker in metadata.brokers}
            return metadata
        raise NoBrokerError(f"no broker responds to Kafka requests ({'; '.join(failures)})")

    async def metadata(self, node: int, topics: Sequence[str] | None) -> MetadataResponse:
        """Return the metadata that one broker has. None selects all topics."""
        return await self.call(node, metadata_request(topics), MetadataResponse, METADATA_VERSION)

    async def find_coordinator(
        self, node: int, key: str, key_type: int = GROUP_KEY, *, subject: str = "FindCoordinator"
    ) -> FindCoordinatorResponse:
        """Ask a broker for the coordinator of a group or a transactional id. `subject` begins the error message."""
        response = await self.call(node, FindCoordinatorRequest(key=key, key_type=key_type), FindCoordinatorResponse, 3)
        raise_for_code(response.error_code, response.error_message, subject)
        return response


def metadata_request(topics: Sequence[str] | None) -> MetadataRequest:
    """Return a request that creates no topic. None selects all topics."""
    named = None if topics is None else tuple(MetadataRequestTopic(name=topic) for topic in topics)
    return MetadataRequest(topics=named, allow_auto_topic_creation=False)
