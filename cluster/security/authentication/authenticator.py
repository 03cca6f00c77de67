"""Authenticates the clients of one listener, within the node's limits, and reports the results to the audit log."""

import hashlib
import logging
import math
import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from ottla.cluster.logging.rate_limited_logger import LASTING_S, RateLimitedLogger
from ottla.cluster.security.audit.audit_log import AuditLog
from ottla.cluster.security.audit.events import AuditEvent, AuditKind
from ottla.cluster.security.authentication.checked_logins import CheckedLogin, CheckedLogins, FailedLogin, FailedLogins
from ottla.cluster.security.authentication.errors import LoginFailedError
from ottla.cluster.security.authentication.login import OAUTHBEARER, PLAIN, Login, SaslExchange, SaslStep
from ottla.cluster.security.authentication.login_limiter import LoginLimiter
from ottla.cluster.security.authentication.messages import (
    check_authorization_id,
    parse_basic,
    parse_oauthbearer,
    parse_plain,
)
from ottla.cluster.security.authentication.passwords import PasswordVerifier
from ottla.cluster.security.authentication.scram import ScramExchange
from ottla.cluster.security.authentication.sessions import OpenSessions
from ottla.cluster.security.authentication.settings import SaslSettings
from ottla.cluster.security.authentication.stored_users import StoredUsers
from ottla.cluster.security.caller import Caller
from ottla.common.callbacks import Callbacks
from ottla.common.clock import Clock
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode
from ottla.kraft.metadata.scram import ScramMechanism
from ottla.kraft.metadata_cache import Metadata

if TYPE_CHECKING:
    from ottla.cluster.security.authentication.token_verifier import TokenVerifier

log = get_logger("security")

BASIC, BEARER, CERTIFICATE, CONSOLE = "Basic", "Bearer", "certificate", "console"
"""The names of the other ways to log in, for the audit log."""
TOKEN_FAILURE_S = 2.0
"""After this time a refused token is checked again: it may have become valid, or its key may have been published."""


class NodeLogins:
    """Holds the parts of authentication that all listeners of a node share."""

    def __init__(self, metadata: Metadata, clock: Clock, audit: AuditLog, failures_per_s: int) -> None:
        self.clock = clock
        self.audit = audit
        self.users = StoredUsers(metadata)
        self.passwords = PasswordVerifier(self.users)
        self.limiter = LoginLimiter(failures_per_s, clock)
        self.sessions = OpenSessions(clock)
        self.limited_log = RateLimitedLogger(log, LASTING_S)
        self.on_failure: Callbacks[Caller, ErrorCode] = Callbacks()
        """Runs for each failed login. The caller has the principal that it has claimed, if that user exists."""


class Authenticator:
    """Checks the SASL messages and `authorization` headers that one listener receives."""

    def __init__(self, settings: SaslSettings, node: NodeLogins, tokens: TokenVerifier | None = None) -> None:
        """`tokens` is needed if the settings enable OAUTHBEARER."""
        self.settings = settings
        self.sessions = node.sessions
        self.users = node.users
        self._node = node
        self._tokens = tokens
        self._checked = CheckedLogins()
        self._failed = FailedLogins()
        has_passwords = any(mechanism != OAUTHBEARER for mechanism in settings.mechanisms)
        self.schemes = (BASIC,) * has_passwords + (BEARER,) * (tokens is not None)
        """The schemes of the `authorization` header that this listener accepts."""

    def new_exchange(self, mechanism: str) -> SaslExchange:
        """Begin a SASL login with one of the enabled mechanisms."""
        if mechanism == PLAIN:
            return _PlainExchange(self._node.passwords)
        if mechanism == OAUTHBEARER:
            assert self._tokens is not None
            return _TokenExchange(self._tokens)
        scram = ScramMechanism[mechanism.replace("-", "_")]
        return ScramExchange(scram, self._node.users, secrets.token_hex(16))

    @asynccontextmanager
    async def login_attempt(self, caller: Caller, mechanism: str) -> AsyncIterator[None]:
        """Run one step of a login within the limits of its address. A LoginFailedError is reported, and raised after
        the delay. Raises LoginUnavailableError.
        """
        began_s = self._node.clock.now_s()
        try:
            async with self._node.limiter.checking(caller.host):
                began_s = self._node.clock.now_s()
                yield
        except LoginFailedError as error:
            self.report_failure(caller, mechanism, error)
            # The delay includes the check, and so hides how long that took.
            await self._node.limiter.delay_failure(began_s + self.settings.failure_delay_ms / 1000)
            raise

    async def check_header(self, caller: Caller, connection: str, header: str) -> Login:
        """Return the identity that an `authorization` header proves on the named connection.

        Only a header that has already succeeded on this connection skips the limits; otherwise the cache would let
        anybody test passwords without them. A proxy or a reused port gives a guesser the connection of somebody else,
        so a check that does not succeed ends this privilege. A header that has failed before is no new guess, so it
        leaves the others alone: a caller with an old password must not lock out those who share its proxy. Raises
        LoginFailedError, LoginUnavailableError.
        """
        digest = hashlib.blake2b(header.encode(errors="replace"), digest_size=32).digest()
        versions = self._node.users.version, 0 if self._tokens is None else self._tokens.version
        known = self._checked.find_login(connection, digest)
        if known is not None and known.versions == versions and not self._has_expired(known.login):
            return known.login
        scheme, _, credentials = header.partition(" ")
        scheme = scheme.title() if scheme.title() in self.schemes else ""
        if not scheme:
            error = LoginFailedError(f"this listener needs a login: send `authorization: {' or '.join(self.schemes)}`")
            self.report_failure(caller, "", error)
            raise error
        now_s = self._node.clock.now_s()
        failed = self._failed.find_failure(connection, digest, versions)
        if failed is not None and now_s < failed.holds_until_s:
            error = LoginFailedError(failed.message, reason=failed.reason, principal=failed.principal)
            self.report_failure(caller, scheme, error)
            await self._node.limiter.delay_failure(now_s + self.settings.failure_delay_ms / 1000)
            raise error
        try:
            async with self.login_attempt(caller, scheme):
                if self._tokens is not None and scheme == BEARER:
                    login = await self._tokens.verify_token(credentials.strip())
                else:
                    login = await self._node.passwords.verify_password(*parse_basic(credentials.strip()))
        except BaseException as failure:
            if failed is None:
                self._checked.forget_connection(connection)
            if isinstance(failure, LoginFailedError):
                until_s = self._node.clock.now_s() + TOKEN_FAILURE_S if scheme == BEARER else math.inf
                failed = FailedLogin(str(failure), failure.reason, failure.principal, versions, until_s)
                self._failed.add_failure(connection, digest, failed)
            raise
        self._remember(caller, scheme, connection, digest, CheckedLogin(login, versions))
        return login

    async def check_password(self, caller: Caller, user: str, password: bytes) -> Login:
        """Return the identity that the console's login form proves. Raises LoginFailedError, LoginUnavailableError."""
        async with self.login_attempt(caller, CONSOLE):
            if BASIC not in self.schemes:
                raise LoginFailedError("this listener accepts no passwords: send `authorization: Bearer`")
            login = await self._node.passwords.verify_password(user, password)
        self.report_login(caller._replace(principal=login.principal), CONSOLE)
        return login

    def note_certificate(self, caller: Caller, connection: str, login: Login) -> None:
        """Report a login with a client certificate, once for each connection."""
        self._remember(caller, CERTIFICATE, connection, login.principal.encode(), CheckedLogin(login, (0, 0)))

    def _has_expired(self, login: Login) -> bool:
        return login.expires_ms is not None and self._node.clock.wall_ms() >= login.expires_ms

    def _remember(self, caller: Caller, mechanism: str, connection: str, key: bytes, checked: CheckedLogin) -> None:
        if self._checked.find_login(connection, key) is None:
            self.report_login(caller._replace(principal=checked.login.principal), mechanism)
        self._checked.add_login(connection, key, checked)

    def report_login(self, caller: Caller, mechanism: str) -> None:
        """Write a successful login to the audit log."""
        self._node.audit.record_event(AuditEvent.of_caller(AuditKind.LOGIN, caller, mechanism=mechanism))

    def report_failure(self, caller: Caller, mechanism: str, error: LoginFailedError) -> None:
        """Count a failed login, write it to the audit log, and write a few of them to the node's log."""
        claimed = caller._replace(principal=error.principal)
        event = AuditEvent.of_caller(AuditKind.LOGIN_FAILED, claimed, mechanism=mechanism, detail=error.reason)
        self._node.audit.record_event(event)
        self._node.on_failure.run(claimed if error.principal else caller, error.code)
        self._node.limited_log.write(
            logging.INFO, "login failed", peer=caller.host, listener=caller.listener, reason=error.reason
        )

    def report_ended_session(self, caller: Caller, reason: str) -> None:
        """Write to the audit log that the node has ended a connection or stream."""
        self._node.audit.record_event(AuditEvent.of_caller(AuditKind.SESSION_ENDED, caller, detail=reason))


class _PlainExchange:
    def __init__(self, passwords: PasswordVerifier) -> None:
        self._passwords = passwords

    async def evaluate_message(self, message: bytes) -> SaslStep:
        return SaslStep(b"", await self._passwords.verify_password(*parse_plain(message)))


class _TokenExchange:
    def __init__(self, tokens: TokenVerifier) -> None:
        self._tokens = tokens

    async def evaluate_message(self, message: bytes) -> SaslStep:
        authorization_id, token = parse_oauthbearer(message)
        login = await self._tokens.verify_token(token)
        check_authorization_id(authorization_id, login.principal.removeprefix("User:"))
        return SaslStep(b"", login)
