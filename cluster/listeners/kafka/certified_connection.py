"""A connection to a Kafka listener on which a client certificate is the login."""

import asyncio

from ottla.certificates.errors import CertificateError
from ottla.cluster.listeners.kafka.connection import ListenerContext
from ottla.cluster.listeners.kafka.session_connection import SessionConnection
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.security.authentication.authenticator import CERTIFICATE
from ottla.cluster.security.authentication.login import Login
from ottla.cluster.security.tls.tls_transport import client_certificate


class CertifiedConnection(SessionConnection):
    """Reports the login with a certificate, and closes the connection when that certificate expires."""

    __slots__ = ("_tls",)

    def __init__(self, listener: ListenerContext, security: ListenerSecurity) -> None:
        assert security.tls is not None
        assert security.authenticator is not None
        super().__init__(listener, security.authenticator)
        self._tls = security.tls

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
        self.authenticator.report_login(self.caller, CERTIFICATE)
        self._open_session(Login(client.principal, expires_ms=int(client.expires_s * 1000)))
