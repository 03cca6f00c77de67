"""Puts quotas and a guard in front of each method of ottla.v1. A method without a guard is not served."""

from collections.abc import Awaitable, Callable
from typing import Any, TypeVar, cast

from ottla.cluster.listeners.grpc.caller import Context, caller_of
from ottla.cluster.listeners.grpc.errors import or_abort
from ottla.cluster.listeners.grpc.guards.items import GUARDS, CallHandler, GrpcGuard, whole_cluster
from ottla.cluster.listeners.grpc.guards.throttling import DELAY_MAX_S, CallThrottle, ThrottledContext
from ottla.cluster.listeners.grpc.limits.bounds import STREAMS
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.request_access import RequestAccess
from ottla.cluster.security.authorization.requirements import CLUSTER, REQUIRED
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.quota_buckets import ClientQuotas

S = TypeVar("S")

CHECKED_PER_PARTITION = ("Produce", "StreamProduce", "Fetch", "StreamFetch", "ListOffsets", "DeleteRecords")
"""`ServedPartitions` checks these calls each time that it looks up a partition."""
CHECKED_PER_MESSAGE = ("StreamPublish", "Consume", "WatchMember")
"""The handlers of these streams check each message, because a right may end while a stream is open."""


def guard_of(call: str) -> GrpcGuard | None:
    """Return the guard of a method; None if it needs none. Raises KeyError for one without a row or a guard."""
    rights = REQUIRED[call].rights
    if not rights or call in (*CHECKED_PER_PARTITION, *CHECKED_PER_MESSAGE):
        return None
    return whole_cluster if list(rights) == [CLUSTER] else GUARDS[call]


class CallGuard:
    """Authorizes and throttles one unary method, for gRPC and for HTTP."""

    def __init__(self, call: str, authorizer: Authorizer, quotas: ClientQuotas) -> None:
        """Raises KeyError for a method without a row or a guard, even if there is no authorizer."""
        guard = guard_of(call)
        self._guard = guard if authorizer.enabled else None
        self._call = call
        self._authorizer = authorizer
        self._quotas = quotas

    @property
    def is_needed(self) -> bool:
        """Whether a call may be refused or delayed at the moment."""
        return self._guard is not None or not self._quotas.is_empty

    async def answer_guarded(self, caller: Caller, request: Any, handler: CallHandler) -> Any:
        """Return the response. Raises AuthorizationError, NotCaughtUpError, ThrottlingQuotaExceededError."""
        if self._quotas.is_empty:
            return await self._authorized(caller, request, handler)
        throttle = CallThrottle(self._quotas, caller, self._call)
        await throttle.wait_for_quota(DELAY_MAX_S)
        return await throttle.answer_unary(request, self._authorized(caller, request, handler))

    async def _authorized(self, caller: Caller, request: Any, handler: CallHandler) -> Any:
        if self._guard is None:
            return await handler(request)
        return await self._guard(RequestAccess(self._authorizer, caller, self._call), request, handler)


def guarded(service: S, listener: str, authorizer: Authorizer, quotas: ClientQuotas) -> S:
    """Wrap a gRPC service with guards and quotas."""
    return cast("S", _GuardedService(service, listener, authorizer, quotas))


class _GuardedService:
    def __init__(self, service: object, listener: str, authorizer: Authorizer, quotas: ClientQuotas) -> None:
        self._service = service
        self._listener = listener
        self._authorizer = authorizer
        self._quotas = quotas

    def __getattr__(self, name: str) -> object:
        method = getattr(self._service, name)
        if not name[0].isupper():
            # Only the methods of the protocol begin with a capital.
            return method
        if name in STREAMS:
            assert guard_of(name) is None, f"the handler of {name} must check each message"
            return self._stream(name, method)
        return self._unary(CallGuard(name, self._authorizer, self._quotas), method)

    def _stream(self, name: str, method: Callable[[object, Any], Awaitable[None]]) -> object:
        def call(requests: object, context: Context) -> Awaitable[None]:
            return method(requests, ThrottledContext(context, self._quotas, caller_of(context, self._listener), name))

        return call

    def _unary(self, guard: CallGuard, method: Callable[[Any, Context], Awaitable[Any]]) -> object:
        def call(request: object, context: Context) -> Awaitable[Any]:
            if not guard.is_needed:
                return method(request, context)
            caller = caller_of(context, self._listener)
            return or_abort(guard.answer_guarded(caller, request, lambda allowed: method(allowed, context)), context)

        return call
