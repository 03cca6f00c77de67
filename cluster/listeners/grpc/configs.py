"""AdminService: settings of topics, brokers, groups and client metrics subscriptions, and client quotas."""

import asyncio
from collections.abc import Mapping
from typing import Any, TypeVar

import grpc.aio

from ottla.cluster.event_loop.yield_budget import map_in_pieces
from ottla.cluster.listeners.grpc.caller import caller_of
from ottla.cluster.listeners.grpc.errors import abort, of_refusal, or_abort, to_proto
from ottla.cluster.security.caller import Caller
from ottla.cluster.services.admin import AdminService
from ottla.cluster.services.client_quotas import ClientQuotaService, NameMatch, QuotaFilter
from ottla.errors import OttlaError
from ottla.kraft.metadata import replies, requests
from ottla.kraft.metadata.effective_config import EffectiveValue
from ottla.kraft.metadata.errors import InvalidRequestError, Refusal
from ottla.kraft.metadata.records import ConfigResource, QuotaEntity, QuotaPart, ResourceType
from ottla.v1 import admin_pb2 as pb
from ottla.v1 import admin_pb2_grpc

Context = grpc.aio.ServicerContext[Any, Any]
ReplyT = TypeVar("ReplyT")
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


class GrpcConfigs(admin_pb2_grpc.AdminServiceServicer):
    """The configuration methods of `GrpcAdmin`."""

    def __init__(self, listener: str, admin: AdminService, quotas: ClientQuotaService) -> None:
        self._listener = listener
        self._admin = admin
        self._quotas = quotas

    async def DescribeConfigs(
        self, request: pb.DescribeConfigsRequest, _context: Context
    ) -> pb.DescribeConfigsResponse:
        """Describe the settings of resources with their sources."""
        response = pb.DescribeConfigsResponse()
        await self._admin.refresh_topics(
            resource.name for resource in request.resources if resource.type == pb.RESOURCE_TYPE_TOPIC
        )
        for resource in request.resources:
            response.resources.append(self._described(resource))
            # Each resource takes a third of a millisecond, and a cluster may have thousands.
            await asyncio.sleep(0)
        return response

    async def AlterConfigs(self, request: pb.AlterConfigsRequest, context: Context) -> pb.AlterConfigsResponse:
        """Change settings, with a separate result for each resource."""
        try:
            changes = await map_in_pieces(request.changes, _change)
        except OttlaError as error:
            await abort(context, error)
        change = requests.AlterConfigs(changes=tuple(changes), validate_only=request.validate_only)
        reply = await self._change(change, replies.ConfigsAltered, context)
        outcomes = zip(request.changes, reply.changes, strict=True)
        return pb.AlterConfigsResponse(resources=await map_in_pieces(outcomes, _altered))

    async def ListConfigResources(
        self, request: pb.ListConfigResourcesRequest, context: Context
    ) -> pb.ListConfigResourcesResponse:
        """List the configurable resources of the requested types."""
        try:
            resources = [
                pb.ConfigResource(type=kind, name=name)
                for kind in dict.fromkeys(request.types)
                for name in self._admin.config_resources(_kind(kind))
            ]
        except OttlaError as error:
            await abort(context, error)
        return pb.ListConfigResourcesResponse(resources=resources)

    async def DescribeClientQuotas(
        self, request: pb.DescribeClientQuotasRequest, context: Context
    ) -> pb.DescribeClientQuotasResponse:
        """Describe the quotas that match a filter."""
        try:
            components = await map_in_pieces(request.components, _component)
            quotas = self._quotas.describe(components, strict=request.strict)
        except OttlaError as error:
            await abort(context, error)
        return pb.DescribeClientQuotasResponse(quotas=await map_in_pieces(quotas.items(), _quota))

    async def AlterClientQuotas(
        self, request: pb.AlterClientQuotasRequest, context: Context
    ) -> pb.AlterClientQuotasResponse:
        """Change client quotas, with a separate result for each entity."""
        work = self._quotas.alter(
            self._caller(context),
            await map_in_pieces(request.changes, _alteration),
            validate_only=request.validate_only,
            time_left_s=context.time_remaining(),
        )
        outcomes = await or_abort(work, context)
        changed = zip(request.changes, outcomes, strict=True)
        return pb.AlterClientQuotasResponse(quotas=await map_in_pieces(changed, _altered_quota))

    def _caller(self, context: Context) -> Caller:
        return caller_of(context, self._listener)

    async def _change(self, request: requests.ControllerRequest, kind: type[ReplyT], context: Context) -> ReplyT:
        reply = await or_abort(self._admin.change(self._caller(context), request, context.time_remaining()), context)
        assert isinstance(reply, kind), reply
        return reply

    def _described(self, resource: pb.ConfigResource) -> pb.DescribedConfigs:
        try:
            values = self._admin.configs(_resource(resource))
        except OttlaError as error:
            return pb.DescribedConfigs(resource=resource, error=to_proto(error))
        return pb.DescribedConfigs(resource=resource, entries=[_entry(value) for value in values])


def _kind(resource_type: "pb.ResourceType.ValueType") -> ResourceType:
    kind = _RESOURCE_TYPES.get(resource_type)
    if kind is None:
        names = ", ".join(pb.ResourceType.Name(known) for known in _RESOURCE_TYPES)
        raise InvalidRequestError(f"unknown resource type {resource_type}: this release supports {names}")
    return kind


def _resource(message: pb.ConfigResource) -> ConfigResource:
    return ConfigResource(_kind(message.type), message.name)


def _change(message: pb.ConfigChange) -> requests.ConfigChange:
    return requests.ConfigChange(
        resource=_resource(message.resource), set=dict(message.set), unset=tuple(message.unset)
    )


def _altered(outcome: tuple[pb.ConfigChange, replies.AlteredConfig]) -> pb.AlteredConfigs:
    change, altered = outcome
    return pb.AlteredConfigs(resource=change.resource, error=of_refusal(altered.refusal))


def _entry(setting: EffectiveValue) -> pb.ConfigEntry:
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


def _component(component: pb.ClientQuotaComponent) -> QuotaFilter:
    match = _MATCHES.get(component.match)
    if match is None:
        names = ", ".join(pb.QuotaMatch.Name(known) for known in _MATCHES)
        raise InvalidRequestError(f"{component.kind}: unknown match {component.match}: this release supports {names}")
    return QuotaFilter(component.kind, match, component.name if component.HasField("name") else None)


def _quota(quota: tuple[QuotaEntity, Mapping[str, float]]) -> pb.ClientQuota:
    parts, rates = quota
    entity = [pb.ClientQuotaPart(kind=part.kind, name=part.name) for part in parts]
    return pb.ClientQuota(entity=entity, rates=rates)


def _altered_quota(outcome: tuple[pb.ClientQuotaChange, Refusal | None]) -> pb.AlteredClientQuota:
    change, refusal = outcome
    return pb.AlteredClientQuota(entity=change.entity, error=of_refusal(refusal))


def _alteration(change: pb.ClientQuotaChange) -> requests.QuotaAlteration:
    return requests.QuotaAlteration(
        entity=tuple(
            QuotaPart(part.kind, part.name if part.HasField("name") else None)
            # There are three entity types, so an entity with more parts repeats one and is refused.
            for part in change.entity[:PARTS_MAX]
        ),
        ops=(*change.set.items(), *((key, None) for key in change.unset)),
    )
