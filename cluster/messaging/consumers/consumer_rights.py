"""The rights of a client for which a node consumes (Consume, Pull, Acknowledge).

The node reads the topics and keeps the group's retry logs and dead letters with its own rights. It does so only for a
client that may do the same: otherwise the name of a group would give access to any topic with a matching name.
"""

from collections.abc import Iterable, Iterator

from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.request_access import THE_CLUSTER
from ottla.cluster.security.authorization.requirements import GROUP, TOPIC
from ottla.cluster.security.caller import Caller
from ottla.kraft.metadata_cache import Metadata
from ottla.retries import topic_names


class ConsumerRights:
    """Checks one client's rights for one group. `request` names a row in the table of required rights."""

    __slots__ = ("_authorizer", "_caller", "_checked_changes", "_checked_revision", "_group", "_metadata", "_request")

    def __init__(self, authorizer: Authorizer, metadata: Metadata, caller: Caller, request: str, group: str) -> None:
        self._authorizer = authorizer
        self._metadata = metadata
        self._caller = caller
        self._request = request
        self._group = group
        self._checked_revision: object = None
        self._checked_changes: int | None = None
        """With these, `require_again` has last succeeded; None if it never has."""

    def require_topics(self, topics: Iterable[str]) -> None:
        """Raise AuthorizationError unless the client may consume these topics in the group."""
        if not self._authorizer.enabled:
            return
        self._authorizer.authorize(self._caller, self._request, GROUP, self._group)
        for topic in dict.fromkeys(topics):
            for request, name in self._needed(topic):
                self._authorizer.authorize(self._caller, request, TOPIC, name)

    def require_again(self, topics: Iterable[str], changes: int) -> None:
        """Do the same for each message of a stream, at no cost while the ACLs and the counter `changes` stay."""
        revision = self._authorizer.revision
        if self._checked_revision is not revision or self._checked_changes != changes:
            self.require_topics(topics)
            self._checked_revision, self._checked_changes = revision, changes

    def may_consume(self, topic: str) -> bool:
        """Return whether the client may consume a topic that its pattern matches."""
        return not self._authorizer.enabled or all(
            self._authorizer.allows(self._caller, request, TOPIC, name) for request, name in self._needed(topic)
        )

    def _needed(self, topic: str) -> Iterator[tuple[str, str]]:
        """Yield the requests whose rights are needed for a topic, each with the topic that it concerns."""
        yield self._request, topic
        if len(topic) > topic_names.NAME_MAX:
            # No such topic exists, and deriving a name from megabytes would block the event loop.
            return
        retry_log, dead_letters = topic_names.retry_log(self._group, topic), topic_names.dead_letters(self._group)
        yield "Fetch", retry_log
        for name in (retry_log, dead_letters):
            yield "Produce", name
            exists = name in self._metadata.image.topics_by_name
            if not exists and not self._authorizer.allows(self._caller, "CreateTopics", *THE_CLUSTER):
                yield "CreateTopics", name
