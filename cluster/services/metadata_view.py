"""Answers queries about the cluster from this node's metadata image."""

from collections.abc import Iterable, Mapping

from msgspec import structs

from ottla.cluster.errors import NotCaughtUpError
from ottla.cluster.failover.advertised_metadata import AdvertisedMetadata
from ottla.cluster.failover.controller_client import ControllerUnavailableError
from ottla.cluster.failover.metadata_follower import MetadataFollower
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.request_access import THE_CLUSTER
from ottla.cluster.security.authorization.requirements import STORE_CHANGE
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.startup_topic_creation import StartupTopicCreation
from ottla.cluster.settings.log_settings import log_config
from ottla.common.commands import command_line
from ottla.common.secret import HIDDEN
from ottla.errors import OttlaError
from ottla.kraft.metadata.client_metrics import describe_client_metrics
from ottla.kraft.metadata.configs import normalised
from ottla.kraft.metadata.effective_config import (
    ConfigLayers,
    EffectiveValue,
    config_layers,
    describe_broker,
    describe_topic,
    topic_resource,
    topic_value,
    with_required_settings,
)
from ottla.kraft.metadata.errors import BrokerNotRegisteredError, InvalidRequestError, UnknownTopicError
from ottla.kraft.metadata.group_config import describe_group
from ottla.kraft.metadata.image import MetadataImage, TopicImage
from ottla.kraft.metadata.records import ConfigResource, ResourceType
from ottla.kraft.metadata.remote_config import URL_KEY
from ottla.kraft.metadata.requests import NewTopic, ReadIndex
from ottla.kraft.metadata.topic_roles import rules_of
from ottla.kraft.metadata_cache import Metadata
from ottla.storage.log_config import MAX_BATCH_BYTES

READ_INDEX_S = 0.5
"""Half the timeout that clients have for a metadata request."""


class MetadataView:
    """Reads topics, settings and ACLs, and waits for newer metadata. `AdminService` adds the changes."""

    def __init__(
        self,
        node_id: int,
        controller: StartupTopicCreation,
        metadata: Metadata,
        static: Mapping[str, str],
        follower: MetadataFollower,
        advertised_metadata: AdvertisedMetadata,
        *,
        authorizer: Authorizer,
    ) -> None:
        self._node_id = node_id
        self._controller = controller
        self._metadata = metadata
        self._static = static
        self._follower = follower
        self._authorizer = authorizer
        self.advertised_metadata = advertised_metadata
        """The metadata that clients get, with the leaders that they should use."""

    @property
    def image(self) -> MetadataImage:
        """Return the newest metadata image of this node."""
        return self._metadata.image

    def current_image(self) -> MetadataImage:
        """Return the newest image. Raises NotCaughtUpError if this node has just started: it would report existing
        topics as unknown.
        """
        if not self._follower.is_following:
            raise NotCaughtUpError(
                f"node {self._node_id} has just started and does not know the cluster yet; use another one or try again"
            )
        return self.image

    async def refresh_topics(self, topics: Iterable[str]) -> bool:
        """Wait until this node knows topics that another node has just created.

        Returns False if no controller could be reached. Otherwise, topics that are still unknown do not exist.
        """
        known = self.image.topics_by_name
        if all(topic in known for topic in topics):
            return True
        return await self.catch_up()

    async def find_topic(self, topic: str, chosen: int = 0) -> TopicImage:
        """Return a topic, with the partition `chosen` if it exists. Raises UnknownTopicError, NotCaughtUpError."""
        # The topic or the partition may have just been created.
        topic_image = self.image.topics_by_name.get(topic)
        if topic_image is None or chosen not in topic_image.partitions:
            if not await self.catch_up():
                raise NotCaughtUpError(
                    f"node {self._node_id} does not know partition {chosen} of topic {topic!r} and cannot reach a "
                    "controller: try another node"
                )
            topic_image = self.image.topics_by_name.get(topic)
        if topic_image is None:
            raise UnknownTopicError(
                f"there is no topic {topic!r}: `{command_line('ottla topics create {}', topic)}` creates it"
            )
        return topic_image

    async def catch_up(self) -> bool:
        """Wait for all metadata that the controller had committed before the call. Returns False if that failed."""
        try:
            await self._controller.call(ReadIndex(), READ_INDEX_S)
        except OttlaError:
            return False
        return True

    async def confirm_metadata(self, timeout_s: float) -> None:
        """Like `catch_up`, but never accept the answer of a replaced controller. Raises ControllerUnavailableError."""
        await self._controller.call(ReadIndex(is_linearizable=True), timeout_s)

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

    def configs(self, caller: Caller, resource: ConfigResource) -> list[EffectiveValue]:
        """Return every key of a resource with its value and source. Raises UnknownTopicError and similar errors.

        For unknown groups and client metrics subscriptions it returns the values that would apply. The URL of the
        object store is hidden from a caller who may not change it.
        """
        layers = self.settings_layers(resource)
        if resource.type == ResourceType.TOPIC:
            return describe_topic(layers)
        if resource.type == ResourceType.BROKER:
            may_see_url = self._authorizer.allows(caller, STORE_CHANGE, *THE_CLUSTER)
            return [
                _hidden(setting) if setting.key == URL_KEY and not may_see_url else setting
                for setting in describe_broker(layers)
            ]
        if not resource.name:
            raise InvalidRequestError("a group or a client metrics subscription needs a name")
        own = self.current_image().config(resource)
        group = resource.type == ResourceType.GROUP
        return describe_group(own, layers) if group else describe_client_metrics(own)

    def new_topic_configs(self, topic: NewTopic) -> list[EffectiveValue]:
        """Return what `configs` would return after the creation of a topic. Raises InvalidConfigError."""
        own = normalised(topic_resource(topic.name), topic.configs)
        layers = structs.replace(self.own_settings_layers(), topic=own)
        return describe_topic(with_required_settings(layers, topic.name))

    def config_resources(self, kind: ResourceType) -> list[str]:
        """Return the names of configurable resources: all topics and brokers, but only groups and subscriptions with
        settings.
        """
        image = self.current_image()
        if kind == ResourceType.TOPIC:
            return sorted(image.topics_by_name)
        if kind == ResourceType.BROKER:
            return [str(node_id) for node_id in sorted(image.brokers)]
        return sorted(resource.name for resource in image.configs if resource.type == kind)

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
        layers = self.settings_layers(topic_resource(topic))
        return int(topic_value(layers, "max.message.bytes"))

    def min_insync_replicas(self, topic: str) -> int:
        """Return a topic's min.insync.replicas, whether it is set on the topic or inherited."""
        return int(topic_value(self.settings_layers(topic_resource(topic)), "min.insync.replicas"))

    def has_retention(self, topic: str) -> bool:
        """Return whether a topic deletes records by age or size, by its own or by inherited settings."""
        layers = self.settings_layers(topic_resource(topic))
        is_limited = any(topic_value(layers, name) >= 0 for name in ("retention.ms", "retention.bytes"))
        return is_limited and "delete" in topic_value(layers, "cleanup.policy")

    def keeps_everything(self, topic: str) -> bool:
        """Return whether a topic exists, and neither a retention nor compaction limits it."""
        layers = config_layers(self.image, topic=topic, node_id=self._node_id, static=self._static)
        return self.image.topic(topic) is not None and log_config(layers).keeps_everything

    def own_settings_layers(self) -> ConfigLayers:
        """Return the settings of this node: cluster-wide, for this broker, and from its configuration file."""
        return config_layers(self.image, node_id=self._node_id, static=self._static)


def _hidden(setting: EffectiveValue) -> EffectiveValue:
    synonyms = tuple(synonym._replace(value=synonym.value and HIDDEN) for synonym in setting.synonyms)
    return structs.replace(setting, value=setting.value and HIDDEN, synonyms=synonyms)
