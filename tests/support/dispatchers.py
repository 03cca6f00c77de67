"""The steps of a gRPC call without a broker."""

from types import SimpleNamespace
from typing import Any

from ottla.cluster.listeners.grpc.dispatcher import Dispatcher
from ottla.cluster.listeners.grpc.limits.request_memory import RequestMemory
from ottla.cluster.security.authorization.authorizer import AllowAll

NO_QUOTAS: Any = SimpleNamespace(is_empty=True)


def open_dispatcher() -> Dispatcher:
    """Return a dispatcher without ACLs and quotas."""
    return Dispatcher(AllowAll(), NO_QUOTAS, RequestMemory())
