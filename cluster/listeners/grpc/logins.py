"""Requires a login for the calls of a gRPC listener, before their first message is read.

gRPC reads the message of a unary call before it runs the handler. So every method is registered as one that takes a
stream of requests, which looks the same to clients, and its handler reads the message after the login.
"""

import asyncio
import inspect
from collections.abc import Awaitable, Mapping, Sequence
from typing import Any

import grpc
import grpc.aio
from grpc_health.v1 import health, health_pb2

from ottla.cluster.listeners.call_logins import PresentedCredentials, login_of_call
from ottla.cluster.listeners.grpc.caller import Context, caller_of, set_principal
from ottla.cluster.listeners.grpc.errors import abort
from ottla.cluster.listeners.listener_security import ListenerSecurity
from ottla.cluster.security.authentication.errors import LoginFailedError
from ottla.cluster.security.authentication.login import Login
from ottla.errors import OttlaError
from ottla.kraft.metadata.errors import InvalidRequestError

WATCHERS_MAX = 32
"""Each can make gRPC's transport buffer 4 MiB for as long as it likes."""
WATCH_PAUSE_S = 0.5


class AuthenticatingServer:
    """Stands in for a gRPC server while services are registered, and puts a login in front of each of their methods."""

    def __init__(self, server: grpc.aio.Server, listener: str, security: ListenerSecurity) -> None:
        self._server = server
        self._listener = listener
        self._security = security

    def add_generic_rpc_handlers(self, handlers: Sequence[grpc.GenericRpcHandler]) -> None:
        """Register services."""
        protected = [_ProtectedService(each, self._listener, self._security) for each in handlers]
        self._server.add_generic_rpc_handlers(protected)

    def add_registered_method_handlers(self, _service: str, _handlers: Mapping[str, Any]) -> None:
        """Do nothing: generated code also passes the same handlers to `add_generic_rpc_handlers`."""


class _ProtectedService(grpc.GenericRpcHandler):
    def __init__(self, service: grpc.GenericRpcHandler, listener: str, security: ListenerSecurity) -> None:
        self._service = service
        self._listener = listener
        self._security = security
        self._methods: dict[str, Any] = {}

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        name = handler_call_details.method
        if name not in self._methods and (found := self._service.service(handler_call_details)) is not None:
            method = _ProtectedMethod(found, self._listener, self._security)
            streams = found.response_streaming
            wrap: Any = grpc.stream_stream_rpc_method_handler if streams else grpc.stream_unary_rpc_method_handler
            self._methods[name] = wrap(method.serve_call, found.request_deserializer, found.response_serializer)
        return self._methods.get(name)


class _ProtectedMethod:
    def __init__(self, handler: Any, listener: str, security: ListenerSecurity) -> None:
        self._method = handler.unary_unary or handler.unary_stream or handler.stream_unary or handler.stream_stream
        self._reads_stream = handler.request_streaming
        self._is_stream = handler.request_streaming or handler.response_streaming
        self._listener = listener
        self._security = security

    async def serve_call(self, requests: object, context: Context) -> object:
        refusal: OttlaError | None
        try:
            login = await login_of_call(self._security, caller_of(context, self._listener), self._presented(context))
        except OttlaError as error:
            refusal = error.with_traceback(None)
        else:
            set_principal(login.principal)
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

    def _presented(self, context: Context) -> PresentedCredentials:
        metadata: Any = context.invocation_metadata() or ()
        header = next((value for key, value in metadata if key == "authorization"), "")
        tls = self._security.tls
        certificates = context.auth_context().get("x509_pem_cert", ()) if tls and tls.requires_certificate else ()
        return PresentedCredentials(context.peer(), header, next(iter(certificates), b""))

    async def _answer(self, requests: object, context: Context) -> object:
        request = requests if self._reads_stream else await context.read()
        if request is grpc.aio.EOF:
            await abort(context, InvalidRequestError("the call has ended without its request"))
        answer = self._method(request, context)
        if not inspect.isasyncgen(answer):
            return await answer
        async for response in answer:
            await context.write(response)
        return None

    async def _answer_in_session(self, login: Login, requests: object, context: Context) -> OttlaError | None:
        """Serve a stream. Returns the error for the client if the session ends first."""
        authenticator = self._security.authenticator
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
        authenticator.report_ended_session(caller_of(context, self._listener), stream.reason)
        return LoginFailedError(f"{stream.reason}: open the stream again with valid credentials")


class _CancellableStream:
    """Cancels the handler of a stream when its session ends."""

    def __init__(self) -> None:
        self._limit: asyncio.Timeout | None = None
        self.reason = ""

    async def run_until_ended(self, work: Awaitable[object]) -> None:
        try:
            async with asyncio.timeout(None) as self._limit:
                await work
        except TimeoutError:
            if not self.reason:
                raise
        finally:
            self._limit = None

    def end_session(self, reason: str) -> None:
        if self._limit is not None:
            self.reason = reason
            self._limit.reschedule(0)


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
            told = None
            while True:
                if (state := await self._check(requests, context)) != told:
                    await context.write(told := state)
                await asyncio.sleep(WATCH_PAUSE_S)
        finally:
            self._watchers -= 1
