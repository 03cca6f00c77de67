"""The security of one client listener. Kafka, gRPC and HTTP listeners get it when they are created."""

import asyncio
from typing import TYPE_CHECKING

from ottla.cluster.limits.connection_gate import ConnectionGate
from ottla.cluster.security.authentication.authenticator import Authenticator
from ottla.cluster.security.authentication.settings import SaslSettings
from ottla.cluster.settings.security_protocols import SecurityProtocol

if TYPE_CHECKING:
    from ottla.cluster.security.tls.listener_tls import ListenerTls


class ListenerSecurity:
    """Says how a listener encrypts its connections and identifies its clients."""

    def __init__(
        self, protocol: SecurityProtocol, tls: ListenerTls | None, sasl: SaslSettings, gate: ConnectionGate
    ) -> None:
        assert protocol.uses_tls == (tls is not None)
        self.protocol = protocol
        self.tls = tls
        self.sasl = sasl
        self.gate = gate
        self.authenticator: Authenticator | None = None
        """Set on a node with security once its broker exists. Until then a SASL listener accepts no login."""

    @property
    def requires_login(self) -> bool:
        """Whether every client must prove its identity, with SASL or with a certificate."""
        return self.protocol.uses_sasl or (self.tls is not None and self.tls.requires_certificate)

    def socket_protocol(self, protocol: asyncio.BaseProtocol) -> asyncio.BaseProtocol:
        """Return the protocol for a new socket: the listener's own, behind the configured rate limits and TLS."""
        return self.gate.gating(protocol if self.tls is None else self.tls.socket_protocol(protocol))

    def abort_handshakes(self) -> None:
        """Close the connections that the listener does not know yet: it stops."""
        self.gate.abort_waiting()
        if self.tls is not None:
            self.tls.abort_handshakes()
