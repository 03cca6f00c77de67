"""Configuration over the Kafka protocol: describes values with source and synonyms, and changes single keys or all."""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

from ottla.cluster.counters import BELOW_ACKS_ALL_KEY, TrafficCounters
from ottla.cluster.event_loop.yield_budget import YieldBudget, map_in_pieces
from ottla.cluster.listeners.kafka.apis.config_entries import LONG, STATIC_SOURCE, STRING, is_known, shown
from ottla.cluster.listeners.kafka.request import Client, error_fields
from ottla.cluster.services.admin import AdminService
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.cluster_defaults import DEFAULTS_KEY
from ottla.kraft.metadata.config_definitions import THROTTLED_REPLICAS_KEYS
from ottla.kraft.metadata.effective_config import broker_resource, broker_value
from ottla.kraft.metadata.errors import InvalidConfigError, InvalidRequestError, Refusal
from ottla.kraft.metadata.records import ConfigResource, ResourceType
from ottla.kraft.metadata.remote_config import BACKUP_KEYS
from ottla.kraft.metadata.replies import ConfigsAltered
from ottla.kraft.metadata.requests import AlterConfigs, ConfigChange
from ottla.wire.messages import alter_configs as whole
from ottla.wire.messages import incremental_alter_configs as incremental
from ottla.wire.messages.describe_configs import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
)
from ottla.wire.messages.list_config_resources import ConfigResource as ListedResource
from ottla.wire.messages.list_config_resources import ListConfigResourcesRequest, ListConfigResourcesResponse

TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP = 2, 4, 8, 16, 32
RESOURCE_TYPES = {
    TOPIC: ResourceType.TOPIC,
    BROKER: ResourceType.BROKER,
    CLIENT_METRICS: ResourceType.CLIENT_METRICS,
    GROUP: ResourceType.GROUP,
}
"""The resource types by Kafka's numbers. Loggers (8) are valid but have no settings."""
SET, DELETE, APPEND, SUBTRACT = 0, 1, 2, 3
CHANGE_TIMEOUT_S = 15.0
HOUR_MS = 3_600_000
# Keys with list values, which support APPEND and SUBTRACT.
LISTS = frozenset({"cleanup.policy", "log.cleanup.policy"}) | THROTTLED_REPLICAS_KEYS

_ResourceChange = tuple[
    whole.AlterConfigsResource | incremental.AlterConfigsResource, Callable[[ConfigResource], ConfigChange]
]


class KafkaConfigs:
    """Describes and changes settings for Kafka clients.

    `own` is this node's startup configuration as text by key, which is shown as read-only.
    """

    def __init__(self, admin: AdminService, node_id: int, own: Mapping[str, str], traffic: TrafficCounters) -> None:
        self._admin = admin
        self._node_id = node_id
        self._static_config = own
        self._traffic = traffic

    async def describe(self, client: Client, request: DescribeConfigsRequest) -> DescribeConfigsResponse:
        """Answer DescribeConfigs."""
        results = await map_in_pieces(request.resources, lambda resource: self._describe(client, resource, request))
        return DescribeConfigsResponse(results=tuple(results))

    def _describe(
        self, client: Client, requested: DescribeConfigsResource, request: DescribeConfigsRequest
    ) -> DescribeConfigsResult:
        result = DescribeConfigsResult(resource_type=requested.resource_type, resource_name=requested.resource_name)
        try:
            resource = _resource(requested.resource_type, requested.resource_name)
            entries = self._entries(client, resource, request)
        except OttlaError as error:
            result.error_code, result.error_message = error.code, str(error)
            return result
        keys = requested.configuration_keys
        # Only on request, because tools copy and compare all settings of a topic.
        if resource.type == ResourceType.TOPIC and keys and BELOW_ACKS_ALL_KEY in keys:
            count = str(self._traffic.produces_below_acks_all(resource.name))
            entries.append(_read_only(BELOW_ACKS_ALL_KEY, count, LONG))
        result.configs = tuple(entry for entry in entries if not keys or entry.name in keys)
        return result

    def _entries(
        self, client: Client, resource: ConfigResource, request: DescribeConfigsRequest
    ) -> list[DescribeConfigsResourceResult]:
        entries = [shown(resource, setting, request) for setting in self._admin.configs(client.caller, resource)]
        if resource == broker_resource(self._node_id):
            retention_ms = broker_value(self._admin.settings_layers(resource), "log.retention.ms")
            hours = -1 if retention_ms < 0 else math.ceil(retention_ms / HOUR_MS)
            entries += [
                _read_only(key, value, STRING)
                for key, value in (*self._static_config.items(), ("log.retention.hours", str(hours)))
            ]
        return entries

    async def alter(self, client: Client, request: whole.AlterConfigsRequest) -> whole.AlterConfigsResponse:
        """Answer AlterConfigs: keys that are missing in the request are unset."""
        changes = ((resource, partial(self._replacing_change, resource.configs)) for resource in request.resources)
        responses = await self._alter_all(client, changes, request.validate_only, whole.AlterConfigsResourceResponse)
        return whole.AlterConfigsResponse(responses=responses)

    def _replacing_change(self, configs: Sequence[whole.AlterableConfig], resource: ConfigResource) -> ConfigChange:
        values = {config.name: config.value for config in configs if config.value is not None}
        if len(values) < len(configs):
            raise InvalidRequestError(f"a key of {resource.name} is null or occurs twice: leave a key out to unset it")
        # Kafka's clients do not know these keys, and must not turn the backup off or expiry on by omitting them.
        current = [key for key in self._admin.image.config(resource) if key not in {*BACKUP_KEYS, DEFAULTS_KEY}]
        return ConfigChange(resource=resource, set=values, unset=tuple(key for key in current if key not in values))

    async def alter_incrementally(
        self, client: Client, request: incremental.IncrementalAlterConfigsRequest
    ) -> incremental.IncrementalAlterConfigsResponse:
        """Answer IncrementalAlterConfigs (KIP-339)."""
        changes = ((resource, partial(self._incremental, resource.configs)) for resource in request.resources)
        responses = await self._alter_all(
            client, changes, request.validate_only, incremental.AlterConfigsResourceResponse
        )
        return incremental.IncrementalAlterConfigsResponse(responses=responses)

    def _incremental(self, configs: Sequence[incremental.AlterableConfig], resource: ConfigResource) -> ConfigChange:
        names = [config.name for config in configs]
        if len(set(names)) < len(names):
            raise InvalidRequestError(f"a key of {resource.name} occurs twice in one request")
        values: dict[str, str] = {}
        for config in configs:
            if config.config_operation == SET and config.value is not None:
                values[config.name] = config.value
            elif config.config_operation in (APPEND, SUBTRACT):
                values[config.name] = self._list(resource, config)
            elif config.config_operation != DELETE:
                raise InvalidRequestError(
                    f"{config.name}: operation {config.config_operation} with value {config.value!r}"
                )
        # Deletions of unknown keys are ignored: MirrorMaker 2 and Kafka's own tools delete every key that Kafka has.
        unset = tuple(
            config.name for config in configs if config.config_operation == DELETE and is_known(resource, config.name)
        )
        return ConfigChange(resource=resource, set=values, unset=unset)

    def _list(self, resource: ConfigResource, config: incremental.AlterableConfig) -> str:
        if config.name not in LISTS:
            raise InvalidConfigError(f"{config.name} is not a list: it can only be set")
        config_layers = self._admin.settings_layers(resource)
        text = (
            config_layers.topic_value(config.name)
            if resource.type == ResourceType.TOPIC
            else config_layers.broker_value(config.name)
        )[0]
        items = [item for item in text.split(",") if item]
        named = [item.strip() for item in (config.value or "").split(",") if item.strip()]
        if config.config_operation == APPEND:
            items += [item for item in named if item not in items]
        else:
            items = [item for item in items if item not in named]
        return ",".join(items)

    async def _alter_all[ResponseT: (whole.AlterConfigsResourceResponse, incremental.AlterConfigsResourceResponse)](
        self, client: Client, changes: Iterable[_ResourceChange], validate_only: bool, response_type: type[ResponseT]
    ) -> tuple[ResponseT, ...]:
        """Change one resource after the other, and return a response for each."""
        responses = []
        yield_budget = YieldBudget()
        for resource, make_change in changes:
            await yield_budget.pause()
            kind, name = resource.resource_type, resource.resource_name
            try:
                request = AlterConfigs(changes=(make_change(_resource(kind, name)),), validate_only=validate_only)
                reply = await self._admin.change(client.caller, request, CHANGE_TIMEOUT_S)
                assert isinstance(reply, ConfigsAltered), reply
                refusal = reply.changes[0].refusal
            except OttlaError as error:
                refusal = Refusal.of(error)
            responses.append(response_type(resource_type=kind, resource_name=name, **error_fields(refusal)))
        return tuple(responses)

    async def list_resources(self, client: Client, request: ListConfigResourcesRequest) -> ListConfigResourcesResponse:
        """Answer ListConfigResources (KIP-1142). Its first version only lists client metrics subscriptions."""
        if client.api_version == 0:
            kinds: Iterable[int] = (CLIENT_METRICS,)
        else:
            kinds = request.resource_types or (TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP)
        unknown = [kind for kind in kinds if kind not in RESOURCE_TYPES and kind != BROKER_LOGGER]
        if unknown:
            return ListConfigResourcesResponse(error_code=ErrorCode.UNSUPPORTED_VERSION)
        try:
            resources = tuple(
                ListedResource(resource_name=name, resource_type=kind)
                for kind in dict.fromkeys(kinds)
                if kind != BROKER_LOGGER
                for name in self._admin.config_resources(RESOURCE_TYPES[kind])
            )
        except OttlaError as error:
            return ListConfigResourcesResponse(error_code=error.code)
        return ListConfigResourcesResponse(config_resources=resources)


def _read_only(key: str, value: str, config_type: int) -> DescribeConfigsResourceResult:
    return DescribeConfigsResourceResult(
        name=key, value=value, read_only=True, config_source=STATIC_SOURCE, config_type=config_type
    )


def _resource(kind: int, name: str) -> ConfigResource:
    known = RESOURCE_TYPES.get(kind)
    if known is None:
        raise InvalidRequestError(
            f"configuration of resource type {kind}: topics are 2, brokers 4, client metrics 16, groups 32"
        )
    return ConfigResource(known, name)
