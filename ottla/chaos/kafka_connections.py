"""Sends Kafka requests to chosen nodes, real or simulated."""

import asyncio
from collections import defaultdict
from typing import Protocol, TypeVar

from ottla.client.errors import NoBrokerError
from ottla.client.kafka.connection import BrokerConnection
from ottla.client.kafka.login import connect_and_log_in
from ottla.wire.errors import WireError
from ottla.wire.schema import Request, Response

GROUP_KEY, TRANSACTION_KEY = 0, 1
"""The key types of FindCoordinator."""

R = TypeVar("R", bound=Response)


class KafkaSockets(Protocol):
    """Replaces TCP."""

    async def connect_kafka(self, address: str) -> BrokerConnection:
        """Open a connection to host:port. Raises OSError."""
        ...


class KafkaConnectionPool:
    """Gives each request a connection of its own, and reuses idle ones. Its owner sets `addresses`."""

    def __init__(self, sockets: KafkaSockets | None = None) -> None:
        self.addresses: dict[int, str] = {}
        self._connect = connect_and_log_in if sockets is None else sockets.connect_kafka
        self._idle: dict[int, list[BrokerConnection]] = defaultdict(list)

    def disconnect(self) -> None:
        """Close all idle connections."""
        for connections in self._idle.values():
            while connections:
                connections.pop().close()

    async def open_connection(self, node: int) -> BrokerConnection:
        """Open a connection that belongs to the caller. Raises OSError."""
        return await self._connect(self.addresses[node])

    async def call(self, node: int, request: Request, response: type[R], version: int, timeout_s: float = 1.0) -> R:
        """Send a request once, and return its response. Raises NoBrokerError."""
        idle, connection = self._idle[node], None
        while idle and idle[-1].is_closed:
            idle.pop().close()
        try:
            async with asyncio.timeout(timeout_s):
                connection = idle.pop() if idle else await self.open_connection(node)
                found = await connection.call(request, response, version)
            idle.append(connection)
            connection = None
        except (OSError, EOFError, WireError) as error:
            raise NoBrokerError(f"node {node} at {self.addresses[node]}: {str(error) or 'no response'}") from error
        finally:
            if connection is not None:
                connection.close()
        return found
