"""Translates the settings and client quotas of AdminService from and to protobuf."""

from collections.abc import Mapping

from ottla.cluster.grpc_server.errors import of_refusal
from ottla.cluster.services.client_quotas import NameMatch, QuotaFilter
from ottla.kraft.metadata import replies, requests
from ottla.kraft.metadata.effective_config import EffectiveValue
from ottla.kraft.metadata.errors import InvalidRequestError, Refusal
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


def resource_kind(resource_type: "pb.ResourceType.ValueType") -> ResourceType:
    """Return the type of a resource. Raises InvalidRequestError."""
    kind = _RESOURCE_TYPES.get(resource_type)
    if kind is None:
        names = ", ".join(pb.ResourceType.Name(known) for known in _RESOURCE_TYPES)
        raise InvalidRequestError(f"unknown resource type {resource_type}: this release supports {names}")
    return kind


def config_resource(message: pb.ConfigResource) -> ConfigResource:
    """Return the resource of a message. Raises InvalidRequestError."""
    return ConfigResource(resource_kind(message.type), message.name)


def config_change(message: pb.ConfigChange) -> requests.ConfigChange:
    """Return a change for the controller. Raises InvalidRequestError."""
    return requests.ConfigChange(
        resource=config_resource(message.resource), set=dict(message.set), unset=tuple(message.unset)
    )


def altered_configs(outcome: tuple[pb.ConfigChange, replies.AlteredConfig]) -> pb.AlteredConfigs:
    """Return the result of one change."""
    change, altered = outcome
    return pb.AlteredConfigs(resource=change.resource, error=of_refusal(altered.refusal))


def config_entry(setting: EffectiveValue) -> pb.ConfigEntry:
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


def quota_filter(component: pb.ClientQuotaComponent) -> QuotaFilter:
    """Return one part of a filter. Raises InvalidRequestError."""
    match = _MATCHES.get(component.match)
    if match is None:
        names = ", ".join(pb.QuotaMatch.Name(known) for known in _MATCHES)
        raise InvalidRequestError(f"{component.kind}: unknown match {component.match}: this release supports {names}")
    return QuotaFilter(component.kind, match, component.name if component.HasField("name") else None)


def quota_message(quota: tuple[QuotaEntity, Mapping[str, float]]) -> pb.ClientQuota:
    """Return the message of an entity's quotas."""
    parts, rates = quota
    entity = [pb.ClientQuotaPart(kind=part.kind, name=part.name) for part in parts]
    return pb.ClientQuota(entity=entity, rates=rates)


def altered_quota(outcome: tuple[pb.ClientQuotaChange, Refusal | None]) -> pb.AlteredClientQuota:
    """Return the result of one change."""
    change, refusal = outcome
    return pb.AlteredClientQuota(entity=change.entity, error=of_refusal(refusal))


def quota_alteration(change: pb.ClientQuotaChange) -> requests.QuotaAlteration:
    """Return a change for the controller."""
    return requests.QuotaAlteration(
        entity=tuple(
            QuotaPart(part.kind, part.name if part.HasField("name") else None)
            # There are three entity types, so an entity with more parts repeats one and is refused.
            for part in change.entity[:PARTS_MAX]
        ),
        ops=(*change.set.items(), *((key, None) for key in change.unset)),
    )
