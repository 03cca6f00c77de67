"""Sends changes of the metadata to the active controller."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping

from ottla.cluster.event_loop.yield_budget import YieldBudget
from ottla.cluster.failover.advertised_metadata import AdvertisedMetadata
from ottla.cluster.failover.controller_client import ControllerUnavailableError
from ottla.cluster.failover.metadata_follower import MetadataFollower
from ottla.cluster.limits.quota_buckets import ClientQuotas
from ottla.cluster.logging.rate_limited_logger import RateLimitedLogger
from ottla.cluster.security.authorization.authorizer import Authorizer
from ottla.cluster.security.authorization.request_access import THE_CLUSTER
from ottla.cluster.security.authorization.requirements import INTERNAL_CHANGE, STORE_CHANGE
from ottla.cluster.security.authorization.standard_authorizer import is_broker
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.metadata_view import MetadataView
from ottla.cluster.services.request_splitting import merge_replies, split_request
from ottla.cluster.services.startup_topic_creation import StartupTopicCreation
from ottla.common.callbacks import Callbacks
from ottla.common.node_log import get_logger
from ottla.errors import OttlaError
from ottla.kraft.metadata.assignments import MAX_PARTITIONS_PER_REQUEST
from ottla.kraft.metadata.config_definitions import BROKER_KEYS
from ottla.kraft.metadata.configs import accepted_without_effect, lowered_values
from ottla.kraft.metadata.effective_config import broker_value, store_url, topic_resource
from ottla.kraft.metadata.errors import InvalidConfigError
from ottla.kraft.metadata.group_config import NO_LIMITS, PULL_KEYS, parse_limits
from ottla.kraft.metadata.records import CLUSTER, ResourceType
from ottla.kraft.metadata.remote_config import BACKUP_KEYS, URL_KEY
from ottla.kraft.metadata.replies import Reply
from ottla.kraft.metadata.requests import AlterConfigs, ControllerRequest, CreatePartitions, CreateTopics, DeleteTopics
from ottla.kraft.metadata.required_level import require_level
from ottla.kraft.metadata.topic_names import RESERVED_TOPICS
from ottla.kraft.metadata_cache import Metadata

log = get_logger("topics")

DEFAULT_TIMEOUT_S = 15.0
MAX_TIMEOUT_S = 60.0


class AdminService(MetadataView):
    """Passes changes on to the controller. Code that only reads takes a `MetadataView`."""

    def __init__(
        self,
        node_id: int,
        controller: StartupTopicCreation,
        metadata: Metadata,
        static: Mapping[str, str],
        follower: MetadataFollower,
        advertised_metadata: AdvertisedMetadata,
        quotas: ClientQuotas,
        *,
        authorizer: Authorizer,
        check_store: Callable[[str], Awaitable[None]],
    ) -> None:
        super().__init__(node_id, controller, metadata, static, follower, advertised_metadata, authorizer=authorizer)
        self._quotas = quotas
        self._limited_log = RateLimitedLogger(log)
        self.on_change: Callbacks[Caller, ControllerRequest, Reply | None] = Callbacks()
        """Runs for each request that the controller has answered, or with None if its outcome is unknown."""
        self.check_store = check_store
        """Raises OttlaError unless the nodes can use the object store with this URL."""
        self.check_limited_group: Callable[[str], Awaitable[None]] | None = None
        """Raises OttlaError if a group has members that would ignore its limits. It is set once groups are served."""

    async def change(
        self, caller: Caller, request: ControllerRequest, time_left_s: float | None, *, quota_may_refuse: bool = True
    ) -> Reply:
        """Return when the change is committed and visible on this node. The listeners have authorized it.

        Pass `quota_may_refuse=False` for a client that does not know the quota's error: its listener only throttles it.

        Raises AuthorizationError for an internal topic, ThrottlingQuotaExceededError, and the errors of the controller.
        """
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + max_wait_s(time_left_s)
        replies = []
        yield_budget = YieldBudget()
        if not is_broker(caller):
            self._authorize_internal_topics(caller, request)
            await self.confirm_acls(max_wait_s(time_left_s))
            if not self._quotas.is_empty:
                self._quotas.take_mutations(caller, self._mutations(request), may_refuse=quota_may_refuse)
        if isinstance(request, AlterConfigs):
            await self._check_backup_settings(caller, request)
            await self._check_group_limits(request)
        for part in split_request(request):
            replies.append(await self._call_controller(caller, part, max(deadline_s - loop.time(), 0)))
            # A controller in this process may refuse a part without suspending.
            await yield_budget.pause()
        reply = merge_replies(request, replies)
        await yield_budget.pause()
        return reply

    async def _check_backup_settings(self, caller: Caller, request: AlterConfigs) -> None:
        changes = [change for change in request.changes if change.resource == CLUSTER]
        if all(BACKUP_KEYS.isdisjoint((*change.set, *change.unset)) for change in changes):
            return
        self._authorizer.authorize(caller, STORE_CHANGE, *THE_CLUSTER)
        texts = {change.set.get(URL_KEY, "") for change in changes}
        for url in sorted(set(map(BROKER_KEYS[URL_KEY].parse, texts)) - {"", store_url(self.image)}):
            try:
                await self.check_store(url)
            except OttlaError as error:
                raise InvalidConfigError(f"{URL_KEY}={url} cannot be used: {error}") from error

    async def _check_group_limits(self, request: AlterConfigs) -> None:
        """Refuse limits that would not hold. The controller does not know the members of groups."""
        for change in request.changes:
            if change.resource.type == ResourceType.GROUP and (keys := sorted(change.set.keys() & set(PULL_KEYS))):
                require_level(self.image.metadata_level, keys[0])
                if self.check_limited_group is not None and parse_limits(change.set) != NO_LIMITS:
                    await self.check_limited_group(change.resource.name)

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

    async def _call_controller(self, caller: Caller, request: ControllerRequest, timeout_s: float) -> Reply:
        try:
            reply = await self._controller.call(request, timeout_s)
        except ControllerUnavailableError, asyncio.CancelledError:
            # Otherwise a client could hide a change by cancelling its call.
            self.on_change.run(caller, request, None)
            raise
        self.on_change.run(caller, request, reply)
        if ignored := accepted_without_effect(request, reply):
            log.info("ignoring Kafka settings that do not apply to Ottla", keys=",".join(sorted(ignored))[:1000])
        for resource, reason in lowered_values(request, reply).items():
            kind = resource.type.name.lower()
            self._limited_log.write(logging.WARNING, "setting lowered", type=kind, name=resource.name, reason=reason)
        return reply

    def _mutations(self, request: ControllerRequest) -> int:
        """Return how many partitions a request would create or delete (KIP-599)."""
        topics = self.image.topics_by_name
        match request:
            case CreateTopics(topics=new_topics, validate_only=False):
                default_partitions = int(broker_value(self.own_settings_layers(), "num.partitions"))
                sizes = (
                    len(topic.assignments) or max(topic.partitions, 0) or default_partitions
                    for topic in new_topics
                    if topic.name not in topics
                )
                return min(sum(sizes), MAX_PARTITIONS_PER_REQUEST)
            case CreatePartitions(topic=name, total_count=count, validate_only=False) if name in topics:
                return min(max(count - len(topics[name].partitions), 0), MAX_PARTITIONS_PER_REQUEST)
            case DeleteTopics(names=names):
                return sum(len(topics[name].partitions) for name in set(names) if name in topics)
        return 0


def max_wait_s(time_left_s: float | None) -> float:
    """Stay below the caller's timeout, so that the caller still receives the reason for a failure."""
    return DEFAULT_TIMEOUT_S if time_left_s is None else min(0.9 * time_left_s, MAX_TIMEOUT_S)
