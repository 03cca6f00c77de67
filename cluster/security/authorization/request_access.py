"""The rights of one caller for one request, as the guards of all listeners ask for them."""

from collections.abc import Callable, Iterable
from typing import NamedTuple

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.security.authorization.authorizer import AuthorizationError, Authorizer
from ottla.cluster.security.caller import Caller
from ottla.kraft.metadata.acls import CLUSTER_NAME, ResourceKind

Resource = tuple[ResourceKind, str]
THE_CLUSTER: Resource = (ResourceKind.CLUSTER, CLUSTER_NAME)
OPERATIONS_OMITTED = -(2**31)
"""The authorized operations in the response to a request that has not asked for them."""


class RequestAccess(NamedTuple):
    """Checks the resources of one request."""

    authorizer: Authorizer
    caller: Caller
    request: str
    """The request's row in the table of required rights."""

    def as_request(self, request: str) -> RequestAccess:
        """Return the caller's access for a part of the response that needs the rights of another request."""
        return self._replace(request=request)

    def require(self, kind: ResourceKind, name: str) -> None:
        """Raise AuthorizationError if the caller lacks the right for a resource."""
        self.authorizer.authorize(self.caller, self.request, kind, name)

    def denial(self, kind: ResourceKind, name: str) -> AuthorizationError | None:
        """Return the error if the caller lacks the right for a resource."""
        try:
            self.require(kind, name)
        except AuthorizationError as error:
            return error.with_traceback(None)
        return None

    def has_right(self, kind: ResourceKind, name: str) -> bool:
        """Return whether the caller has the right for a resource, without reporting a denial."""
        return self.authorizer.allows(self.caller, self.request, kind, name)

    def operations(self, kind: ResourceKind, name: str, supported: int) -> int:
        """Return the bits of the supported operations that the caller may perform. OPERATIONS_OMITTED stays."""
        if supported == OPERATIONS_OMITTED:
            return OPERATIONS_OMITTED
        return self.authorizer.permitted_operations(self.caller, kind, name, supported)

    async def first_denial(self, kind: ResourceKind, names: Iterable[str]) -> AuthorizationError | None:
        """Return the error for the first of these resources that the caller lacks the right for."""
        yield_budget = YieldBudget()
        for name in names:
            await yield_budget.pause()
            if (error := self.denial(kind, name)) is not None:
                return error
        return None

    def producer_id_denial(self) -> AuthorizationError | None:
        """Return the error if the caller has the right neither for the cluster nor for any topic (KIP-679)."""
        if self.has_right(*THE_CLUSTER) or self.authorizer.allows_any(self.caller, self.request, ResourceKind.TOPIC):
            return None
        return self.denial(*THE_CLUSTER) and AuthorizationError(
            ResourceKind.CLUSTER,
            f"{self.caller.principal} from {self.caller.host} may not WRITE any topic: ask an administrator for an ACL "
            f"that allows it, or for IDEMPOTENT_WRITE on the cluster",
        )

    async def split_items[T](
        self, items: Iterable[T], resource_of: Callable[[T], Resource]
    ) -> tuple[tuple[T, ...], list[tuple[T, AuthorizationError]]]:
        """Return the items of a request that the caller has the right for, and the others with their errors."""
        allowed, denied = [], []
        yield_budget = YieldBudget()
        for item in items:
            await yield_budget.pause()
            error = self.denial(*resource_of(item))
            if error is None:
                allowed.append(item)
            else:
                denied.append((item, error))
        return tuple(allowed), denied

    async def visible_items[T](self, items: Iterable[T], resource_of: Callable[[T], Resource]) -> tuple[T, ...]:
        """Return the items of a list that the caller has the right for. The others are left out without a report."""
        if not self.authorizer.enabled:
            return tuple(items)
        visible = []
        yield_budget = YieldBudget()
        for item in items:
            await yield_budget.pause()
            if self.has_right(*resource_of(item)):
                visible.append(item)
        return tuple(visible)
