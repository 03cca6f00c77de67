"""Answers queries about the cluster from this node's metadata image, and sends changes to the active controller."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping

from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.failover.advertised_metadata import AdvertisedMetadata
from ottla.cluster.failover.controller_client import ControllerClient, ControllerUnavailableError
from ottla.cluster.failover.metadata_follower import MetadataFollower
from ottla.cluster.peers.incarnation import Incarnation
from ottla.cluster.security.authorization.authorizer import AllowAll, Authorizer
from ottla.cluster.security.authorization.request_access import THE_CLUSTER
from ottla.cluster.security.authorization.requirements import INTERNAL_CHANGE, STORE_CHANGE
from ottla.cluster.security.authorization.standard_authorizer import is_broker
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.quota_buckets import ClientQuotas
from ottla.cluster.services.request_splitting import merge_replies, split_request
from ottla.cluster.services.startup_topic_creation import StartupTopicCreation
from ottla.common.callbacks import Callbacks
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.assignments import MAX_PARTITIONS_PER_REQUEST
from ottla.kraft.metadata.client_metrics import describe_client_metrics
from ottla.kraft.metadata.config_definitions import BROKER_KEYS
from ottla.kraft.metadata.configs import accepted_without_effect
from ottla.kraft.metadata.effective_config import (
    ConfigLayers,
    EffectiveValue,
    broker_value,
    config_layers,
    describe_broker,
    describe_topic,
    store_url,
    topic_resource,
    topic_value,
)
from ottla.kraft.metadata.errors import (
    BrokerNotRegisteredError,
    InvalidConfigError,
    InvalidRequestError,
    UnknownTopicError,
)
from ottla.kraft.metadata.group_config import describe_group
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.records import CLUSTER, OBJECT_STORAGE_LEVEL, ConfigResource, ResourceType
from ottla.kraft.metadata.remote_config import BACKUP_KEYS, URL_KEY
from ottla.kraft.metadata.replies import ProducerIdBlock, Reply
from ottla.kraft.metadata.requests import (
    AllocateProducerIds,
    AlterConfigs,
    ControllerRequest,
    CreatePartitions,
    CreateTopics,
    DeleteTopics,
    ReadIndex,
)
from ottla.kraft.metadata.topic_names import RESERVED_TOPICS
from ottla.kraft.metadata.topic_roles import rules_of
from ottla.kraft.metadata_cache import Metadata
from ottla.storage.log_config import MAX_BATCH_BYTES

log = get_logger("topics")

DEFAULT_TIMEOUT_S = 15.0
LONGEST_TIMEOUT_S = 60.0
READ_INDEX_S = 0.5
"""Half the timeout that clients have for a metadata request."""


class AdminService:
    """Answers queries about the cluster and passes changes on to the controller.

    `advertised_metadata` is the metadata that clients get, including the advertised leaders.
    """

    def __init__(
        self,
        node_id: int,
        controller: StartupTopicCreation,
        metadata: Metadata,
        static: Mapping[str, str],
        follower: MetadataFollower,
        advertised_metadata: AdvertisedMetadata,
        quotas: ClientQuotas | None = None,
        *,
        authorizer: Authorizer | None = None,
    ) -> None:
        self._authorizer = authorizer or AllowAll()
        self._node_id = node_id
        self._controller = controller
        self._static = static
        self._follower = follower
        self._metadata = metadata
        self.advertised_metadata = advertised_metadata
        self._quotas = quotas
        self.on_change: Callbacks[Caller, ControllerRequest, Reply | None] = Callbacks()
        """Runs for each request that the controller has answered, or with None if its outcome is unknown."""
        self.check_store: Callable[[str], Awaitable[None]] | None = None
        """Raises OttlaError unless the nodes can use the object store with this URL."""

    @property
    def image(self) -> MetadataImage:
        """Return the newest metadata image of this node."""
        return self._metadata.image

    def current_image(self) -> MetadataImage:
        """Return the newest image. Raises NotCaughtUpError if this node has just started: it would report existing
        topics as unknown.
        """
        if not self._follower.begun:
            raise NotCaughtUpError(
                f"node {self._node_id} has just started and does not know the cluster yet; use another one or try again"
            )
        return self.image

    async def look_for(self, topics: Iterable[str]) -> bool:
        """Wait until this node knows topics that another node has just created.

        Returns False if no controller could be reached. Otherwise, topics that are still unknown do not exist.
        """
        known = self.image.topics_by_name
        if all(topic in known for topic in topics):
            return True
        return await self.catch_up()

    async def catch_up(self) -> bool:
        """Wait for all metadata that the controller had committed before the call. Returns False if that failed."""
        try:
            await self._controller.call(ReadIndex(), READ_INDEX_S)
        except OttlaError:
            return False
        return True

    async def confirm_acls(self, timeout_s: float = READ_INDEX_S) -> None:
        """Make sure that the ACLs that have just allowed a request are not outdated, as they may be without a lease.

        Raises ControllerUnavailableError.
        """
        if not (self._authorizer.enabled and self.advertised_metadata.stale):
            return
        acls = self.image.acls
        await self._controller.call(ReadIndex(), timeout_s)
        if self.image.acls is not acls:
            raise ControllerUnavailableError(
                f"the ACLs have changed while node {self._node_id} had no contact with the controller: try again"
            )

    async def change(
        self, caller: Caller, request: ControllerRequest, time_left_s: float | None, *, quota_may_refuse: bool = True
    ) -> Reply:
        """Return when the change is committed and visible on this node. The listeners have authorized it.

        quota_may_refuse: False if the client does not know that error, so that its listener only throttles it.

        Raises AuthorizationError for an internal topic, ThrottlingQuotaExceededError, and the errors of the controller.
        """
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + _max_wait_s(time_left_s)
        done = []
        yield_budget = YieldBudget()
        if not is_broker(caller):
            self._authorize_internal_topics(caller, request)
            await self.confirm_acls(_max_wait_s(time_left_s))
            if self._quotas is not None and not self._quotas.none:
                self._quotas.take_mutations(caller, self._mutations(request), may_refuse=quota_may_refuse)
        if isinstance(request, AlterConfigs):
            await self._check_backup_settings(caller, request)
        for part in split_request(request):
            done.append(await self._ask(caller, part, max(ends_s - loop.time(), 0)))
            # A controller in this process may refuse a part without suspending.
            await yield_budget.pause()
        reply = merge_replies(request, done)
        await yield_budget.pause()
        return reply

    async def _check_backup_settings(self, caller: Caller, request: AlterConfigs) -> None:
        changes = [change for change in request.changes if change.resource == CLUSTER]
        if all(BACKUP_KEYS.isdisjoint((*change.set, *change.unset)) for change in changes):
            return
        self._authorizer.authorize(caller, STORE_CHANGE, *THE_CLUSTER)
        texts = {change.set.get(URL_KEY, "") for change in changes}
        for url in sorted(set(map(BROKER_KEYS[URL_KEY].parse, texts)) - {"", store_url(self.image)}):
            if self.check_store is not None and self.image.metadata_level >= OBJECT_STORAGE_LEVEL:
                try:
                    await self.check_store(url)
                except OttlaError as error:
                    raise InvalidConfigError(f"{URL_KEY}={url} cannot be used: {error}") from error

    def _authorize_internal_topics(self, caller: Caller, request: ControllerRequest) -> None:
        """Require a right on the cluster, because a right on all topics must not cover the audit log or the offsets."""
        names: Iterable[str] = ()
        match request:
            case CreateTopics():
                names = (topic.name for topic in request.topics)
            case CreatePartitions():
                names = (request.topic,)
            case DeleteTopics():
                names = request.names
            case AlterConfigs():
                resources = {change.resource for change in request.changes}
                if not resources.isdisjoint(map(topic_resource, RESERVED_TOPICS)):
                    self._authorizer.authorize(caller, "AlterConfigs", *THE_CLUSTER)
        if not RESERVED_TOPICS.isdisjoint(names):
            self._authorizer.authorize(caller, INTERNAL_CHANGE, *THE_CLUSTER)

    async def _ask(self, caller: Caller, request: ControllerRequest, timeout_s: float) -> Reply:
        try:
            reply = await self._controller.call(request, timeout_s)
        except (ControllerUnavailableError, asyncio.CancelledError):
            # Otherwise a client could hide a change by cancelling its call.
            self.on_change.run(caller, request, None)
            raise
        self.on_change.run(caller, request, reply)
        if ignored := accepted_without_effect(request, reply):
            log.info("settings of Kafka that have no meaning here are ignored", keys=",".join(sorted(ignored))[:1000])
        return reply

    def _mutations(self, request: ControllerRequest) -> int:
        """Return how many partitions a request would create or delete (KIP-599)."""
        topics = self.image.topics_by_name
        match request:
            case CreateTopics(topics=wanted, validate_only=False):
                usual = int(broker_value(self.own_settings_layers(), "num.partitions"))
                sizes = (
                    len(it.assignments) or max(it.partitions, 0) or usual for it in wanted if it.name not in topics
                )
                return min(sum(sizes), MAX_PARTITIONS_PER_REQUEST)
            case CreatePartitions(topic=name, total_count=count, validate_only=False) if name in topics:
                return min(max(count - len(topics[name].partitions), 0), MAX_PARTITIONS_PER_REQUEST)
            case DeleteTopics(names=names):
                return sum(len(topics[name].partitions) for name in set(names) if name in topics)
        return 0

    def configs(self, resource: ConfigResource) -> list[EffectiveValue]:
        """Return every key of a resource with its value and source. Raises UnknownTopicError and similar errors.

        For unknown groups and client metrics subscriptions it returns the values that would apply.
        """
        found = self.settings_layers(resource)
        if resource.type == ResourceType.TOPIC:
            return describe_topic(found)
        if resource.type == ResourceType.BROKER:
            return describe_broker(found)
        if not resource.name:
            raise InvalidRequestError("a group or a client metrics subscription needs a name")
        own = self.current_image().config(resource)
        group = resource.type == ResourceType.GROUP
        return describe_group(own, found) if group else describe_client_metrics(own)

    def config_resources(self, kind: ResourceType) -> list[str]:
        """Return the names of configurable resources: all topics and brokers, but only groups and subscriptions with
        settings.
        """
        image = self.current_image()
        if kind == ResourceType.TOPIC:
            return sorted(image.topics_by_name)
        if kind == ResourceType.BROKER:
            return [str(each) for each in sorted(image.brokers)]
        return sorted(each.name for each in image.configs if each.type == kind)

    def settings_layers(self, resource: ConfigResource) -> ConfigLayers:
        """Return the settings of each level for a topic or broker, or for all brokers if the resource is neither.

        Raises UnknownTopicError and similar errors.
        """
        image = self.current_image()
        if resource.type == ResourceType.TOPIC:
            if image.topic(resource.name) is None:
                raise UnknownTopicError(f"there is no topic {resource.name}")
            return config_layers(image, topic=resource.name, node_id=self._node_id, static=self._static)
        if resource.type != ResourceType.BROKER:
            return config_layers(image, static=self._static)
        if not resource.name:
            return config_layers(image)
        if not resource.name.isdigit() or int(resource.name) not in image.brokers:
            raise BrokerNotRegisteredError(f"there is no broker {resource.name}")
        node_id = int(resource.name)
        static = self._static if node_id == self._node_id else {}
        return config_layers(image, node_id=node_id, static=static)

    def expected_hosts(self) -> int:
        """Return how many hosts the cluster can have when all voters in this node's settings have registered."""
        return self._controller.expected()

    def max_message_bytes(self, topic: str) -> int:
        """Return the size of the largest record batch that a topic accepts."""
        if rules_of(topic).takes_copies:
            return MAX_BATCH_BYTES
        found = self.settings_layers(topic_resource(topic))
        return int(topic_value(found, "max.message.bytes"))

    def own_settings_layers(self) -> ConfigLayers:
        """Return the settings of this node: cluster-wide, for this broker, and from its configuration file."""
        return config_layers(self.image, node_id=self._node_id, static=self._static)


def _max_wait_s(time_left_s: float | None) -> float:
    """Stay below the caller's timeout, so that the caller still receives the reason for a failure."""
    return DEFAULT_TIMEOUT_S if time_left_s is None else min(0.9 * time_left_s, LONGEST_TIMEOUT_S)


class ProducerIdManager:
    """Allocates producer ids from blocks that the controller assigns to this broker."""

    def __init__(self, controller: ControllerClient, incarnation: Incarnation) -> None:
        self._controller = controller
        self._incarnation = incarnation
        self._next = self._end = 0

    async def next(self, time_left_s: float | None) -> int:
        """Return a producer id that is unique forever. Raises ControllerUnavailableError."""
        while self._next >= self._end:
            reply = await self._controller.call(
                AllocateProducerIds(node_id=self._incarnation.node_id, broker_epoch=self._incarnation.broker_epoch),
                _max_wait_s(time_left_s),
            )
            assert isinstance(reply, ProducerIdBlock), reply
            # Each waiting caller has requested a block. The first one is used, and the others are dropped while it
            # lasts.
            if self._next >= self._end:
                self._next, self._end = reply.first_id, reply.first_id + reply.count
        given = self._next
        self._next += 1
        return given
