"""The steps of a gRPC call without a broker."""

from types import SimpleNamespace
from typing import Any

from ottla.cluster.limits.request_memory import RequestMemory
from ottla.cluster.limits.stream_limiter import StreamLimiter, StreamSlot
from ottla.cluster.listeners.grpc.calls import Stream
from ottla.cluster.listeners.grpc.dispatcher import Dispatcher
from ottla.cluster.listeners.grpc.table import METHODS
from ottla.cluster.security.authorization.authorizer import AllowAll
from tests.support.callers import ANYBODY

NO_QUOTAS: Any = SimpleNamespace(is_empty=True)


def any_slot() -> StreamSlot:
    """Return the slot of a stream that has a node to itself."""
    return StreamLimiter().open_slot(ANYBODY.principal)


def stream_of(method: str, context: Any) -> Stream[Any, Any]:
    """Return what the handler of a stream gets for a server's context."""
    return Stream(ANYBODY, context, METHODS[method], NO_QUOTAS, any_slot())


def open_dispatcher() -> Dispatcher:
    """Return a dispatcher without ACLs and quotas."""
    return Dispatcher(AllowAll(), NO_QUOTAS, RequestMemory(), StreamLimiter())
