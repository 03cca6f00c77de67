"""Serves gRPC on one port: it owns the connections, their memory and their handlers' tasks."""

import asyncio
import contextvars
import logging
import resource
from collections.abc import Mapping

from ottla.cluster.event_loop.coarse_timers import CoarseTimers
from ottla.cluster.grpc_transport.call_memory import CallMemory
from ottla.cluster.grpc_transport.connection import READ_BYTES
from ottla.cluster.grpc_transport.policy import ServerPolicy
from ottla.cluster.grpc_transport.server_call import Handler, ServerCall
from ottla.cluster.grpc_transport.server_connection import ServerConnection
from ottla.cluster.grpc_transport.turns import Turns
from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.ports import ListeningPort
from ottla.cluster.security.fair_shares import FairShares
from ottla.common.concurrency import wait_for_event, wait_for_futures
from ottla.common.node_log import get_logger

log = get_logger("grpc")

STRANGERS_MAX = 4096
"""Connections without a login. Above it, the oldest one of the address with the most is closed."""
STRANGERS_REST = 2.0
"""They get at most a third of the loop's time together."""
CLOSE_TIMEOUT_S = 1.0


def max_connections() -> int:
    """Return how many connections a listener accepts. They may use half of the files that the process may open."""
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return (files if 0 < files < 2**31 else 2**31) // 2


class Server:
    """Runs a handler for each call. Create it on its event loop."""

    def __init__(self, listening: ListeningPort, memory: CallMemory, policy: ServerPolicy) -> None:
        self.policy = policy
        self.memory = memory
        self.scratch = memoryview(bytearray(READ_BYTES))
        self.turns = Turns(policy.round_s)
        self.turns_of_strangers = Turns(rest_per_second=STRANGERS_REST)
        self.deadlines = CoarseTimers()
        self.limited_log = RateLimitedLogger(log, LASTING_S)
        self.connections: dict[ServerConnection, None] = {}
        self.tasks: dict[ServerCall, asyncio.Task[None]] = {}
        self.handlers: Mapping[bytes, Handler] = {}
        self.fallback: Handler
        self.context: contextvars.Context
        """Handlers inherit the context variables of their node, and none of another call."""
        self._listening = listening
        self._max_connections = max_connections()
        self._strangers = FairShares[ServerConnection]()
        self._login_deadlines: dict[ServerConnection, asyncio.TimerHandle] = {}
        self._has_no_connections = asyncio.Event()
        self._has_stopped = False

    async def start(self, handlers: Mapping[str, Handler], fallback: Handler) -> None:
        """Serve each path with its handler, and all others with `fallback`. Raises ListenerError."""
        self.handlers = {path.encode(): handler for path, handler in handlers.items()}
        self.fallback, self.context = fallback, contextvars.copy_context()
        await self._listening.start_accepting(lambda: ServerConnection(self))

    async def stop(self) -> None:
        """Release the port, send GOAWAY, end all calls, and wait up to a second each for handlers and sockets."""
        self._has_stopped = True
        self._listening.stop_accepting()
        try:
            for connection in tuple(self.connections):
                if not connection.http2.failure:
                    connection.http2.send_goaway()
                for call in connection.streams.values():
                    call.end(self.policy.stopping)
                connection.flush()
                connection.close()
            if self.tasks:
                await wait_for_futures(self.tasks.values(), timeout_s=CLOSE_TIMEOUT_S)
            if self.connections:
                self._has_no_connections.clear()
                await wait_for_event(self._has_no_connections, CLOSE_TIMEOUT_S)
        finally:
            for connection in tuple(self.connections):
                connection.abort()

    def admit(self, connection: ServerConnection) -> bool:
        """Register a new connection, or close it. Returns whether it is a stranger."""
        if self._has_stopped:
            connection.abort()
            return False
        is_full = len(self.connections) >= self._max_connections
        if self._strangers.total >= STRANGERS_MAX or (is_full and self._strangers.total):
            self.disconnect(self._strangers.oldest_of_largest_share(), "too many connections have no login")
        elif is_full:
            self.disconnect(connection, f"the listener has {self._max_connections} connections: raise ulimit -n")
            return False
        self.connections[connection] = None
        if (timeout_s := self.policy.login_timeout_s) is None or connection.certificate:
            return False
        self._strangers.add_item(connection.address, connection)
        # Health checks need no login and end like this, too, so it is no reason for a warning.
        reason = f"no login within {timeout_s:g} s (sasl.server.login.timeout.ms)"
        self._login_deadlines[connection] = connection.loop.call_later(
            timeout_s, self.disconnect, connection, reason, logging.INFO
        )
        return True

    def end_login(self, connection: ServerConnection) -> None:
        """Stop counting a connection as a stranger."""
        self._strangers.discard_item(connection.address, connection)
        if (deadline := self._login_deadlines.pop(connection, None)) is not None:
            deadline.cancel()

    def forget(self, connection: ServerConnection) -> None:
        """Unregister a connection that has ended."""
        self.end_login(connection)
        self.connections.pop(connection, None)
        if not self.connections:
            self._has_no_connections.set()

    def disconnect(self, connection: ServerConnection, reason: str, level: int = logging.WARNING) -> None:
        """Close a connection at once, and log why."""
        listener = self._listening.name
        self.limited_log.write(level, "connection closed", listener=listener, peer=connection.host, reason=reason)
        connection.abort()
        self.forget(connection)

    def make_room(self) -> None:
        """End the newest calls of the connections that hold the most, or the connections if that would not help.

        Strangers go first. It frees a sixteenth of the limit more than it must, because finding these takes time.
        """
        memory = self.memory
        target_bytes = memory.limit_bytes - memory.limit_bytes // 16
        for connection in sorted(self.connections, key=lambda each: (each.is_stranger, each.held_bytes), reverse=True):
            connection.flush()
            if (excess_bytes := memory.held_bytes - target_bytes) <= 0:
                return
            if connection.held_bytes and (
                connection.is_stranger or connection.is_socket_full or not connection.streams
            ):
                excess_bytes -= connection.held_bytes
                self.disconnect(connection, "the node has no memory for what it has sent, or has not read")
            for call in reversed(connection.streams.values()):
                if excess_bytes <= 0:
                    break
                excess_bytes -= call.held_bytes
                if call.status is None:
                    self.policy.count_refusal()
                call.evict(self.policy.without_memory)
            connection.flush()
            if excess_bytes <= 0:
                return
