"""Configuration over the Kafka protocol: describes values with source and synonyms, and changes single keys or all."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import TypeVar

from ottla.cluster.event_loop.yield_budget import YieldBudget, map_in_pieces
from ottla.cluster.listeners.kafka.apis.config_entries import STATIC_SOURCE, is_known, shown
from ottla.cluster.listeners.kafka.apis.topics import refusal_of
from ottla.cluster.listeners.kafka.request import Client
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.admin import AdminService
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.config_definitions import THROTTLED_REPLICAS_KEYS
from ottla.kraft.metadata.effective_config import broker_resource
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
CHANGE_S = 15.0
# Keys with list values, which support APPEND and SUBTRACT.
LISTS = frozenset({"cleanup.policy", "log.cleanup.policy"}) | THROTTLED_REPLICAS_KEYS

_ResourceChange = tuple[
    whole.AlterConfigsResource | incremental.AlterConfigsResource, Callable[[ConfigResource], ConfigChange]
]
_ResponseT = TypeVar("_ResponseT", whole.AlterConfigsResourceResponse, incremental.AlterConfigsResourceResponse)


class KafkaConfigs:
    """Describes and changes settings for Kafka clients.

    own: this node's startup configuration as text by key; it cannot be changed.
    """

    def __init__(self, admin: AdminService, node_id: int, own: Mapping[str, str]) -> None:
        self._admin = admin
        self._node_id = node_id
        self._own = own

    async def describe(self, _client: Client, request: DescribeConfigsRequest) -> DescribeConfigsResponse:
        """Answer DescribeConfigs."""
        found = await map_in_pieces(request.resources, lambda each: self._describe(each, request))
        return DescribeConfigsResponse(results=tuple(found))

    def _describe(self, wanted: DescribeConfigsResource, request: DescribeConfigsRequest) -> DescribeConfigsResult:
        result = DescribeConfigsResult(resource_type=wanted.resource_type, resource_name=wanted.resource_name)
        try:
            resource = _resource(wanted.resource_type, wanted.resource_name)
            entries = self._entries(resource, request)
        except OttlaError as error:
            result.error_code, result.error_message = error.code, str(error)
            return result
        keys = wanted.configuration_keys
        result.configs = tuple(each for each in entries if not keys or each.name in keys)
        return result

    def _entries(
        self, resource: ConfigResource, request: DescribeConfigsRequest
    ) -> list[DescribeConfigsResourceResult]:
        entries = [shown(resource, each, request) for each in self._admin.configs(resource)]
        if resource == broker_resource(self._node_id):
            entries += [
                DescribeConfigsResourceResult(
                    name=key, value=value, read_only=True, config_source=STATIC_SOURCE, config_type=2
                )
                for key, value in self._own.items()
            ]
        return entries

    async def alter(self, client: Client, request: whole.AlterConfigsRequest) -> whole.AlterConfigsResponse:
        """Answer AlterConfigs: keys that are missing in the request are unset."""
        changes = ((each, partial(self._replacing_change, each.configs)) for each in request.resources)
        responses = await self._alter_all(client, changes, request.validate_only, whole.AlterConfigsResourceResponse)
        return whole.AlterConfigsResponse(responses=responses)

    def _replacing_change(self, wanted: Sequence[whole.AlterableConfig], resource: ConfigResource) -> ConfigChange:
        values = {each.name: each.value for each in wanted if each.value is not None}
        if len(values) < len(wanted):
            raise InvalidRequestError(f"a key of {resource.name} is null or occurs twice: leave a key out to unset it")
        # Kafka's clients do not know these keys, and must not turn the backup off by omitting them.
        now = [key for key in self._admin.image.config(resource) if key not in BACKUP_KEYS]
        return ConfigChange(resource=resource, set=values, unset=tuple(key for key in now if key not in values))

    async def alter_incrementally(
        self, client: Client, request: incremental.IncrementalAlterConfigsRequest
    ) -> incremental.IncrementalAlterConfigsResponse:
        """Answer IncrementalAlterConfigs (KIP-339)."""
        changes = ((each, partial(self._incremental, each.configs)) for each in request.resources)
        responses = await self._alter_all(
            client, changes, request.validate_only, incremental.AlterConfigsResourceResponse
        )
        return incremental.IncrementalAlterConfigsResponse(responses=responses)

    def _incremental(self, wanted: Sequence[incremental.AlterableConfig], resource: ConfigResource) -> ConfigChange:
        names = [each.name for each in wanted]
        if len(set(names)) < len(names):
            raise InvalidRequestError(f"a key of {resource.name} occurs twice in one request")
        setting: dict[str, str] = {}
        for each in wanted:
            if each.config_operation == SET and each.value is not None:
                setting[each.name] = each.value
            elif each.config_operation in (APPEND, SUBTRACT):
                setting[each.name] = self._list(resource, each)
            elif each.config_operation != DELETE:
                raise InvalidRequestError(f"{each.name}: operation {each.config_operation} with value {each.value!r}")
        # Deletions of unknown keys are ignored: MirrorMaker 2 and Kafka's own tools delete every key that Kafka has.
        unset = tuple(each.name for each in wanted if each.config_operation == DELETE and is_known(resource, each.name))
        return ConfigChange(resource=resource, set=setting, unset=unset)

    def _list(self, resource: ConfigResource, wanted: incremental.AlterableConfig) -> str:
        if wanted.name not in LISTS:
            raise InvalidConfigError(f"{wanted.name} is not a list: it can only be set")
        config_layers = self._admin.settings_layers(resource)
        text = (
            config_layers.topic_value(wanted.name)
            if resource.type == ResourceType.TOPIC
            else config_layers.broker_value(wanted.name)
        )[0]
        now = [each for each in text.split(",") if each]
        named = [each.strip() for each in (wanted.value or "").split(",") if each.strip()]
        if wanted.config_operation == APPEND:
            now += [each for each in named if each not in now]
        else:
            now = [each for each in now if each not in named]
        return ",".join(now)

    async def _alter_all(
        self, client: Client, changes: Iterable[_ResourceChange], validate_only: bool, response_type: type[_ResponseT]
    ) -> tuple[_ResponseT, ...]:
        """Change one resource after the other, and return a response for each."""
        responses = []
        yield_budget = YieldBudget()
        for each, change in changes:
            await yield_budget.pause()
            refusal = await self._alter(client.caller, each.resource_type, each.resource_name, validate_only, change)
            responses.append(
                response_type(
                    resource_type=each.resource_type,
                    resource_name=each.resource_name,
                    error_code=ErrorCode.NONE if refusal is None else refusal.code,
                    error_message=None if refusal is None else refusal.message,
                )
            )
        return tuple(responses)

    async def _alter(
        self,
        caller: Caller,
        resource_type: int,
        name: str,
        validate_only: bool,
        change: Callable[[ConfigResource], ConfigChange],
    ) -> Refusal | None:
        try:
            wanted = change(_resource(resource_type, name))
        except OttlaError as error:
            return Refusal.of(error)
        request = AlterConfigs(changes=(wanted,), validate_only=validate_only)
        outcome: list[Refusal | None] = []

        async def ask() -> None:
            reply = await self._admin.change(caller, request, CHANGE_S)
            assert isinstance(reply, ConfigsAltered), reply
            outcome.append(reply.changes[0].refusal)

        refused = await refusal_of(ask)
        return refused if refused is not None else outcome[0]

    async def list_resources(self, client: Client, request: ListConfigResourcesRequest) -> ListConfigResourcesResponse:
        """Answer ListConfigResources (KIP-1142). Its first version only lists client metrics subscriptions."""
        if client.api_version == 0:
            kinds: Iterable[int] = (CLIENT_METRICS,)
        else:
            kinds = request.resource_types or (TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP)
        unknown = [each for each in kinds if each not in RESOURCE_TYPES and each != BROKER_LOGGER]
        if unknown:
            return ListConfigResourcesResponse(error_code=ErrorCode.UNSUPPORTED_VERSION)
        try:
            found = tuple(
                ListedResource(resource_name=name, resource_type=kind)
                for kind in dict.fromkeys(kinds)
                if kind != BROKER_LOGGER
                for name in self._admin.config_resources(RESOURCE_TYPES[kind])
            )
        except OttlaError as error:
            return ListConfigResourcesResponse(error_code=error.code)
        return ListConfigResourcesResponse(config_resources=found)


def _resource(kind: int, name: str) -> ConfigResource:
    known = RESOURCE_TYPES.get(kind)
    if known is None:
        raise InvalidRequestError(
            f"configuration of resource type {kind}: topics are 2, brokers 4, client metrics 16, groups 32"
        )
    return ConfigResource(known, name)
