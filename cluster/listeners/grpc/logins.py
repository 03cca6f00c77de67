"""Identifies the client of each call to a gRPC listener with TLS or logins, before its first message is read.

gRPC reads the message of a unary call before it runs the handler. So every method is registered as one that takes a
stream of requests, which looks the same to clients, and its handler reads the message after the login.
"""

import asyncio
from collections.abc import Awaitable, Mapping, Sequence
from typing import Any, NamedTuple

import grpc
import grpc.aio
from grpc_health.v1 import health, health_pb2

from ottla.cluster.listeners.call_logins import PresentedCredentials, login_of_call
from ottla.cluster.listeners.grpc.caller import Context, caller_of, set_caller
from ottla.cluster.listeners.grpc.errors import abort
from ottla.cluster.listeners.grpc.transport.method_handlers import function_of, run_handler
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.peers.grpc_relay import GrpcRelay
from ottla.cluster.security.authentication.errors import LoginFailedError, LoginUnavailableError
from ottla.cluster.security.authentication.login import Login
from ottla.cluster.security.authentication.sessions import EXPIRED
from ottla.cluster.security.caller import ANONYMOUS, Caller
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError

WATCHERS_MAX = 32
"""Each can make gRPC's transport buffer 4 MiB for as long as it likes."""
WATCH_PAUSE_S = 0.5


class AuthenticatingServer:
    """Stands in for a gRPC server while services are registered, and puts a login in front of each of their methods."""

    def __init__(self, server: grpc.aio.Server, listener: str, security: ListenerSecurity, relay: GrpcRelay) -> None:
        self._server = server
        self._logins = _CallLogins(listener, security, relay)

    def add_generic_rpc_handlers(self, handlers: Sequence[grpc.GenericRpcHandler]) -> None:
        """Register services."""
        self._server.add_generic_rpc_handlers([_ProtectedService(handler, self._logins) for handler in handlers])

    def add_registered_method_handlers(self, _service: str, _handlers: Mapping[str, Any]) -> None:
        """Do nothing: generated code also passes the same handlers to `add_generic_rpc_handlers`."""


class _CallLogins(NamedTuple):
    listener: str
    security: ListenerSecurity
    relay: GrpcRelay

    async def log_in_call(self, context: Context) -> Login:
        """Name the caller for the rest of the call. Raises LoginFailedError, LoginUnavailableError."""
        connection = self.relay.find_connection(context.peer())
        if connection is None:
            raise LoginUnavailableError("the connection has ended, or it did not come through the listener's port")
        metadata: Any = context.invocation_metadata() or ()
        header = next((value for key, value in metadata if key == "authorization"), "")
        caller = Caller(ANONYMOUS, connection.host, "", self.listener)
        presented = PresentedCredentials(connection.name, header, connection.certificate)
        login = await login_of_call(self.security, caller, presented)
        self.relay.note_login(connection)
        set_caller(caller._replace(principal=login.principal))
        return login


class _ProtectedService(grpc.GenericRpcHandler):
    def __init__(self, service: grpc.GenericRpcHandler, logins: _CallLogins) -> None:
        self._service = service
        self._logins = logins
        self._methods: dict[str, Any] = {}

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        name = handler_call_details.method
        if name not in self._methods and (handler := self._service.service(handler_call_details)) is not None:
            method = _ProtectedMethod(handler, self._logins)
            streams = handler.response_streaming
            wrap: Any = grpc.stream_stream_rpc_method_handler if streams else grpc.stream_unary_rpc_method_handler
            self._methods[name] = wrap(method.serve_call, handler.request_deserializer, handler.response_serializer)
        return self._methods.get(name)


class _ProtectedMethod:
    def __init__(self, handler: Any, logins: _CallLogins) -> None:
        self._method = function_of(handler)
        self._reads_stream = handler.request_streaming
        self._is_stream = handler.request_streaming or handler.response_streaming
        self._logins = logins

    async def serve_call(self, requests: object, context: Context) -> object:
        refusal: OttlaError | None
        try:
            login = await self._logins.log_in_call(context)
        except OttlaError as error:
            refusal = error.with_traceback(None)
        else:
            if not self._is_stream:
                return await self._answer(requests, context)
            refusal = await self._answer_in_session(login, requests, context)
            if refusal is None:
                return None
        try:
            await abort(context, refusal)
        except grpc.aio.AbortError as error:
            # gRPC keeps this error in the context, so its traceback would form a reference cycle.
            del requests, context
            raise error.with_traceback(None)  # noqa: B904 - it is the same exception

    async def _answer(self, requests: object, context: Context) -> object:
        request = requests if self._reads_stream else await context.read()
        if request is grpc.aio.EOF:
            await abort(context, InvalidRequestError("the call has ended without its request"))
        return await run_handler(self._method, request, context)

    async def _answer_in_session(self, login: Login, requests: object, context: Context) -> OttlaError | None:
        """Serve a stream. Returns the error for the client if the session ends first."""
        authenticator = self._logins.security.authenticator
        if authenticator is None:
            await self._answer(requests, context)
            return None
        stream = _CancellableStream()
        authenticator.sessions.open_session(stream, login)
        try:
            await stream.run_until_ended(self._answer(requests, context))
        finally:
            authenticator.sessions.forget_session(stream)
        if not stream.reason:
            return None
        authenticator.report_ended_session(caller_of(context, self._logins.listener), stream.reason)
        return LoginFailedError(f"{stream.reason}: open the stream again with valid credentials")


class _CancellableStream:
    """Cancels the handler of a stream when its session ends."""

    def __init__(self) -> None:
        self._timeout: asyncio.Timeout | None = None
        self.reason = ""

    async def run_until_ended(self, work: Awaitable[object]) -> None:
        try:
            async with asyncio.timeout(None) as self._timeout:
                await work
        except TimeoutError:
            if not self.reason:
                raise
        finally:
            self._timeout = None

    def expire_session(self) -> None:
        self.end_session(EXPIRED)

    def end_session(self, reason: str) -> None:
        if self._timeout is not None:
            self.reason = reason
            self._timeout.reschedule(0)


class AnonymousHealth:
    """Serves gRPC's health service without a login. It does not read the request, which could be large, and so reports
    the state of the node for every service name.
    """

    def __init__(self, states: health.aio.HealthServicer) -> None:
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
        return await self._states.Check(health_pb2.HealthCheckRequest(), context)

    async def _watch(self, requests: object, context: Any) -> Any:
        """Poll the state. The library's Watch holds a lock while it writes, so one client could block all updates."""
        if self._watchers >= WATCHERS_MAX:
            # After any other code, gRPC's clients take the node for unhealthy (gRFC A17), which anybody could cause.
            reason = f"this node already serves {WATCHERS_MAX} Watch calls: use Check"
            await context.abort(grpc.StatusCode.UNIMPLEMENTED, reason)
        self._watchers += 1
        try:
            last_state = None
            while True:
                if (state := await self._check(requests, context)) != last_state:
                    await context.write(last_state := state)
                await asyncio.sleep(WATCH_PAUSE_S)
        finally:
            self._watchers -= 1
