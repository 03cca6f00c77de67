"""The steps of a gRPC call without a broker."""

from types import SimpleNamespace
from typing import Any

from ottla.cluster.listeners.grpc.calls import Stream
from ottla.cluster.listeners.grpc.dispatcher import Dispatcher
from ottla.cluster.listeners.grpc.limits.request_memory import RequestMemory
from ottla.cluster.listeners.grpc.table import METHODS
from ottla.cluster.security.authorization.authorizer import AllowAll
from tests.support.callers import ANYBODY

NO_QUOTAS: Any = SimpleNamespace(is_empty=True)


def stream_of(method: str, context: Any) -> Stream[Any, Any]:
    """Return what the handler of a stream gets for a server's context."""
    return Stream(ANYBODY, context, METHODS[method], NO_QUOTAS)


def open_dispatcher() -> Dispatcher:
    """Return a dispatcher without ACLs and quotas."""
    return Dispatcher(AllowAll(), NO_QUOTAS, RequestMemory())
