"""The checks with which each request for a share group begins."""

import logging

from ottla.cluster.groups.share.groups import check_group_id, check_member_ids
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import GROUP
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.coordinator_locator import require_level
from ottla.cluster.services.metadata_view import MetadataView
from ottla.kraft.metadata.errors import UnsupportedMetadataLevelError
from ottla.kraft.metadata.records import SHARE_GROUPS_LEVEL


class ShareAccess:
    """Checks the caller's right for the group, the ids, and the cluster's metadata level.

    Methods raise AuthorizationError, UnsupportedMetadataLevelError and CoordinatorError. `request` names a row in the
    table of required rights.
    """

    def __init__(self, authorizer: Authorizer, metadata_view: MetadataView, limited_log: RateLimitedLogger) -> None:
        self.authorizer = authorizer
        self._metadata_view = metadata_view
        self._limited_log = limited_log

    async def check_member(self, caller: Caller, request: str, group_id: str, member_id: str) -> None:
        """Check the request of a member."""
        self.authorizer.authorize(caller, request, GROUP, group_id)
        check_member_ids(group_id, member_id)
        await self._require_level()

    async def check_administrator(self, caller: Caller, request: str, group_id: str) -> None:
        """Check a request that describes or changes a group."""
        self.authorizer.authorize(caller, request, GROUP, group_id)
        check_group_id(group_id)
        await self._require_level()

    async def _require_level(self) -> None:
        try:
            await require_level(self._metadata_view, SHARE_GROUPS_LEVEL, "share groups")
        except UnsupportedMetadataLevelError as error:
            # Some clients show a message of their own instead.
            self._limited_log.write(logging.WARNING, "share group refused", reason=str(error))
            raise
