"""The security of one client listener. Kafka, gRPC and HTTP listeners get it when they are created."""

import asyncio
from typing import TYPE_CHECKING

from ottla.cluster.settings.security_protocols import SecurityProtocol

if TYPE_CHECKING:
    from ottla.cluster.security.tls.listener_tls import ListenerTls


class ListenerSecurity:
    """Says how a listener encrypts its connections and identifies its clients. By default it does neither."""

    def __init__(
        self, protocol: SecurityProtocol = SecurityProtocol.PLAINTEXT, tls: "ListenerTls | None" = None
    ) -> None:
        assert protocol.uses_tls == (tls is not None)
        self.protocol = protocol
        self.tls = tls

    def socket_protocol(self, protocol: asyncio.BaseProtocol) -> asyncio.BaseProtocol:
        """Return the protocol for a new socket: the listener's own, behind TLS if that is configured."""
        return protocol if self.tls is None else self.tls.encrypting(protocol)

    def abort_handshakes(self) -> None:
        """Close the connections that the listener does not know yet: it stops."""
        if self.tls is not None:
            self.tls.abort_handshakes()
