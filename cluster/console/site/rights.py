"""`GET /api/v1/rights`: tells a page which actions it should offer."""

import msgspec

from ottla.cluster.console.routes import route
from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import CLUSTER, GROUP, INTERNAL_CHANGE, REQUIRED, TOPIC
from ottla.cluster.security.caller import Caller
from ottla.kraft.metadata.acls import CLUSTER_NAME, Operation, ResourceKind
from ottla.kraft.metadata.topic_names import RESERVED_TOPICS

_DESCRIBING = (Operation.DESCRIBE, Operation.DESCRIBE_CONFIGS)
_ONLY_READING = ("Fetch", "StreamFetch", "DescribeProducers", "ListScheduled", "Get")
"""The other requests that need READ join a group or commit its offsets."""
_EITHER_RIGHT = ("CreateTopics", "ListGroups", "InitProducerId")
_ALSO_WITHOUT_TRANSACTION = ("Produce", "StreamProduce")
_CHANGES_A_TOPIC = ("DeleteTopics", "CreatePartitions", "AlterConfigs", "IncrementalAlterConfigs")
"""For an internal topic, these also need a right on the cluster."""


class RightsRequest(msgspec.Struct, frozen=True):
    """The resources that a page shows. All are optional."""

    topic: list[str] = []
    group: str = ""


class RightsView(msgspec.Struct, frozen=True):
    """The caller's rights. allowed: names of requests, as in the table of docs/reference/required-rights.md.

    With several topics, these are allowed for all of them, and `by_topic` has those for each.
    """

    allowed: list[str]
    by_topic: dict[str, list[str]]


class RightsRoutes:
    """Answers questions about the caller's own rights, which needs no right."""

    def __init__(self, authorizer: Authorizer, *, is_read_only: bool) -> None:
        self._authorizer = authorizer
        self._is_read_only = is_read_only

    @route("GET", "/rights")
    async def list_rights(self, caller: Caller, request: RightsRequest) -> RightsView:
        """List the requests that the caller may make for the topic, for the group or for the cluster.

        If a request concerns a topic or a group and none is given, the right for any one suffices. A read-only console
        lists no request that changes something.
        """
        rows, by_topic = [row for row in REQUIRED if not (self._is_read_only and _changes_something(row))], {}
        async for topic in in_slices(request.topic or [""]):
            names = {kind: name for kind, name in ((TOPIC, topic), (GROUP, request.group)) if name}
            by_topic[topic] = [row for row in rows if self._allows(caller, row, names)]
        return RightsView([row for row in rows if all(row in allowed for allowed in by_topic.values())], by_topic)

    def _allows(self, caller: Caller, row: str, names: dict[ResourceKind, str]) -> bool:
        kinds = [TOPIC] if row in _ALSO_WITHOUT_TRANSACTION else list(REQUIRED[row].rights)
        if names.get(TOPIC) in RESERVED_TOPICS and row in _CHANGES_A_TOPIC:
            also = (row, CLUSTER) if CLUSTER in kinds else (INTERNAL_CHANGE, CLUSTER)
            return all(self._has_right(caller, *right, names) for right in ((row, TOPIC), also))
        if row in _EITHER_RIGHT:
            return any(self._has_right(caller, row, kind, names) for kind in kinds)
        if CLUSTER in kinds:
            # Settings belong to one resource: the topic, else the group, else the cluster.
            kinds = [next((kind for kind in names if kind in kinds), CLUSTER)]
        return all(self._has_right(caller, row, kind, names) for kind in kinds)

    def _has_right(self, caller: Caller, row: str, kind: ResourceKind, names: dict[ResourceKind, str]) -> bool:
        name = CLUSTER_NAME if kind is CLUSTER else names.get(kind)
        if name is None:
            return self._authorizer.allows_any(caller, row, kind)
        return self._authorizer.allows(caller, row, kind, name)


def _changes_something(row: str) -> bool:
    return row not in _ONLY_READING and any(operation not in _DESCRIBING for operation in REQUIRED[row].rights.values())
