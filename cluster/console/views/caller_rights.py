"""Decides which topics and groups the views show to a caller."""

from collections.abc import Hashable

from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import CLUSTER, GROUP, TOPIC
from ottla.cluster.security.caller import Caller
from ottla.kraft.metadata.acls import CLUSTER_NAME

TOPICS, GROUPS = "/api/v1/topics", "/api/v1/groups"


class CallerRights:
    """Asks the authorizer for one caller. The `require` methods raise AuthorizationError."""

    def __init__(self, authorizer: Authorizer, caller: Caller) -> None:
        self._authorizer = authorizer
        self._caller = caller

    @property
    def key(self) -> Hashable:
        """A value that is equal for callers who may see the same."""
        return (self._caller.principal, self._caller.host) if self._authorizer.enabled else None

    def sees_topic(self, topic: str) -> bool:
        """Return whether the caller may describe a topic."""
        return self._authorizer.allows(self._caller, TOPICS, TOPIC, topic)

    def sees_group(self, group: str) -> bool:
        """Return whether the caller may describe a group."""
        return self._authorizer.allows(self._caller, GROUPS, GROUP, group)

    def has_cluster_right(self, request: str) -> bool:
        """Return whether the caller has the right for the cluster that a request needs."""
        return self._authorizer.allows(self._caller, request, CLUSTER, CLUSTER_NAME)

    def require_topic(self, topic: str) -> None:
        """Check that the caller may describe a topic."""
        self._authorizer.authorize(self._caller, TOPICS, TOPIC, topic)

    def require_group(self, group: str) -> None:
        """Check that the caller may describe a group."""
        self._authorizer.authorize(self._caller, GROUPS, GROUP, group)

    def require_cluster_right(self, request: str) -> None:
        """Check that the caller has the right for the cluster that a request needs."""
        self._authorizer.authorize(self._caller, request, CLUSTER, CLUSTER_NAME)
