"""Finds the handler for each path of a gRPC listener: the methods of ottla.v1, and gRPC's own services."""

from collections.abc import Awaitable, Callable, Iterable
from contextlib import closing, suppress
from functools import partial
from typing import NoReturn

from grpc import StatusCode

from ottla.cluster.grpc_transport import health, reflection
from ottla.cluster.grpc_transport.headers import Status, StatusError
from ottla.cluster.grpc_transport.server_call import Handler, IncomingCall, ServerCall
from ottla.cluster.limits.stream_limiter import StreamLimiter
from ottla.cluster.listeners.grpc.dispatcher import Dispatcher
from ottla.cluster.listeners.grpc.errors import call_status
from ottla.cluster.listeners.grpc.logins import Logins, SecureLogins
from ottla.cluster.listeners.grpc.table import METHODS, SERVICES
from ottla.cluster.security.authentication.errors import LoginFailedError, LoginUnavailableError
from ottla.errors import OttlaError

RpcHandlers = dict[str, Callable[[IncomingCall], Awaitable[bytes | None]]]
UNKNOWN_METHOD = Status(StatusCode.UNIMPLEMENTED, "Method not found!")


def rpc_handlers(services: Iterable[object], dispatcher: Dispatcher, logins: Logins) -> RpcHandlers:
    """Return the handlers for the capitalized methods of `services`. Raises KeyError for one without a row."""
    handlers: RpcHandlers = {}
    for service in services:
        for method in (METHODS[name] for name in dir(service) if name[0].isupper()):
            steps = dispatcher.serve_stream if method.descriptor.server_streaming else dispatcher.serve_unary
            handlers[method.path] = partial(steps, logins, method, getattr(service, method.name))
    return handlers


def standard_handlers(states: health.Health, logins: Logins, streams: StreamLimiter) -> dict[str, Handler]:
    """Return gRPC's health service, which needs no login, and its reflection, which needs a login but no rights."""
    descriptions = reflection.Reflection((*SERVICES, health.SERVICE))

    async def without_login(handler: Handler, call: ServerCall) -> bytes | None:
        if isinstance(logins, SecureLogins) and logins.security.requires_login:
            logins.count_call_without_login(call)
        return await handler(call)

    async def describe(call: ServerCall) -> None:
        caller, login = await logins.log_in_call(reflection.METHOD, call)
        with closing(streams.open_slot(caller.principal)):
            async with logins.session(caller, login):
                await descriptions.describe(call)

    handlers: dict[str, Handler] = {
        f"/{health.SERVICE}/Check": partial(without_login, states.check),
        f"/{health.SERVICE}/Watch": partial(without_login, states.watch),
        **dict.fromkeys(reflection.PATHS, describe),
    }
    return {path: partial(_translate_errors, handler) for path, handler in handlers.items()}


async def refuse_unknown_method(logins: Logins, call: ServerCall) -> NoReturn:
    """Refuse a call, but check its login first, so that a flood counts."""
    with suppress(LoginFailedError, LoginUnavailableError):
        await logins.log_in_call("", call)
    raise StatusError(UNKNOWN_METHOD)


async def _translate_errors(handler: Handler, call: ServerCall) -> bytes | None:
    try:
        return await handler(call)
    except OttlaError as error:
        raise StatusError(call_status(error)) from None
