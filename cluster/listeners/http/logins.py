"""Requires a login for the pages and calls of an HTTP listener, before their body is read."""

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING

from ottla.cluster.listeners.call_logins import PresentedCredentials, login_of_call, stream_session
from ottla.cluster.listeners.http.connect_errors import refused
from ottla.cluster.listeners.http.router import HttpRequest, HttpResponse
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.security.authentication.errors import LoginFailedError, LoginUnavailableError
from ottla.cluster.security.tls.tls_transport import client_certificate

if TYPE_CHECKING:
    from ottla.cluster.listeners.http.peer import HttpPeer

OPEN_PATHS = ("/livez", "/readyz", "/startupz")


class HttpLogins:
    """Identifies the senders of requests, with the security of the listener that has received them."""

    def __init__(self, security: Mapping[str, ListenerSecurity]) -> None:
        self._security = security

    async def log_in(self, request: HttpRequest, sender: HttpPeer, /) -> HttpResponse | None:
        """Set the sender's principal, or return the response that refuses the request."""
        security = self._security[request.listener]
        if request.path in OPEN_PATHS or (security.tls is None and not security.protocol.uses_sasl):
            return None
        try:
            login = await login_of_call(security, sender.caller, presented_credentials(request, sender))
        except LoginUnavailableError as error:
            return refused(error)
        except LoginFailedError as error:
            return login_refusal(security, error)
        sender.caller = sender.caller._replace(principal=login.principal)
        if login.user:
            sender.session = partial(stream_session, security, sender.caller, login)
        return None


def login_refusal(security: ListenerSecurity, error: LoginFailedError) -> HttpResponse:
    """Return status 401, with the schemes that the listener accepts."""
    schemes = () if security.authenticator is None else security.authenticator.schemes
    return refused(error)._replace(headers=[("WWW-Authenticate", f'{scheme} realm="ottla"') for scheme in schemes])


def presented_credentials(request: HttpRequest, sender: HttpPeer) -> PresentedCredentials:
    """Return the `authorization` header of a request and the certificate of its connection."""
    return PresentedCredentials(
        str(sender.transport.get_extra_info("peername")),
        request.headers.get("authorization", ""),
        client_certificate(sender.transport),
    )
