"""Finds a group's coordinator. The offsets topic is created when it is first needed."""

from typing import Protocol

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.placement import partition_for
from ottla.cluster.failover.leader_liveness import LeaderLiveness
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import GROUP
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.internal_topic import InternalTopic
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.kraft.metadata_cache import Metadata


class GroupRequest(Protocol):
    """A request to the coordinator of a group."""

    @property
    def caller(self) -> Caller:
        """The client that has caused the request."""
        ...

    @property
    def group(self) -> str:
        """The id of the group."""
        ...


class CoordinatorLocator:
    """Finds the node that coordinates a group, also as an `RpcTarget`. `metadata` is the metadata that clients get."""

    def __init__(
        self, admin: AdminService, metadata: Metadata, leader_liveness: LeaderLiveness, authorizer: Authorizer
    ) -> None:
        self._authorizer = authorizer
        self._metadata = metadata
        self._leader_liveness = leader_liveness
        self._offsets = InternalTopic(admin, OFFSETS_TOPIC)

    async def find(self, request: GroupRequest) -> int:
        """Return the id of the coordinator for a request of this node. Raises the errors of `coordinator`."""
        return await self.coordinator(request.caller, request.group)

    def describe(self, request: GroupRequest) -> str:
        """Name the target in a message."""
        return f"the coordinator of group {request.group}"

    async def coordinator(self, caller: Caller, group_id: str) -> int:
        """Return the id of the group's coordinator. Raises AuthorizationError, CoordinatorNotAvailableError."""
        self._authorizer.authorize(caller, "FindCoordinator", GROUP, group_id)
        image = self._metadata.image
        topic = image.topics_by_name.get(OFFSETS_TOPIC)
        if topic is None:
            await self._offsets.create()
            # Its leaders need a moment to learn that they lead. Clients retry after a pause, as with Kafka.
            raise CoordinatorNotAvailableError(f"{OFFSETS_TOPIC} is being created: try again")
        number = partition_for(group_id, len(topic.partitions))
        await self._leader_liveness.settled(lambda image: _leader(image, number))
        (leader,) = _leader(self._metadata.image, number) or (-1,)
        if leader < 0:
            raise CoordinatorNotAvailableError(
                f"{OFFSETS_TOPIC}-{number}, which stores group {group_id!r}, has no leader at the moment"
            )
        return leader


def _leader(image: MetadataImage, number: int) -> tuple[int, ...]:
    found = image.partition(OFFSETS_TOPIC, number)
    return () if found is None else (found.leader,)
