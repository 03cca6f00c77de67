"""Metadata: lists brokers, topics and leaders, and creates missing topics if that is enabled."""

from collections.abc import Collection, Iterable, Sequence
from functools import partial
from itertools import islice

from ottla.cluster.event_loop.yield_budget import YieldBudget, collect_in_pieces, map_in_pieces, sort_in_pieces
from ottla.cluster.failover.leader_liveness import LeaderLiveness
from ottla.cluster.failover.recently_fenced import RecentlyFenced
from ottla.cluster.listeners.kafka.addresses import node_endpoints
from ottla.cluster.listeners.kafka.apis.topic_metadata_cache import TOPIC_OPERATIONS, TopicMetadataCache
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.membership.quorum_service import QuorumService
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.request_access import OPERATIONS_OMITTED, THE_CLUSTER, RequestAccess
from ottla.cluster.security.authorization.requirements import TOPIC
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.admin import AdminService
from ottla.common.node_log import get_logger
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.acls import Operation
from ottla.kraft.metadata.effective_config import broker_value
from ottla.kraft.metadata.errors import InvalidTopicNameError
from ottla.kraft.metadata.image import MetadataImage, TopicImage
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.kraft.metadata.topic_names import RESERVED_TOPICS, check_topic_name
from ottla.wire.messages.metadata import (
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponseTopic,
)

log = get_logger("kafka")

AUTO_CREATE_TIMEOUT_S = 2.0
AUTO_CREATE_MAX = 100
"""Maximum number of topics that one request may create."""
# Bit n stands for Kafka's AclOperation n: every operation that exists for clusters.
CLUSTER_OPERATIONS = sum(1 << bit for bit in (5, 7, 8, 9, 10, 11, 12))


class KafkaMetadata:
    """Answers Metadata requests with the brokers, the topics and their leaders.

    For librdkafka's running producers and consumers, it also lists the brokers that were recently fenced.
    """

    def __init__(
        self,
        admin: AdminService,
        quorum: QuorumService,
        leader_liveness: LeaderLiveness,
        recently_fenced: RecentlyFenced,
        authorizer: Authorizer,
    ) -> None:
        self._authorizer = authorizer
        self._recently_fenced = recently_fenced
        self._admin = admin
        self._quorum = quorum
        self._leader_liveness = leader_liveness
        self._topic_cache = TopicMetadataCache()
        self._not_created: list[str] = []

    async def answer(self, client: Client, request: MetadataRequest) -> MetadataResponse:
        """Answer Metadata for all topics or for those in the request."""
        access = RequestAccess(self._authorizer, client.caller, "Metadata")
        everything = request.topics is None or (client.api_version == 0 and not request.topics)
        refused: Sequence[MetadataResponseTopic] = ()
        if self._authorizer.enabled and request.topics:
            request.topics, refused = await _authorized(access, self._admin.image, request.topics)
        await self._leader_liveness.settled(lambda image: self._leaders(image, request))
        requested = request.topics
        if not request.allow_auto_topic_creation:
            # Such clients may ask for a topic that another node has just created. Other clients repeat the request
            # until it exists.
            await self._admin.refresh_topics(topic.name for topic in requested or () if topic.name)
        # Use the image from before the creation: a new topic is included in the next response, as with Kafka. Its
        # leaders may need a moment to learn that they lead, and a producer with acks=0 would lose records until then.
        image = self._admin.advertised_metadata.image
        denied: Collection[str] = ()
        if requested is not None and request.allow_auto_topic_creation:
            denied = await self._create_missing(access.as_request("CreateTopics"), image, requested)
        entries: Sequence[TopicImage | MetadataResponseTopic] = (
            await access.visible_items(image.topics_by_name.values(), lambda topic: (TOPIC, topic.name or ""))
            if everything
            else await map_in_pieces(requested or (), partial(_topic_or_error, image, denied))
        )
        supported = TOPIC_OPERATIONS if request.include_topic_authorized_operations else OPERATIONS_OMITTED
        topics = await collect_in_pieces(
            self._topic_cache.topic(image, topic, client.api_version, access.operations(TOPIC, topic.name, supported))
            if isinstance(topic, TopicImage)
            else topic
            for topic in entries
        )
        alive = {broker.node_id for broker in image.brokers.values() if not broker.fenced}
        listed, connection = alive, client.connection
        # A client that asks for no topics has no partitions to keep.
        if (everything or requested) and connection is not None and connection.is_librdkafka:
            listed = alive | self._recently_fenced.nodes(connection.age_s)
        return MetadataResponse(
            brokers=tuple(
                MetadataResponseBroker(
                    node_id=endpoint.node_id, host=endpoint.host, port=endpoint.port, rack=endpoint.rack
                )
                for endpoint in node_endpoints(image, listed, client.caller.listener)
            ),
            cluster_id=image.cluster_id,
            controller_id=self._controller(alive),
            topics=(*topics, *refused),
            cluster_authorized_operations=cluster_operations(access)
            if request.include_cluster_authorized_operations
            else OPERATIONS_OMITTED,
        )

    def _leaders(self, image: MetadataImage, request: MetadataRequest) -> Iterable[int]:
        """Return the leaders that the response would contain."""
        if request.topics is None:
            return self._topic_cache.leaders(image)
        topics = (image.topic(entry.topic_id or entry.name or "") for entry in request.topics)
        return (partition.leader for topic in topics if topic is not None for partition in topic.partitions.values())

    def _controller(self, alive: set[int]) -> int:
        """Return a broker that accepts controller requests: the quorum's leader if it is a live broker, otherwise any
        other.
        """
        leader_id = self._quorum.leader_id()
        return leader_id if leader_id in alive else min(alive, default=-1)

    async def _create_missing(
        self, access: RequestAccess, image: MetadataImage, requested: Iterable[MetadataRequestTopic]
    ) -> Collection[str]:
        """Create missing topics with the cluster's defaults if `auto.create.topics.enable` is set. Internal topics
        need other settings, and the nodes create them.

        Returns the names of those that the client may not create.
        """
        known = image.topics_by_name
        unknown = await collect_in_pieces(topic.name for topic in requested if topic.name and topic.name not in known)
        missing = list(islice(filter(_is_valid, await sort_in_pieces(set(unknown) - RESERVED_TOPICS)), AUTO_CREATE_MAX))
        if not missing or not broker_value(self._admin.own_settings_layers(), "auto.create.topics.enable"):
            return ()
        may_create_all = access.has_right(*THE_CLUSTER)
        denied = {name for name in missing if not may_create_all and access.denial(TOPIC, name) is not None}
        if len(denied) < len(missing):
            await self._create(access.caller, [name for name in missing if name not in denied])
        return denied

    async def _create(self, caller: Caller, missing: list[str]) -> None:
        request = CreateTopics(topics=tuple(NewTopic(name=name) for name in missing))
        try:
            await self._admin.change(caller, request, AUTO_CREATE_TIMEOUT_S)
        except OttlaError as error:
            # Clients retry all the time, so this is logged once.
            if missing != self._not_created:
                log.warning("topics not created", topics=missing, reason=str(error))
            self._not_created = missing
        else:
            self._not_created = []


def cluster_operations(access: RequestAccess) -> int:
    """Return the bits of the operations that a client may perform on the cluster: none without DESCRIBE."""
    operations = access.operations(*THE_CLUSTER, CLUSTER_OPERATIONS)
    return operations if operations >> Operation.DESCRIBE & 1 else 0


async def _authorized(
    access: RequestAccess, image: MetadataImage, requested: Iterable[MetadataRequestTopic]
) -> tuple[tuple[MetadataRequestTopic, ...], list[MetadataResponseTopic]]:
    """Return the topics that the client may describe, and the refusals of the others. A refusal contains only what the
    client has sent, so that it shows neither whether a name exists nor which name an id has.
    """
    allowed, refused = [], []
    yield_budget = YieldBudget()
    for entry in requested:
        await yield_budget.pause()
        name, code = entry.name or "", ErrorCode.TOPIC_AUTHORIZATION_FAILED
        if entry.topic_id is not None:
            topic = image.topics_by_id.get(entry.topic_id)
            name, code = ("", ErrorCode.UNKNOWN_TOPIC_ID) if topic is None else (topic.name, code)
        if code is ErrorCode.UNKNOWN_TOPIC_ID or access.denial(TOPIC, name) is not None:
            shown = name if entry.topic_id is None else entry.name
            refused.append(MetadataResponseTopic(error_code=code, topic_id=entry.topic_id, name=shown))
        else:
            allowed.append(MetadataRequestTopic(topic_id=entry.topic_id, name=name))
    return tuple(allowed), refused


def _is_valid(name: str) -> bool:
    try:
        check_topic_name(name)
    except InvalidTopicNameError:
        return False
    return True


def _topic_or_error(
    image: MetadataImage, denied: Collection[str], entry: MetadataRequestTopic
) -> TopicImage | MetadataResponseTopic:
    topic = image.topic(entry.topic_id or entry.name or "")
    if topic is not None:
        return topic
    if entry.topic_id is not None:
        return MetadataResponseTopic(error_code=ErrorCode.UNKNOWN_TOPIC_ID, topic_id=entry.topic_id, name=entry.name)
    name = entry.name or ""
    if name in denied:
        return MetadataResponseTopic(error_code=ErrorCode.TOPIC_AUTHORIZATION_FAILED, name=name)
    code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if _is_valid(name) else ErrorCode.INVALID_TOPIC_EXCEPTION
    return MetadataResponseTopic(error_code=code, name=name)
