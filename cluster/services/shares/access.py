"""The checks with which each request for a share group begins."""

from ottla.cluster.groups.share.groups import check_group_id, check_member_ids
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import GROUP
from ottla.cluster.security.caller import Caller


class ShareAccess:
    """Checks the caller's right for the group, and the ids.

    Methods raise AuthorizationError and CoordinatorError. `request` names a row in the table of required rights.
    """

    def __init__(self, authorizer: Authorizer) -> None:
        self.authorizer = authorizer

    def check_member(self, caller: Caller, request: str, group_id: str, member_id: str) -> None:
        """Check the request of a member."""
        self.authorizer.authorize(caller, request, GROUP, group_id)
        check_member_ids(group_id, member_id)

    def check_administrator(self, caller: Caller, request: str, group_id: str) -> None:
        """Check a request that describes or changes a group."""
        self.authorizer.authorize(caller, request, GROUP, group_id)
        check_group_id(group_id)
