"""The Kafka listener: accepts connections up to its limits and closes idle ones."""

import asyncio
from collections.abc import AsyncIterator, Coroutine, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from typing import Any, NamedTuple

from ottla.cluster.clocks.loop_clock import LoopClock
from ottla.cluster.counters import RequestDurations
from ottla.cluster.limits.receive_budget import ReceiveBudget
from ottla.cluster.limits.request_progress import PROGRESS_CHECK_S
from ottla.cluster.limits.send_budget import SendBudget
from ottla.cluster.listeners.kafka.certified_connection import CertifiedConnection
from ottla.cluster.listeners.kafka.connection import KafkaConnection
from ottla.cluster.listeners.kafka.fetch_pace import FetchPace
from ottla.cluster.listeners.kafka.protocol_error_log import ProtocolErrorLog
from ottla.cluster.listeners.kafka.responders import RequestResponder
from ottla.cluster.listeners.kafka.sasl_connection import PendingLogins, SaslConnection
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.ports import ListeningPort
from ottla.cluster.security.caller import Caller
from ottla.cluster.settings.endpoints import Endpoint
from ottla.cluster.settings.memory_shares import MemoryShares
from ottla.cluster.settings.node_config import NodeConfig
from ottla.common.node_log import get_logger
from ottla.common.rounds import RoundLimiter
from ottla.wire.frames import SCRATCH_BYTES

log = get_logger("kafka")

STALLED_S = 5.0
"""While the budget for responses is exhausted, a client that reads nothing for this long is disconnected."""


class KafkaLimits(NamedTuple):
    """The limits of one listener, with the same defaults as NodeConfig. Sizes are in bytes."""

    max_request_bytes: int = 100 << 20
    max_queued_bytes: int = 256 << 20
    max_unsent_bytes: int = 256 << 20
    max_connections: int = 2**31 - 1
    max_connections_per_ip: int = 2**31 - 1
    idle_ms: int = 600_000
    fetch_byte_rate: int = 120_000_000

    @classmethod
    def of(cls, config: NodeConfig, shares: MemoryShares) -> KafkaLimits:
        """Return the configured limits, reduced to fit into the node's memory."""
        return cls(
            max_request_bytes=min(config.socket_request_max_bytes, shares.largest_kafka_request_bytes),
            max_queued_bytes=min(config.queued_max_request_bytes, shares.kafka_requests_bytes),
            max_unsent_bytes=min(config.queued_max_response_bytes, shares.responses_bytes),
            max_connections=config.max_connections,
            max_connections_per_ip=config.max_connections_per_ip,
            idle_ms=config.connections_max_idle_ms,
            fetch_byte_rate=config.fetch_connection_byte_rate,
        )


class KafkaServer:
    """The connections of a Kafka listener and the state that they share, without a listening socket."""

    def __init__(self, endpoint: Endpoint, limits: KafkaLimits, requests: RequestDurations) -> None:
        self.requests = requests
        self.endpoint = endpoint
        self.max_request_bytes = limits.max_request_bytes
        self.scratch = bytearray(SCRATCH_BYTES)
        self.dispatcher: RequestResponder
        self._clock: LoopClock
        self._limits = limits
        self._connections: dict[KafkaConnection, None] = {}
        self._by_host: dict[str, int] = {}
        self._tasks: asyncio.TaskGroup | None = None
        self.budget = ReceiveBudget(limits.max_queued_bytes)
        self.unsent = SendBudget(limits.max_unsent_bytes)
        self.pace = FetchPace(limits.fetch_byte_rate)
        self.error_log = ProtocolErrorLog()
        self.round_limiter = RoundLimiter()
        self._closed = asyncio.Event()
        self.opened = asyncio.Event()
        """Set when the listener accepts connections."""

    @property
    def connections(self) -> int:
        """Return the number of connections."""
        return len(self._connections)

    def list_clients(self) -> Iterator[tuple[Caller, str]]:
        """Return the caller and the software of each connection."""
        return ((connection.caller, connection.software) for connection in tuple(self._connections))

    def now_s(self) -> float:
        """Return the event loop's time."""
        return self._clock.now_s()

    async def run(self, dispatcher: RequestResponder) -> None:
        """Serve until closed or cancelled. Running requests are then cancelled, since all connections are closed.

        Raises ListenerError if another process now listens on the port.
        """
        self.dispatcher = dispatcher
        self._clock = LoopClock()
        async with asyncio.TaskGroup() as tasks:
            serving = [
                tasks.create_task(work()) for work in (self._close_idle, self._close_stalled, self._run_requests)
            ]
            try:
                async with self._accepting():
                    self.opened.set()
                    log.info("listening", name=self.endpoint.name, address=self.endpoint.address)
                    await self._closed.wait()
            finally:
                for connection in tuple(self._connections):
                    connection.close()
                for task in serving:
                    task.cancel()

    def _accepting(self) -> AbstractAsyncContextManager[None]:
        return nullcontext()

    async def _run_requests(self) -> None:
        """Run the tasks of requests. This is a separate task, so that requests can end before the listener does."""
        async with asyncio.TaskGroup() as tasks:
            self._tasks = tasks
            try:
                await asyncio.get_running_loop().create_future()
            finally:
                self._tasks = None

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a request's coroutine in a task."""
        if self._tasks is None:
            work.close()
            return
        self._tasks.create_task(work)

    def admit(self, connection: KafkaConnection) -> str | None:
        """Register a new connection. Returns the reason if it must be refused, or None."""
        self._connections[connection] = None
        count = self._by_host[connection.host] = self._by_host.get(connection.host, 0) + 1
        limits = self._limits
        if len(self._connections) > limits.max_connections:
            return f"max.connections is {limits.max_connections}"
        if count > limits.max_connections_per_ip:
            return f"max.connections.per.ip is {limits.max_connections_per_ip}"
        return None

    def left(self, connection: KafkaConnection) -> None:
        """Unregister a closed connection."""
        self.budget.update(connection, connection.caller.principal, 0)
        if connection not in self._connections:
            return
        del self._connections[connection]
        if not self._closed.is_set():
            self.dispatcher.connection_lost(connection)
        left = self._by_host[connection.host] = self._by_host[connection.host] - 1
        if not left:
            del self._by_host[connection.host]

    def close(self) -> None:
        """End all connections."""
        self._closed.set()

    async def _close_idle(self) -> None:
        interval_s = min(PROGRESS_CHECK_S, self._limits.idle_ms / 2000)
        while True:
            await asyncio.sleep(interval_s)
            before_s = self.now_s() - self._limits.idle_ms / 1000
            for connection in tuple(self._connections):
                connection.check_progress(interval_s)
                if connection.active_s < before_s and not connection.working:
                    log.debug("closing an idle connection", peer=connection.host)
                    connection.close()

    async def _close_stalled(self) -> None:
        while await self.unsent.exhausted.wait():
            unsent = {connection: size for connection in self._connections if (size := connection.unsent_bytes)}
            await asyncio.sleep(STALLED_S)
            for connection, size in unsent.items():
                if self.unsent.exhausted.is_set() and connection.unsent_bytes == size:
                    connection.refuse(f"it reads no response for {STALLED_S:g} s at queued.max.response.bytes")
                    connection.abort()


class KafkaListener(KafkaServer):
    """One Kafka listener. The constructor binds its port; connections are refused until `run`."""

    def __init__(
        self, endpoint: Endpoint, limits: KafkaLimits, requests: RequestDurations, security: ListenerSecurity
    ) -> None:
        """Raises ListenerError."""
        super().__init__(endpoint, limits, requests)
        self.security = security
        self._listening = ListeningPort(endpoint, self.security)
        self.port = self._listening.number
        # Clients that are not logged in get at most half of the memory for requests.
        self._pending = PendingLogins(max(1, limits.max_queued_bytes // (2 * self.security.sasl.max_frame_bytes)))

    def _new_connection(self) -> KafkaConnection:
        security = self.security
        if security.protocol.uses_sasl:
            assert security.authenticator is not None, "a Kafka listener opens after its broker"
            return SaslConnection(self, security.authenticator, self._pending)
        if security.tls is None or security.authenticator is None:
            return KafkaConnection(self)
        return CertifiedConnection(self, security)

    @asynccontextmanager
    async def _accepting(self) -> AsyncIterator[None]:
        await self._listening.start_accepting(self._new_connection)
        try:
            yield
        finally:
            self._listening.stop_accepting()

    def free_port(self) -> None:
        """Release the port. The listener must not be running."""
        self._listening.stop_accepting()
