"""The HTTP listener: accepts connections and closes idle ones when there are too many."""

import asyncio
from collections import Counter
from typing import TYPE_CHECKING

from ottla.cluster.limits.body_budget import BodyBudget
from ottla.cluster.limits.send_budget import SendBudget
from ottla.cluster.listeners.http.router import HttpRouter
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.ports import ListeningPort
from ottla.cluster.settings.endpoints import Endpoint
from ottla.common.node_log import get_logger

if TYPE_CHECKING:
    from ottla.cluster.listeners.http.connection import HttpConnection

log = get_logger("http")

CONNECTIONS_MAX = 1336
"""Slightly more than all calls, their reserve and the requests of the console together, to leave room for Prometheus
and health checks.
"""
BUFFER_BYTES = 16 << 10
"""Up to twice this size is read ahead from a connection."""


class HttpListener:
    """One HTTP listener. The constructor binds its port; connections are refused until `run`."""

    def __init__(self, endpoint: Endpoint, security: ListenerSecurity, unsent: SendBudget, bodies: BodyBudget) -> None:
        """Bind the port. Raises ListenerError."""
        self.endpoint = endpoint
        self.security = security
        self._listening = ListeningPort(endpoint, self.security)
        self.port = self._listening.number
        self._budget = bodies
        self._unsent = unsent
        self._connections: dict[HttpConnection, asyncio.WriteTransport] = {}
        self.opened = asyncio.Event()
        """Set when the listener accepts connections."""

    async def run(self, router: HttpRouter) -> None:
        """Serve until cancelled. Raises ListenerError if another process now listens on the port."""
        # This imports h11, which only nodes with an HTTP listener need.
        from ottla.cluster.listeners.http.connection import HttpConnection

        async with asyncio.TaskGroup() as tasks:

            def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
                connection = HttpConnection(reader, writer, router, self.endpoint.name, self._budget, self._unsent)
                tasks.create_task(self._serve(connection, writer))

            await self._listening.start_accepting(
                lambda: asyncio.StreamReaderProtocol(asyncio.StreamReader(BUFFER_BYTES), accept)
            )
            self.opened.set()
            log.info("listening", name=self.endpoint.name, address=self.endpoint.address)
            try:
                await asyncio.get_running_loop().create_future()
            finally:
                self._listening.stop_accepting()

    async def _serve(self, connection: HttpConnection, writer: asyncio.StreamWriter) -> None:
        try:
            if self._has_room():
                self._connections[connection] = writer.transport
                await connection.serve_requests()
        except OSError:
            # `close` would keep the socket until a client that does not read has received everything.
            writer.transport.abort()
        except Exception:
            # A bug must only cost this client its connection.
            log.exception("request failed")
        finally:
            self._connections.pop(connection, None)
            writer.close()

    def _has_room(self) -> bool:
        """Return whether there is room for a new connection. At the limit, the address with the most idle connections
        loses the one with the fewest requests: idle connections must not block health checks or other addresses.
        """
        if len(self._connections) < CONNECTIONS_MAX:
            return True
        idle = [connection for connection in self._connections if not connection.is_busy]
        if not idle:
            return False
        shares = Counter(connection.address for connection in idle)
        self._connections.pop(
            min(idle, key=lambda connection: (-shares[connection.address], connection.responses_sent))
        ).abort()
        return True
