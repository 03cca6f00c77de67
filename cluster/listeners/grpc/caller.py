"""Identifies the client of a gRPC call."""

from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, TypeVar, cast
from urllib.parse import unquote

import grpc.aio

from ottla.certificates.errors import CertificateError
from ottla.cluster.security.caller import ANONYMOUS, Caller

if TYPE_CHECKING:
    from ottla.cluster.security.tls.listener_tls import ListenerTls

Context = grpc.aio.ServicerContext[Any, Any]
S = TypeVar("S")

_PRINCIPAL: ContextVar[str] = ContextVar("ottla_principal", default=ANONYMOUS)
"""The principal of the call that this task serves."""


def caller_of(context: Context, listener: str) -> Caller:
    """Return the client's identity."""
    return Caller(_PRINCIPAL.get(), host_of(context.peer()), "", listener)


def host_of(peer: str) -> str:
    """Return the "127.0.0.1" of gRPC's "ipv4:127.0.0.1:50000"."""
    return unquote(peer).partition(":")[2].rpartition(":")[0].strip("[]")


def identified(service: S, tls: "ListenerTls") -> S:
    """Wrap a service, so that its callers have the principals of their certificates."""
    return cast("S", _IdentifiedService(service, tls))


class _IdentifiedService:
    def __init__(self, service: object, tls: "ListenerTls") -> None:
        self._service = service
        self._tls = tls

    def __getattr__(self, name: str) -> object:
        method = getattr(self._service, name)

        async def call(request: object, context: Context) -> object:
            try:
                _PRINCIPAL.set(self._tls.grpc_client_of(context).principal)
            except CertificateError as error:
                await context.abort(grpc.StatusCode.UNAUTHENTICATED, str(error))
            return await method(request, context)

        return call
