"""Finds the coordinators of groups and of transactional ids."""

from typing import Protocol

from ottla.cluster.coordination.errors import CoordinatorNotAvailableError
from ottla.cluster.coordination.placement import partition_for
from ottla.cluster.failover.leader_liveness import LeaderLiveness
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.requirements import GROUP
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.internal_topic_creation import InternalTopic
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from ottla.kraft.metadata_cache import Metadata


class CoordinatorTopic:
    """An internal topic whose leaders are coordinators. Methods raise CoordinatorNotAvailableError."""

    def __init__(self, topic: InternalTopic, metadata: Metadata, leader_liveness: LeaderLiveness) -> None:
        self._topic = topic
        self._metadata = metadata
        self._leader_liveness = leader_liveness

    async def partition_of(self, key: str) -> int:
        """Return the partition that stores a group or a transactional id. The first call creates the topic."""
        topic = self._metadata.image.topics_by_name.get(self._topic.name)
        if topic is None:
            await self._topic.create()
            # Its leaders need a moment to learn that they lead. Clients retry after a pause, as with Kafka.
            raise CoordinatorNotAvailableError(f"{self._topic.name} is being created: try again")
        return partition_for(key, len(topic.partitions))

    def leader(self, image: MetadataImage, number: int) -> int:
        """Return the leader of a partition, or -1."""
        registration = image.partition(self._topic.name, number)
        return -1 if registration is None else registration.leader

    async def live_leader(self, key: str, *, ping: bool = True) -> int:
        """Return the coordinator of a key. If it may be dead, wait a moment for its successor."""
        number = await self.partition_of(key)
        await self._leader_liveness.settled(lambda image: (self.leader(image, number),), ping=ping)
        leader = self.leader(self._metadata.image, number)
        if leader < 0:
            raise CoordinatorNotAvailableError(
                f"{self._topic.name}-{number}, which stores {key!r}, has no leader at the moment"
            )
        return leader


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
        self.topic = CoordinatorTopic(InternalTopic(admin, OFFSETS_TOPIC), metadata, leader_liveness)

    async def find(self, request: GroupRequest) -> int:
        """Return the id of the coordinator for a request of this node. Raises the errors of `coordinator`."""
        # The request itself tests the link. A ping before it would double the round trips.
        return await self.coordinator(request.caller, request.group, ping=False)

    def describe(self, request: GroupRequest) -> str:
        """Name the target in a message."""
        return f"the coordinator of group {request.group}"

    async def coordinator(self, caller: Caller, group_id: str, *, ping: bool = True) -> int:
        """Return the id of the group's coordinator. Raises AuthorizationError, CoordinatorNotAvailableError."""
        self._authorizer.authorize(caller, "FindCoordinator", GROUP, group_id)
        return await self.topic.live_leader(group_id, ping=ping)


class TransactionRequest(Protocol):
    """A request to the coordinator of a transactional id."""

    @property
    def key(self) -> str:
        """The transactional id."""
        ...


class TransactionCoordinatorLocator:
    """Finds the node that coordinates a transactional id, also as an `RpcTarget`.

    Methods raise CoordinatorNotAvailableError.
    """

    def __init__(self, admin: AdminService, metadata: Metadata, leader_liveness: LeaderLiveness) -> None:
        self._admin = admin
        self._topic = CoordinatorTopic(InternalTopic(admin, TRANSACTIONS_TOPIC), metadata, leader_liveness)

    async def wait_for_metadata(self) -> None:
        """Wait if this node has no metadata yet: it would apply the defaults instead of the cluster's settings."""
        if not self._admin.image.metadata_level and not await self._admin.catch_up():
            raise CoordinatorNotAvailableError("this node cannot reach a controller: try again")

    async def coordinator(self, transactional_id: str) -> int:
        """Return the id of the coordinator, for a client."""
        await self.wait_for_metadata()
        return await self._topic.live_leader(transactional_id)

    async def find(self, request: TransactionRequest) -> int:
        """Return the id of the coordinator for a request of this node, or -1."""
        await self.wait_for_metadata()
        number = await self._topic.partition_of(request.key)
        return self._topic.leader(self._admin.image, number)

    def known_coordinator(self, transactional_id: str) -> int:
        """Return the coordinator in this node's metadata, or -1. Unlike `find`, it raises and creates nothing."""
        topic = self._admin.image.topic(TRANSACTIONS_TOPIC)
        return -1 if topic is None else topic.partitions[partition_for(transactional_id, len(topic.partitions))].leader

    def describe(self, request: TransactionRequest) -> str:
        """Name the target in a message."""
        return f"the coordinator of transactional id {request.key!r}"
