"""The gRPC listeners: each has its own server with the log, admin, group, messaging, health and reflection services."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple, cast

import grpc.aio
from grpc_health.v1 import health, health_pb2

from ottla.cluster.counters import GrpcQueueCounters
from ottla.cluster.grpc_server.admission import MAX_WINDOW_BYTES, QueueLimits, new_queues
from ottla.cluster.grpc_server.burst_check import can_serve_bursts
from ottla.cluster.grpc_server.burst_server import BurstServer, pending_options
from ottla.cluster.grpc_server.grpc_proxy import UNRESPONSIVE_CLIENT_MS, GrpcProxy
from ottla.cluster.listeners.grpc.dispatcher import Dispatcher
from ottla.cluster.listeners.grpc.handlers.admin.access import GrpcAccess
from ottla.cluster.listeners.grpc.handlers.admin.backups import GrpcBackups
from ottla.cluster.listeners.grpc.handlers.admin.configs import GrpcConfigs
from ottla.cluster.listeners.grpc.handlers.admin.log_dirs import GrpcLogDirs
from ottla.cluster.listeners.grpc.handlers.admin.quorum import GrpcQuorum
from ottla.cluster.listeners.grpc.handlers.admin.topics import GrpcTopics
from ottla.cluster.listeners.grpc.handlers.admin.transactions import GrpcTransactions
from ottla.cluster.listeners.grpc.handlers.groups.service import GrpcGroups
from ottla.cluster.listeners.grpc.handlers.log.service import GrpcLog
from ottla.cluster.listeners.grpc.handlers.messaging.service import GrpcMessaging
from ottla.cluster.listeners.grpc.logins import AnonymousHealth, AnonymousLogins, SecureLogins, UnknownMethods
from ottla.cluster.listeners.grpc.registration import health_handler, reflection_handler, rpc_handlers
from ottla.cluster.listeners.grpc.table import LARGE, SERVICES, queue_of
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.ports import bind_grpc
from ottla.cluster.settings.cgroup_limits import read_shares
from ottla.cluster.settings.endpoints import Endpoint
from ottla.cluster.settings.node_config import NodeConfig

# gRPC has one limit for all methods. The table has that of each.
MAX_MESSAGE_BYTES = LARGE
MAX_METADATA_BYTES = 16 << 10

OPTIONS = [
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    # Responses are already limited to what their readers accept, and a long record only goes to a client that asks for
    # it.
    ("grpc.max_send_message_length", -1),
    # Between these two limits, gRPC would refuse calls at random.
    ("grpc.max_metadata_size", MAX_METADATA_BYTES),
    ("grpc.absolute_max_metadata_size", MAX_METADATA_BYTES),
    ("grpc.so_reuseport", 0),
    # Minimum interval between the pings of idle clients. gRPC's default of five minutes would disconnect clients that
    # monitor a node.
    ("grpc.http2.min_ping_interval_without_data_ms", 5000),
    ("grpc.keepalive_permit_without_calls", 1),
    # A frozen consumer must not keep its partitions. The interval and the timeout add up to 45 s, the default session
    # timeout of groups. gRPC enforces the ping timeout once a ping is written. The keepalive timeout becomes
    # TCP_USER_TIMEOUT, which ends a connection that is too full for the ping.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.http2.ping_timeout_ms", UNRESPONSIVE_CLIENT_MS),
    ("grpc.keepalive_timeout_ms", UNRESPONSIVE_CLIENT_MS),
    # The default is two minutes.
    ("grpc.server_handshake_timeout_ms", 10_000),
]

Options = Sequence[tuple[str, int]]
ServerFactory = Callable[..., grpc.aio.Server]
"""Takes the keyword `options`, like `grpc.aio.server`."""


class GrpcServices(NamedTuple):
    """The handlers of one listener."""

    topics: GrpcTopics
    configs: GrpcConfigs
    access: GrpcAccess
    quorum: GrpcQuorum
    log_dirs: GrpcLogDirs
    transactions: GrpcTransactions
    backups: GrpcBackups
    log: GrpcLog
    groups: GrpcGroups
    messaging: GrpcMessaging


def burst_server(limits: QueueLimits, counters: GrpcQueueCounters, options: Options) -> grpc.aio.Server:
    """Return a listener's server with queues of its own."""
    flow_control = [
        # With its probes, gRPC would let each call send at least 4 MiB before the node has read anything.
        ("grpc.http2.bdp_probe", 0),
        ("grpc.http2.lookahead_bytes", limits.window_bytes),
        ("grpc.http2.max_frame_size", limits.window_bytes),
    ]
    server = BurstServer([*options, *flow_control], new_queues(limits, counters), queue_of, limits.max_pending_calls)
    return cast("grpc.aio.Server", server)


def aio_server(max_calls: int, options: Options) -> grpc.aio.Server:
    """Return a listener's server if the burst server cannot be used. Its calls wait in gRPC's core."""
    # Without it at most 64 KiB of a stream are in flight, and a batch takes several round trips.
    flow_control = ("grpc.http2.lookahead_bytes", MAX_WINDOW_BYTES)
    # With the default, a call that has waited for half a minute would get CANCELLED.
    return grpc.aio.server(options=[*options, flow_control, *pending_options(max_calls, 2 * max_calls, 300)])


async def choose_server(config: NodeConfig, counters: GrpcQueueCounters) -> ServerFactory:
    """Return what creates the servers of a node's gRPC listeners."""
    if config.grpc_burst_server_enable and await can_serve_bursts():
        shares = read_shares(config).grpc_queue
        limits = QueueLimits.of(config.queued_max_grpc_calls, shares, config.grpc_min_window_bytes)
        return partial(burst_server, limits, counters)
    return partial(aio_server, config.queued_max_grpc_calls)


class GrpcListener:
    """One gRPC listener. `serving` and `stopping` set its health status."""

    def __init__(self, endpoint: Endpoint, new_server: ServerFactory, security: ListenerSecurity) -> None:
        """Bind the port; calls are served after `start`. Raises ListenerError."""
        self.endpoint = endpoint
        self.security = security
        self._proxy: GrpcProxy | None = None
        if self.security.requires_login or self.security.tls is not None:
            timeout_s = self.security.sasl.login_timeout_ms / 1000 if self.security.protocol.uses_sasl else None
            self._proxy = GrpcProxy(endpoint, self.security, timeout_s)
            self._server = self._proxy.create_grpc_server(OPTIONS, new_server)
            self.port = self._proxy.listening.number
        else:
            self._server = new_server(options=OPTIONS)
            self.port = bind_grpc(self._server, endpoint.address, f"the listener {endpoint.name}")
        self._health = health.aio.HealthServicer()
        self._messaging: GrpcMessaging | None = None

    async def start(self, services: GrpcServices, dispatcher: Dispatcher) -> None:
        """Register the services and start serving. Raises ListenerError."""
        self._messaging, name = services.messaging, self.endpoint.name
        logins = AnonymousLogins(name) if self._proxy is None else SecureLogins(name, self.security, self._proxy)
        reflection = reflection_handler((*SERVICES, health.SERVICE_NAME), logins, dispatcher.streams)
        self._server.add_generic_rpc_handlers((*rpc_handlers(services, dispatcher, logins), reflection))
        if self.security.requires_login:
            assert isinstance(logins, SecureLogins)
            anonymous_health = AnonymousHealth(self._health, logins.count_call_without_login)
            self._server.add_generic_rpc_handlers((anonymous_health.generic_handler(), UnknownMethods(logins)))
        else:
            self._server.add_generic_rpc_handlers((health_handler(self._health),))
        await self._set_health(health_pb2.HealthCheckResponse.NOT_SERVING)
        await self._server.start()
        if self._proxy is not None:
            await self._proxy.start()

    async def serving(self, ready: bool) -> None:
        """Set whether this node serves clients from now on."""
        status = health_pb2.HealthCheckResponse
        await self._set_health(status.SERVING if ready else status.NOT_SERVING)

    async def stopping(self) -> None:
        """Report NOT_SERVING before a shutdown, so that clients use other nodes."""
        await self._health.enter_graceful_shutdown()

    async def close(self) -> None:
        """End all calls."""
        if self._messaging is not None:
            await self._messaging.close()
        if self._proxy is None:
            await self._server.stop(grace=None)
        else:
            await self._proxy.stop(self._server)

    async def _set_health(self, status: int) -> None:
        for name in ("", *SERVICES):
            await self._health.set(name, status)
