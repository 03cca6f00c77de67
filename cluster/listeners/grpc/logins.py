"""Identifies the client of each gRPC call, before its first message is read."""

import asyncio
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol, cast

from ottla.cluster.grpc_transport.server_call import IncomingCall, ServerCall
from ottla.cluster.grpc_transport.server_connection import ServerConnection
from ottla.cluster.listeners.call_logins import PresentedCredentials, login_of_call, stream_session
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.security.authentication.errors import LoginFailedError, LoginUnavailableError
from ottla.cluster.security.authentication.failure_budget import FailureBudget
from ottla.cluster.security.authentication.login import Login
from ottla.cluster.security.caller import ANONYMOUS, Caller
from ottla.common.clock import real_time

CALLS_WITHOUT_LOGIN_PER_S, CALLS_WITHOUT_LOGIN_BURST_S = 200, 5.0
"""A connection is closed above this. The rate leaves room for health checks, and the burst for the calls that a busy
client makes before it has replaced an expired token."""
NO_LOGIN = Login(ANONYMOUS)


class Logins(Protocol):
    """How one listener identifies its clients."""

    async def log_in_call(self, method: str, incoming: IncomingCall, /) -> tuple[Caller, Login]:
        """Return the client of a call. Raises LoginFailedError, LoginUnavailableError."""

    def session(self, _caller: Caller, _login: Login, /) -> AbstractAsyncContextManager[None]:
        """Cancel the block when the login ends, and raise LoginFailedError. By default, it never ends."""
        return nullcontext()


@dataclass(frozen=True)
class AnonymousLogins(Logins):
    """For a listener without TLS and logins."""

    listener: str

    async def log_in_call(self, _method: str, incoming: IncomingCall) -> tuple[Caller, Login]:
        """Return an anonymous client at the connection's address."""
        return Caller(ANONYMOUS, incoming.host, "", self.listener), NO_LOGIN


@dataclass(frozen=True)
class SecureLogins(Logins):
    """For a listener with TLS or logins. Each call is checked, because a proxy mixes its users on one connection."""

    listener: str
    security: ListenerSecurity
    _calls_without_login: FailureBudget = field(
        default_factory=partial(FailureBudget, CALLS_WITHOUT_LOGIN_PER_S, CALLS_WITHOUT_LOGIN_BURST_S)
    )
    """By the name of the connection."""

    async def log_in_call(self, _method: str, incoming: IncomingCall) -> tuple[Caller, Login]:
        """Check the call's header or its connection's certificate."""
        assert isinstance(incoming, ServerCall)
        connection, caller = _connection_of(incoming), Caller(ANONYMOUS, incoming.host, "", self.listener)
        presented = PresentedCredentials(connection.name, incoming.header(b"authorization"), connection.certificate)
        try:
            with connection.checking_login() if connection.is_stranger else nullcontext():
                login = await login_of_call(self.security, caller, presented)
        except LoginFailedError, LoginUnavailableError, asyncio.CancelledError:
            # A client could cancel each call before its refusal.
            self.count_call_without_login(incoming)
            raise
        connection.note_login()
        if login.principal != ANONYMOUS:
            incoming.client = login.principal
        return caller._replace(principal=login.principal), login

    def session(self, caller: Caller, login: Login) -> AbstractAsyncContextManager[None]:
        """Cancel the block when the credentials expire or are revoked, and raise LoginFailedError."""
        return stream_session(self.security, caller, login)

    def count_call_without_login(self, call: ServerCall) -> None:
        """Close a connection that makes too many such calls."""
        connection, now_s = _connection_of(call), real_time.perf_counter()
        self._calls_without_login.count_failure(connection.name, now_s)
        if self._calls_without_login.wait_s(connection.name, now_s) and not connection.http2.failure:
            reason = (
                f"more than {CALLS_WITHOUT_LOGIN_PER_S} calls per second have no valid login: renew the client's "
                f"credentials, or let its proxy limit such calls"
            )
            connection.server.disconnect(connection, reason)


def _connection_of(call: ServerCall) -> ServerConnection:
    return cast("ServerConnection", call.connection)
