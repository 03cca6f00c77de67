"""A connection to a Kafka listener on which a client certificate is the login."""

import asyncio

from ottla.certificates.errors import CertificateError
from ottla.cluster.listeners.kafka.connection import KafkaConnection, ListenerContext
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.security.authentication.authenticator import CERTIFICATE
from ottla.cluster.security.authentication.login import Login
from ottla.cluster.security.tls.tls_transport import client_certificate


class CertifiedConnection(KafkaConnection):
    """Reports the login with a certificate, and closes the connection when that certificate expires."""

    __slots__ = ("_authenticator", "_tls")

    def __init__(self, listener: ListenerContext, security: ListenerSecurity) -> None:
        assert security.tls is not None
        assert security.authenticator is not None
        super().__init__(listener)
        self._tls, self._authenticator = security.tls, security.authenticator

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection, and begin a session if the client has presented a certificate."""
        super().connection_made(transport)
        certificate = client_certificate(transport)
        if not certificate or transport.is_closing():
            return
        try:
            client = self._tls.client_of(certificate)
        except CertificateError as error:
            self.end_session(str(error))
            return
        self._authenticator.report_login(self.caller, CERTIFICATE)
        self._authenticator.sessions.open_session(
            self, Login(client.principal, expires_ms=int(client.expires_s * 1000))
        )

    def connection_lost(self, exc: Exception | None) -> None:
        """Forget the session."""
        self._authenticator.sessions.forget_session(self)
        super().connection_lost(exc)

    def end_session(self, reason: str) -> None:
        """Close the connection at once: not even a waiting Fetch may be answered."""
        self._authenticator.report_ended_session(self.caller, reason)
        if self._transport is not None:
            self._transport.abort()
