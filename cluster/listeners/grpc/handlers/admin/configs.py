"""AdminService's methods for settings and client quotas."""

from collections.abc import Mapping

from ottla.cluster.event_loop.slices import in_slices
from ottla.cluster.event_loop.yield_budget import collect_in_pieces, map_in_pieces
from ottla.cluster.listeners.grpc.calls import Call
from ottla.cluster.listeners.grpc.errors import of_refusal, to_proto
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.client_quotas import ClientQuotaService, NameMatch, QuotaFilter
from ottla.errors import OttlaError
from ottla.kraft.metadata import replies, requests
from ottla.kraft.metadata.effective_config import EffectiveValue
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.records import ConfigResource, QuotaEntity, QuotaPart, ResourceType
from ottla.v1 import admin_pb2 as pb

PARTS_MAX = 4

_RESOURCE_TYPES = {
    pb.RESOURCE_TYPE_TOPIC: ResourceType.TOPIC,
    pb.RESOURCE_TYPE_BROKER: ResourceType.BROKER,
    pb.RESOURCE_TYPE_CLIENT_METRICS: ResourceType.CLIENT_METRICS,
    pb.RESOURCE_TYPE_GROUP: ResourceType.GROUP,
}
_MATCHES = {
    pb.QUOTA_MATCH_EXACT: NameMatch.EXACT,
    pb.QUOTA_MATCH_DEFAULT: NameMatch.DEFAULT,
    pb.QUOTA_MATCH_ANY: NameMatch.ANY,
}


class GrpcConfigs:
    """Describes and changes settings and quotas."""

    def __init__(self, admin: AdminService, quotas: ClientQuotaService) -> None:
        self._admin = admin
        self._quotas = quotas

    async def DescribeConfigs(self, request: pb.DescribeConfigsRequest, call: Call) -> pb.DescribeConfigsResponse:
        """Describe the settings of resources with their sources."""
        response = pb.DescribeConfigsResponse()
        await self._admin.refresh_topics(
            resource.name for resource in request.resources if resource.type == pb.RESOURCE_TYPE_TOPIC
        )
        async for resource in in_slices(request.resources):
            response.resources.append(self._described(call, resource))
        return response

    async def AlterConfigs(self, request: pb.AlterConfigsRequest, call: Call) -> pb.AlterConfigsResponse:
        """Change settings, with a separate result for each resource."""
        changes = await map_in_pieces(request.changes, _config_change)
        change = requests.AlterConfigs(changes=tuple(changes), validate_only=request.validate_only)
        reply = await self._admin.change(call.caller, change, call.time_remaining())
        assert isinstance(reply, replies.ConfigsAltered), reply
        resources = (
            pb.AlteredConfigs(resource=requested.resource, error=of_refusal(altered.refusal))
            for requested, altered in zip(request.changes, reply.changes, strict=True)
        )
        return pb.AlterConfigsResponse(resources=await collect_in_pieces(resources))

    async def ListConfigResources(
        self, request: pb.ListConfigResourcesRequest, _call: Call
    ) -> pb.ListConfigResourcesResponse:
        """List the configurable resources of the requested types."""
        resources = [
            pb.ConfigResource(type=kind, name=name)
            for kind in dict.fromkeys(request.types)
            for name in self._admin.config_resources(_resource_kind(kind))
        ]
        return pb.ListConfigResourcesResponse(resources=resources)

    async def DescribeClientQuotas(
        self, request: pb.DescribeClientQuotasRequest, _call: Call
    ) -> pb.DescribeClientQuotasResponse:
        """Describe the quotas that match a filter."""
        components = await map_in_pieces(request.components, _quota_filter)
        quotas = self._quotas.describe(components, strict=request.strict)
        return pb.DescribeClientQuotasResponse(quotas=await map_in_pieces(quotas.items(), _quota_message))

    async def AlterClientQuotas(self, request: pb.AlterClientQuotasRequest, call: Call) -> pb.AlterClientQuotasResponse:
        """Change client quotas, with a separate result for each entity."""
        outcomes = await self._quotas.alter(
            call.caller,
            await map_in_pieces(request.changes, _quota_alteration),
            validate_only=request.validate_only,
            time_left_s=call.time_remaining(),
        )
        quotas = (
            pb.AlteredClientQuota(entity=change.entity, error=of_refusal(refusal))
            for change, refusal in zip(request.changes, outcomes, strict=True)
        )
        return pb.AlterClientQuotasResponse(quotas=await collect_in_pieces(quotas))

    def _described(self, call: Call, resource: pb.ConfigResource) -> pb.DescribedConfigs:
        try:
            values = self._admin.configs(call.caller, _config_resource(resource))
        except OttlaError as error:
            return pb.DescribedConfigs(resource=resource, error=to_proto(error))
        return pb.DescribedConfigs(resource=resource, entries=[_config_entry(value) for value in values])


def _resource_kind(resource_type: pb.ResourceType.ValueType) -> ResourceType:
    """Return the type of a resource. Raises InvalidRequestError."""
    kind = _RESOURCE_TYPES.get(resource_type)
    if kind is None:
        names = ", ".join(pb.ResourceType.Name(known) for known in _RESOURCE_TYPES)
        raise InvalidRequestError(f"unknown resource type {resource_type}: this release supports {names}")
    return kind


def _config_resource(message: pb.ConfigResource) -> ConfigResource:
    """Return the resource of a message. Raises InvalidRequestError."""
    return ConfigResource(_resource_kind(message.type), message.name)


def _config_change(message: pb.ConfigChange) -> requests.ConfigChange:
    """Return a change for the controller. Raises InvalidRequestError."""
    return requests.ConfigChange(
        resource=_config_resource(message.resource), set=dict(message.set), unset=tuple(message.unset)
    )


def _config_entry(setting: EffectiveValue) -> pb.ConfigEntry:
    """Return the message of a setting, with its synonyms."""
    return pb.ConfigEntry(
        name=setting.key,
        value=setting.value,
        source=pb.ConfigSource.ValueType(setting.source),
        documentation=setting.documentation,
        read_only=setting.read_only,
        synonyms=[
            pb.ConfigSynonym(name=synonym.key, value=synonym.value, source=pb.ConfigSource.ValueType(synonym.source))
            for synonym in setting.synonyms
        ],
    )


def _quota_filter(component: pb.ClientQuotaComponent) -> QuotaFilter:
    """Return one part of a filter. Raises InvalidRequestError."""
    match = _MATCHES.get(component.match)
    if match is None:
        names = ", ".join(pb.QuotaMatch.Name(known) for known in _MATCHES)
        raise InvalidRequestError(f"{component.kind}: unknown match {component.match}: this release supports {names}")
    return QuotaFilter(component.kind, match, component.name if component.HasField("name") else None)


def _quota_message(quota: tuple[QuotaEntity, Mapping[str, float]]) -> pb.ClientQuota:
    parts, rates = quota
    entity = [pb.ClientQuotaPart(kind=part.kind, name=part.name) for part in parts]
    return pb.ClientQuota(entity=entity, rates=rates)


def _quota_alteration(change: pb.ClientQuotaChange) -> requests.QuotaAlteration:
    return requests.QuotaAlteration(
        entity=tuple(
            QuotaPart(part.kind, part.name if part.HasField("name") else None)
            # There are three entity types, so an entity with more parts repeats one and is refused.
            for part in change.entity[:PARTS_MAX]
        ),
        ops=(*change.set.items(), *((key, None) for key in change.unset)),
    )
