"""Describes, creates and deletes ACLs, and explains what they allow. All listeners use it."""

from collections.abc import Iterable, Sequence
from itertools import batched

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.security.authorization.acl_rules import AccessQuestion
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.standard_authorizer import AccessExplanation, StandardAuthorizer
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.admin import AdminService
from ottla.common.wording import counted
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.acl_changes import ACLS_MAX, ACLS_PER_REQUEST
from ottla.kraft.metadata.acls import Acl, AclFields, Acls, Permission, iter_acls
from ottla.kraft.metadata.errors import PolicyViolationError
from ottla.kraft.metadata.requests import CreateAcls, DeleteAcls, ReadIndex

COMPARISONS_MAX = 5_000_000
"""How many ACLs the filters of one request may be compared with in all: several seconds of work."""


class SecurityDisabledError(OttlaError):
    """The request concerns ACLs, and this node has no authorizer."""

    code = ErrorCode.SECURITY_DISABLED


class AclService:
    """Reads ACLs from this node's metadata image and sends changes to the controller.

    All methods raise SecurityDisabledError without an authorizer. A change of up to 1000 ACLs is atomic. A larger one
    is made in an order in which nothing is allowed in between that is denied both before and afterwards.
    """

    def __init__(self, admin: AdminService, authorizer: Authorizer) -> None:
        self._admin = admin
        self._authorizer = authorizer

    def require_authorizer(self) -> StandardAuthorizer:
        """Return the authorizer. Raises SecurityDisabledError."""
        if not isinstance(self._authorizer, StandardAuthorizer):
            raise SecurityDisabledError(
                "this node has no authorizer, so every client may do everything: set authorizer.class.name=standard"
            )
        return self._authorizer

    async def describe_acls(self, acl_filter: AclFields) -> list[Acl]:
        """Return the ACLs that match a filter. Raises InvalidRequestError, NotCaughtUpError."""
        self.require_authorizer()
        acl_filter.check_filter()
        await self._admin.catch_up()
        (acls,) = await _matching(self._admin.current_image().acls, (acl_filter,))
        return acls

    async def explain_access(self, question: AccessQuestion) -> AccessExplanation:
        """Return this node's decision with its reason. Raises NotCaughtUpError."""
        authorizer = self.require_authorizer()
        await self._admin.catch_up()
        return authorizer.explain_access(question)

    async def create_acls(self, caller: Caller, acls: Iterable[Acl], time_left_s: float | None) -> None:
        """Create ACLs; existing ones stay. Raises the errors of the controller."""
        self.require_authorizer()
        for part in _parts(acls, first=Permission.DENY):
            await self._admin.change(caller, CreateAcls(acls=part), time_left_s)

    async def delete_acls(
        self, caller: Caller, filters: Sequence[AclFields], time_left_s: float | None
    ) -> list[list[Acl]]:
        """Delete the ACLs that match valid filters, and return those of each. Raises the errors of the controller."""
        self.require_authorizer()
        # An ACL that another node has just created must not survive.
        await self._admin.change(caller, ReadIndex(), time_left_s)
        deleted = await _matching(self._admin.image.acls, filters)
        for part in _parts((acl for matches in deleted for acl in matches), first=Permission.ALLOW):
            await self._admin.change(caller, DeleteAcls(acls=part), time_left_s)
        return deleted


def _parts(acls: Iterable[Acl], first: Permission) -> list[tuple[Acl, ...]]:
    ordered = sorted(acls, key=lambda acl: acl.entry.permission is not first)
    return list(batched(ordered, ACLS_PER_REQUEST, strict=False))


async def _matching(acls: Acls, filters: Sequence[AclFields]) -> list[list[Acl]]:
    """Return the ACLs of each filter. Raises PolicyViolationError."""
    matches: list[list[Acl]] = []
    compared = matched = 0
    yield_budget = YieldBudget()
    for acl_filter in filters:
        await yield_budget.pause()
        matches.append([])
        for acl in iter_acls(acl_filter.candidates(acls)):
            await yield_budget.pause()
            compared += 1
            if acl_filter.matches(acl):
                matches[-1].append(acl)
        matched += len(matches[-1])
        if compared > COMPARISONS_MAX or matched > ACLS_MAX:
            raise PolicyViolationError(
                f"{counted(len(filters), 'filter matches', 'filters match')} too many ACLs: split the request"
            )
    return matches
