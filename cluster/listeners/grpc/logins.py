"""Identifies the client of each gRPC call, before its first message is read."""

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from dataclasses import dataclass
from typing import Any, Protocol

import grpc
from grpc_health.v1 import health, health_pb2

from ottla.cluster.grpc_server.caller import Context, host_of, set_caller
from ottla.cluster.grpc_server.grpc_proxy import GrpcProxy
from ottla.cluster.listeners.call_logins import PresentedCredentials, login_of_call, stream_session
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.security.authentication.errors import LoginFailedError, LoginUnavailableError
from ottla.cluster.security.authentication.login import Login
from ottla.cluster.security.caller import ANONYMOUS, Caller

WATCHERS_MAX = 32
"""Each can make gRPC's transport buffer 4 MiB for as long as it likes."""
WATCH_PAUSE_S = 0.5
NO_LOGIN = Login(ANONYMOUS)


class Logins(Protocol):
    """How one listener identifies its clients."""

    async def log_in_call(self, method: str, context: Context, /) -> tuple[Caller, Login]:
        """Return the client of a call. Raises LoginFailedError, LoginUnavailableError."""

    def session(self, _caller: Caller, _login: Login, /) -> AbstractAsyncContextManager[None]:
        """Cancel the block when the login ends, and raise LoginFailedError. By default, it never ends."""
        return nullcontext()


@dataclass(frozen=True)
class AnonymousLogins(Logins):
    """For a listener without TLS and logins."""

    listener: str

    async def log_in_call(self, _method: str, context: Context) -> tuple[Caller, Login]:
        """Return an anonymous client at the connection's address."""
        return Caller(ANONYMOUS, host_of(context.peer()), "", self.listener), NO_LOGIN


@dataclass(frozen=True)
class SecureLogins(Logins):
    """For a listener with TLS or logins, whose connections pass through a proxy."""

    listener: str
    security: ListenerSecurity
    proxy: GrpcProxy

    async def log_in_call(self, _method: str, context: Context) -> tuple[Caller, Login]:
        """Check the call's header or its connection's certificate."""
        connection = self.proxy.find_connection(context.peer())
        if connection is None:
            raise LoginUnavailableError("the connection has ended, or it did not come through the listener's port")
        metadata: Any = context.invocation_metadata() or ()
        header = next((value for key, value in metadata if key == "authorization"), "")
        caller = Caller(ANONYMOUS, connection.host, "", self.listener)
        presented = PresentedCredentials(connection.name, header, connection.certificate)
        try:
            login = await login_of_call(self.security, caller, presented)
        except (LoginFailedError, LoginUnavailableError, asyncio.CancelledError) as error:
            # A client could cancel each call before its refusal.
            self.proxy.count_call_without_login(connection)
            if not isinstance(error, asyncio.CancelledError):
                self.proxy.note_failed_login(connection)
            raise
        self.proxy.note_login(connection)
        caller = caller._replace(principal=login.principal)
        set_caller(caller)
        return caller, login

    def session(self, caller: Caller, login: Login) -> AbstractAsyncContextManager[None]:
        """Cancel the block when the credentials expire or are revoked, and raise LoginFailedError."""
        return stream_session(self.security, caller, login)

    def count_call_without_login(self, context: Context) -> None:
        """Count a call that is served without a login against its connection."""
        if (connection := self.proxy.find_connection(context.peer())) is not None:
            self.proxy.count_call_without_login(connection)


class UnknownMethods(grpc.GenericRpcHandler):
    """Refuses any call as gRPC would, but checks its login first, so that a flood counts. Register it last."""

    def __init__(self, logins: Logins) -> None:
        self._logins = logins

    def service(self, _details: grpc.HandlerCallDetails) -> Any:
        """Return the same handler for every method."""
        refuse: Any = self._refuse
        return grpc.stream_stream_rpc_method_handler(refuse)

    async def _refuse(self, _requests: object, context: Any) -> None:
        with suppress(LoginFailedError, LoginUnavailableError):
            await self._logins.log_in_call("", context)
        try:
            await context.abort(grpc.StatusCode.UNIMPLEMENTED, "Method not found!")
        finally:
            # grpc.aio stores the exception in the context, and its traceback has this frame.
            del _requests, context


class AnonymousHealth:
    """Serves gRPC's health service without a login. It does not read the request, which could be large, and so reports
    the state of the node for every service name.
    """

    def __init__(self, states: health.aio.HealthServicer, count_call: Callable[[Context], None]) -> None:
        self._count_call = count_call
        self._states: Any = states
        self._watchers = 0

    def generic_handler(self) -> grpc.GenericRpcHandler:
        """Return the handler to register."""
        encode = health_pb2.HealthCheckResponse.SerializeToString
        methods: Any = {
            "Check": grpc.stream_unary_rpc_method_handler(self._check, None, encode),
            "Watch": grpc.stream_stream_rpc_method_handler(self._watch, None, encode),
        }
        return grpc.method_handlers_generic_handler(health.SERVICE_NAME, methods)

    async def _check(self, _requests: object, context: Any) -> Any:
        self._count_call(context)
        return await self._state(context)

    async def _state(self, context: Any) -> Any:
        return await self._states.Check(health_pb2.HealthCheckRequest(), context)

    async def _watch(self, _requests: object, context: Any) -> Any:
        """Poll the state. The library's Watch holds a lock while it writes, so one client could block all updates."""
        self._count_call(context)
        if self._watchers >= WATCHERS_MAX:
            # After any other code, gRPC's clients take the node for unhealthy (gRFC A17), which anybody could cause.
            reason = f"this node already serves {WATCHERS_MAX} Watch calls: use Check"
            await context.abort(grpc.StatusCode.UNIMPLEMENTED, reason)
        self._watchers += 1
        try:
            last_state = None
            while True:
                if (state := await self._state(context)) != last_state:
                    await context.write(last_state := state)
                await asyncio.sleep(WATCH_PAUSE_S)
        finally:
            self._watchers -= 1
