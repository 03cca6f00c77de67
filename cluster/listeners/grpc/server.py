"""The gRPC listeners: each has its own server with the log, admin, group, messaging, health and reflection services."""

import math
from functools import partial
from typing import NamedTuple

from ottla.cluster.counters import GrpcQueueCounters
from ottla.cluster.errors import StoppingError
from ottla.cluster.grpc_transport.call_memory import CallMemory
from ottla.cluster.grpc_transport.health import Health
from ottla.cluster.grpc_transport.policy import ServerPolicy
from ottla.cluster.grpc_transport.server import Server
from ottla.cluster.limits.call_queue import RefusalReason
from ottla.cluster.listeners.grpc.admission import STATUSES
from ottla.cluster.listeners.grpc.dispatcher import Dispatcher
from ottla.cluster.listeners.grpc.errors import call_status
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
from ottla.cluster.listeners.grpc.logins import AnonymousLogins, Logins, SecureLogins
from ottla.cluster.listeners.grpc.registration import refuse_unknown_method, rpc_handlers, standard_handlers
from ottla.cluster.listeners.grpc.table import SERVICES
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.ports import ListeningPort
from ottla.cluster.settings.endpoints import Endpoint
from ottla.cluster.settings.memory_shares import GrpcShares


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


class GrpcListener:
    """One gRPC listener. `serving` and `stopping` set its health status."""

    def __init__(
        self, endpoint: Endpoint, security: ListenerSecurity, shares: GrpcShares, counters: GrpcQueueCounters
    ) -> None:
        """Bind the port; connections are refused until `start`. Raises ListenerError."""
        self.endpoint = endpoint
        self._logins: Logins = AnonymousLogins(endpoint.name)
        login_timeout_s = None
        if security.requires_login or security.tls is not None:
            self._logins = SecureLogins(endpoint.name, security)
            login_timeout_s = security.sasl.login_timeout_ms / 1000 if security.protocol.uses_sasl else math.inf
        # A counter that begins at its first refusal would hide that one from `rate`.
        counters.refused.setdefault(without_memory := ("none", RefusalReason.MEMORY), 0)
        count_refusal = partial(counters.refused.update, [without_memory])
        policy = ServerPolicy(
            call_status(StoppingError()), STATUSES[RefusalReason.MEMORY], count_refusal, login_timeout_s
        )
        self._listening = ListeningPort(endpoint, security)
        self.port = self._listening.number
        self.server = Server(self._listening, CallMemory(shares.held_bytes, shares.incomplete_bytes), policy)
        self._health = Health(SERVICES, reads_requests=not security.requires_login)
        self._is_stopping = False

    async def start(self, services: GrpcServices, dispatcher: Dispatcher) -> None:
        """Register the services and start serving. Raises ListenerError."""
        standard = standard_handlers(self._health, self._logins, dispatcher.streams)
        handlers = standard | rpc_handlers(services, dispatcher, self._logins)
        await self.server.start(handlers, partial(refuse_unknown_method, self._logins))

    def serving(self, ready: bool) -> None:
        """Set whether this node serves clients from now on."""
        self._health.set_serving(ready and not self._is_stopping)

    def stopping(self) -> None:
        """Report NOT_SERVING before a shutdown, so that clients use other nodes."""
        self._is_stopping = True
        self.serving(False)

    async def close(self) -> None:
        """End all calls with UNAVAILABLE, and release the port."""
        await self.server.stop()

    def free_port(self) -> None:
        """Release the port of a listener that may never have started."""
        self._listening.stop_accepting()
