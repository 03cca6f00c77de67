"""Metadata: lists brokers, topics and leaders, and creates missing topics if that is enabled."""

from collections.abc import Iterable
from functools import partial
from itertools import islice

from ottla.cluster.event_loop.yield_budget import collect_in_pieces, map_in_pieces, sort_in_pieces
from ottla.cluster.failover.leader_liveness import LeaderLiveness
from ottla.cluster.failover.recently_fenced import RecentlyFenced
from ottla.cluster.listeners.kafka.addresses import node_endpoints
from ottla.cluster.listeners.kafka.apis.topic_metadata_cache import TopicMetadataCache
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.membership.quorum_service import QuorumService
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.admin import AdminService
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.effective_config import broker_value
from ottla.kraft.metadata.errors import InvalidTopicNameError
from ottla.kraft.metadata.image import MetadataImage, TopicImage
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.kraft.metadata.topic_names import check_topic_name
from ottla.node_log import get_logger
from ottla.wire.messages.metadata import (
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponseTopic,
)

log = get_logger("kafka")

AUTO_CREATE_S = 2.0
AUTO_CREATE_MAX = 100
"""Maximum number of topics that one request may create."""
# Bit n stands for Kafka's AclOperation n: every operation that exists for clusters.
CLUSTER_OPERATIONS = sum(1 << bit for bit in (5, 7, 8, 9, 10, 11, 12))
NOT_ASKED = -(2**31)


class KafkaMetadata:
    """Answers Metadata requests with the brokers, the topics and their leaders.

    `recently_fenced`: fenced brokers that are still listed.
    """

    def __init__(
        self,
        admin: AdminService,
        quorum: QuorumService,
        leader_liveness: LeaderLiveness,
        recently_fenced: RecentlyFenced,
    ) -> None:
        self._recently_fenced = recently_fenced
        self._admin = admin
        self._quorum = quorum
        self._leader_liveness = leader_liveness
        self._topic_cache = TopicMetadataCache()
        self._not_created: list[str] = []

    async def answer(self, client: Client, request: MetadataRequest) -> MetadataResponse:
        """Answer Metadata for all topics or for those in the request."""
        await self._leader_liveness.settled(lambda image: self._leaders(image, request))
        wanted = request.topics
        if not request.allow_auto_topic_creation:
            # Such clients may ask for a topic that another node has just created. Other clients repeat the request
            # until it exists.
            await self._admin.look_for(each.name for each in wanted or () if each.name)
        # Use the image from before the creation: a new topic is included in the next response, as with Kafka. Its
        # leaders may need a moment to learn that they lead, and a producer with acks=0 would lose records until then.
        image = self._admin.advertised_metadata.image
        if wanted is not None and request.allow_auto_topic_creation:
            await self._create_missing(client.caller, image, wanted)
        everything = wanted is None or (client.api_version == 0 and not wanted)
        found = (
            list(image.topics_by_name.values())
            if everything
            else await map_in_pieces(wanted or (), partial(_topic_or_error, image))
        )
        topics = await collect_in_pieces(
            self._topic_cache.topic(
                image, each, client.api_version, with_operations=request.include_topic_authorized_operations
            )
            if isinstance(each, TopicImage)
            else each
            for each in found
        )
        alive = {each.node_id for each in image.brokers.values() if not each.fenced}
        return MetadataResponse(
            brokers=tuple(
                MetadataResponseBroker(node_id=each.node_id, host=each.host, port=each.port, rack=each.rack)
                for each in node_endpoints(image, alive | self._recently_fenced.nodes(), client.caller.listener)
            ),
            cluster_id=image.cluster_id,
            controller_id=self._controller(alive),
            topics=topics,
            cluster_authorized_operations=CLUSTER_OPERATIONS
            if request.include_cluster_authorized_operations
            else NOT_ASKED,
        )

    def _leaders(self, image: MetadataImage, request: MetadataRequest) -> Iterable[int]:
        """Return the leaders that the response would contain."""
        if request.topics is None:
            return self._topic_cache.leaders(image)
        found = (image.topic(each.topic_id or each.name or "") for each in request.topics)
        return (partition.leader for topic in found if topic is not None for partition in topic.partitions.values())

    def _controller(self, alive: set[int]) -> int:
        """Return a broker that accepts controller requests: the quorum's leader if it is a live broker, otherwise any
        other.
        """
        found = self._quorum.leader_id()
        return found if found in alive else min(alive, default=-1)

    async def _create_missing(
        self, caller: Caller, image: MetadataImage, wanted: Iterable[MetadataRequestTopic]
    ) -> None:
        """Create missing topics with the cluster's defaults if `auto.create.topics.enable` is set."""
        known = image.topics_by_name
        unknown = await collect_in_pieces(each.name for each in wanted if each.name and each.name not in known)
        missing = list(islice(filter(_is_valid, await sort_in_pieces(set(unknown))), AUTO_CREATE_MAX))
        if not missing or not broker_value(self._admin.own_settings_layers(), "auto.create.topics.enable"):
            return
        request = CreateTopics(topics=tuple(NewTopic(name=name) for name in missing))
        try:
            await self._admin.change(caller, request, AUTO_CREATE_S)
        except OttlaError as error:
            # Clients retry all the time, so this is logged once.
            if missing != self._not_created:
                log.warning("topics not created", topics=missing, reason=str(error))
            self._not_created = missing
        else:
            self._not_created = []


def _is_valid(name: str) -> bool:
    try:
        check_topic_name(name)
    except InvalidTopicNameError:
        return False
    return True


def _topic_or_error(image: MetadataImage, wanted: MetadataRequestTopic) -> TopicImage | MetadataResponseTopic:
    found = image.topic(wanted.topic_id or wanted.name or "")
    if found is not None:
        return found
    if wanted.topic_id is not None:
        return MetadataResponseTopic(error_code=ErrorCode.UNKNOWN_TOPIC_ID, topic_id=wanted.topic_id, name=wanted.name)
    name = wanted.name or ""
    code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if _is_valid(name) else ErrorCode.INVALID_TOPIC_EXCEPTION
    return MetadataResponseTopic(error_code=code, name=name)
