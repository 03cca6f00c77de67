"""Identifies the client of a gRPC or HTTP call, by its `authorization` header or by its certificate.

A stream lasts only as long as these credentials.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import NamedTuple

from ottla.certificates.errors import CertificateError
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.security.authentication.authenticator import CERTIFICATE
from ottla.cluster.security.authentication.errors import LoginFailedError, LoginUnavailableError
from ottla.cluster.security.authentication.login import Login
from ottla.cluster.security.authentication.sessions import EXPIRED
from ottla.cluster.security.caller import ANONYMOUS, Caller


class PresentedCredentials(NamedTuple):
    """The credentials of one call."""

    connection: str
    """The name of the call's connection."""
    header: str
    """The `authorization` header; empty if there is none."""
    certificate: bytes
    """The certificate that the TLS handshake has verified, as DER; empty if there is none."""

    def __repr__(self) -> str:
        return f"PresentedCredentials({self.connection})"


async def login_of_call(security: ListenerSecurity, caller: Caller, presented: PresentedCredentials) -> Login:
    """Return the client's identity. On a SASL listener a header takes precedence over a certificate, as in Kafka.

    Raises LoginFailedError, LoginUnavailableError.
    """
    if security.protocol.uses_sasl and (presented.header or not presented.certificate):
        if security.authenticator is None:
            raise LoginUnavailableError("this node is still starting: use another one")
        return await security.authenticator.check_header(caller, presented.connection, presented.header)
    if security.tls is None or not (presented.certificate or security.tls.requires_certificate):
        return Login(ANONYMOUS)
    try:
        client = security.tls.client_of(presented.certificate)
    except CertificateError as error:
        failure = LoginFailedError(str(error))
        if security.authenticator is not None:
            security.authenticator.report_failure(caller, CERTIFICATE, failure)
        raise failure from None
    login = Login(client.principal, expires_ms=int(client.expires_s * 1000))
    if security.authenticator is not None:
        security.authenticator.note_certificate(caller, presented.connection, login)
    return login


@asynccontextmanager
async def stream_session(security: ListenerSecurity, caller: Caller, login: Login) -> AsyncIterator[None]:
    """Cancel the block when the credentials expire or are revoked, and raise LoginFailedError."""
    authenticator = security.authenticator
    if authenticator is None:
        yield
        return
    stream = _CancellableStream()
    authenticator.sessions.open_session(stream, login)
    try:
        async with asyncio.timeout(None) as stream.timeout:
            yield
    except TimeoutError:
        if not stream.reason:
            raise
    finally:
        stream.timeout = None
        authenticator.sessions.forget_session(stream)
    if stream.reason:
        authenticator.report_ended_session(caller, stream.reason)
        raise LoginFailedError(f"{stream.reason}: call again with valid credentials")


class _CancellableStream:
    """Cancels the handler of a stream when its session ends."""

    def __init__(self) -> None:
        self.timeout: asyncio.Timeout | None = None
        self.reason = ""

    def expire_session(self) -> None:
        self.end_session(EXPIRED)

    def end_session(self, reason: str) -> None:
        if self.timeout is not None:
            self.reason = reason
            self.timeout.reschedule(0)
