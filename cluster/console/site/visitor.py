"""Identifies the sender of a request to the console's API, and logs it in and out."""

from typing import NamedTuple
from urllib.parse import urlsplit

import msgspec

from ottla.cluster.console.site.node_urls import ConsoleNode, console_nodes
from ottla.cluster.console.site.open_access import AnonymousAccess
from ottla.cluster.console.site.session_table import ConsoleSession, is_same_secret
from ottla.cluster.console.site.shared_sessions import SharedSessions
from ottla.cluster.listeners.call_logins import login_of_call
from ottla.cluster.listeners.http.logins import presented_credentials
from ottla.cluster.listeners.http.peer import HttpPeer
from ottla.cluster.listeners.http.router import HttpRequest
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.security.authentication.authenticator import Authenticator
from ottla.cluster.security.authentication.errors import LoginFailedError, LoginUnavailableError
from ottla.cluster.security.authentication.login import Login
from ottla.cluster.security.caller import ANONYMOUS, Caller
from ottla.cluster.settings.loopback import is_loopback
from ottla.cluster.settings.node_config import NodeConfig
from ottla.common.clock import Clock
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata_cache import Metadata

HANDOVER = "console handover"
"""The name of this way to log in, for the audit log."""


class SiteParts(NamedTuple):
    """The parts of a node that the console's HTTP layer needs."""

    config: NodeConfig
    metadata: Metadata
    clock: Clock
    anonymous: AnonymousAccess
    sessions: SharedSessions | None
    """None if no HTTP listener uses SASL."""


class ConsoleVisitor:
    """The sender of one request. An `authorization` header counts first, then the cookie, then a certificate."""

    def __init__(self, parts: SiteParts, security: ListenerSecurity, request: HttpRequest, sender: HttpPeer) -> None:
        self._parts = parts
        self._security = security
        self._request = request
        self._presented = presented_credentials(request, sender)
        self._local_address = (sender.transport.get_extra_info("sockname") or ("",))[0]
        self.caller = sender.caller._replace(client_id="ottla-console")
        """The principal is valid only after `identify_caller` or a login."""
        self.session: ConsoleSession | None = None
        self.response_headers: list[tuple[str, str]] = []

    def list_nodes(self) -> list[ConsoleNode]:
        """Return the nodes with which this visitor can continue."""
        uses_tls = self._security.protocol.uses_tls
        return console_nodes(self._parts.metadata.image, self.caller.listener, uses_tls=uses_tls)

    async def identify_caller(self) -> Caller:
        """Check the credentials; a stream does so repeatedly.

        Raises LoginFailedError, LoginUnavailableError, ConsoleDeniedError.
        """
        if self._security.protocol.uses_sasl and not self._presented.header:
            if (session := await self._session_of_cookie()) is not None:
                return self._continue_session(session)
            if self.session is not None or not self._presented.certificate:
                raise LoginFailedError("the console needs a login: log in, or send an `authorization` header")
        login = await login_of_call(self._security, self.caller, self._presented)
        if login.principal == ANONYMOUS:
            self._parts.anonymous.admit_anonymous(self.caller, self._local_address)
        self.caller = self.caller._replace(principal=login.principal)
        return self.caller

    async def log_in_with_password(self, user: str, password: str) -> None:
        """Begin a session. Raises LoginFailedError, LoginUnavailableError, InvalidRequestError."""
        authenticator, sessions = self._logins()
        await authenticator.check_password(self.caller, user, password.encode())
        credentials = authenticator.users.credentials_digest(user)
        session = ConsoleSession.of_login(user, credentials, self.caller.listener, self._parts.clock.wall_ms())
        await sessions.publish_session(session)
        self._set_cookie(session)

    async def log_in_with_handover(self, handover: str, referrer: str) -> None:
        """Continue a session that the browser has under another host name. Raises as `log_in_with_password`.

        A link with somebody else's handover must not log its reader in as that user. So a handover never replaces a
        session, and the browser must come from a console of this cluster.
        """
        authenticator, sessions = self._logins()
        if (own := await self._session_of_cookie()) is not None:
            self._continue_session(own)
            return
        async with authenticator.login_attempt(self.caller, HANDOVER):
            session = await self._valid_session(handover) if self._is_console(referrer) else None
            session = session and session.use_handover(handover, self._parts.clock.wall_ms())
            if session is None:
                raise LoginFailedError("the session cannot continue on this node: log in again")
            await sessions.publish_session(session)
        self._set_cookie(session)
        authenticator.report_login(self.caller, HANDOVER)

    async def log_out(self) -> None:
        """End the session on all nodes, if there is one."""
        if self.session is not None:
            authenticator, sessions = self._logins()
            await sessions.publish_session(msgspec.structs.replace(self.session, has_ended=True))
            authenticator.report_ended_session(self.caller, "the user has logged out of the console")
            self._add_cookie_header("", 0)

    def _logins(self) -> tuple[Authenticator, SharedSessions]:
        if self._parts.sessions is None or not self._security.protocol.uses_sasl:
            raise InvalidRequestError(f"listener {self.caller.listener} has no logins with a password: open /")
        if self._security.authenticator is None:
            raise LoginUnavailableError("this node is still starting: use another one")
        self._security.authenticator.users.require_loaded()
        return self._security.authenticator, self._parts.sessions

    async def _session_of_cookie(self) -> ConsoleSession | None:
        cookies = (pair.strip().partition("=") for pair in self._request.headers.get("cookie", "").split(";"))
        own_name = self._cookie_name()
        cookie = next((value for name, _, value in cookies if name == own_name), "")
        session = await self._valid_session(cookie) if cookie else None
        return session if session is not None and is_same_secret(cookie, session.cookie) else None

    async def _valid_session(self, token: str) -> ConsoleSession | None:
        """Return the session that a cookie or a handover names. This does not check the token's proof."""
        authenticator, sessions = self._logins()
        session = await sessions.look_up_session(token.partition(".")[0][:64], self.caller.host)
        if session is None or session.has_ended or session.listener != self.caller.listener:
            return None
        has_same_password = session.credentials == authenticator.users.credentials_digest(session.user)
        return session if has_same_password and self._parts.clock.wall_ms() < session.expires_ms else None

    def _is_console(self, referrer: str) -> bool:
        """Return whether a URL has the host of a node, one of `http.allowed.hosts`, or that of the user's machine."""
        try:
            host = urlsplit(referrer).hostname or ""
        except ValueError:
            return False
        names = self._parts.config.http_allowed_hosts.lower().replace(",", " ").split()
        return (
            is_loopback(host) or host in names or any(urlsplit(node.url).hostname == host for node in self.list_nodes())
        )

    def _continue_session(self, session: ConsoleSession) -> Caller:
        self.session = session
        self.caller = self.caller._replace(principal=Login.of_user(session.user).principal)
        return self.caller

    def _set_cookie(self, session: ConsoleSession) -> None:
        self._continue_session(session)
        self._add_cookie_header(session.cookie, (session.expires_ms - self._parts.clock.wall_ms()) // 1000)

    def _add_cookie_header(self, value: str, lifetime_s: int) -> None:
        secure = "; Secure" if self._security.protocol.uses_tls else ""
        cookie = f"{self._cookie_name()}={value}; Max-Age={lifetime_s}; Path=/; HttpOnly; SameSite=Strict{secure}"
        self.response_headers.append(("Set-Cookie", cookie))

    def _cookie_name(self) -> str:
        """Browsers send a cookie to all ports of a host, where other clusters and listeners may be."""
        prefix = "__Host-" if self._security.protocol.uses_tls else ""
        return f"{prefix}ottla-{self._parts.metadata.image.cluster_id}-{self.caller.listener}"
