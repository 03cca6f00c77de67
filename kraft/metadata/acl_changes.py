"""Creates and deletes ACLs in the metadata log. Pure.

Each request is atomic and may be repeated. Brokers resolve filters, so a request names each of its ACLs.
"""

from collections.abc import Sequence

from ottla.kraft.metadata.acls import Acl, check_acl
from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.errors import PolicyViolationError
from ottla.kraft.metadata.records import AccessControlEntry, RemoveAccessControlEntry
from ottla.kraft.metadata.replies import Done
from ottla.kraft.metadata.requests import CreateAcls, DeleteAcls

ACLS_PER_REQUEST = 1000
ACLS_MAX = 50_000
"""The maximum number of ACLs in a cluster. Every node has them in memory and in each snapshot."""


def create_acls(draft: Draft, request: CreateAcls) -> ControllerResult:
    """Create the ACLs that do not exist yet. Raises InvalidRequestError, PolicyViolationError."""
    _check_size(request.acls)
    for acl in request.acls:
        check_acl(acl)
        if not draft.delta.has_acl(acl):
            draft.emit(AccessControlEntry(acl=acl))
    total = sum(map(len, draft.image.acls.values())) + len(draft.records)
    if total > ACLS_MAX:
        raise PolicyViolationError(
            f"the cluster would have {total} ACLs; the maximum is {ACLS_MAX}: replace literal names with prefixes"
        )
    return draft.result(Done())


def delete_acls(draft: Draft, request: DeleteAcls) -> ControllerResult:
    """Delete the ACLs that still exist. Raises PolicyViolationError."""
    _check_size(request.acls)
    for acl in request.acls:
        if draft.delta.has_acl(acl):
            draft.emit(RemoveAccessControlEntry(acl=acl))
    return draft.result(Done())


def _check_size(acls: Sequence[Acl]) -> None:
    if len(acls) > ACLS_PER_REQUEST:
        raise PolicyViolationError(f"a request with {len(acls)} ACLs; the maximum is {ACLS_PER_REQUEST}: split it")
