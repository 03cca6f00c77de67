"""Translates configuration values to the entries of the Kafka protocol."""

import types
from typing import Annotated, Any, Literal, get_args, get_origin

from ottla.kraft.metadata.client_metrics import CLIENT_METRICS_KEYS, CLIENT_METRICS_LISTS
from ottla.kraft.metadata.config_definitions import BROKER_KEYS, TOPIC_KEYS
from ottla.kraft.metadata.effective_config import ConfigSource, EffectiveValue
from ottla.kraft.metadata.group_config import GROUP_KEYS
from ottla.kraft.metadata.records import ConfigResource, ResourceType
from ottla.wire.messages.describe_configs import (
    DescribeConfigsRequest,
    DescribeConfigsResourceResult,
    DescribeConfigsSynonym,
)

KAFKA_SOURCE = types.MappingProxyType(
    {
        ConfigSource.TOPIC: 1,
        ConfigSource.BROKER: 2,
        ConfigSource.CLUSTER: 3,
        ConfigSource.STATIC: 4,
        ConfigSource.DEFAULT: 5,
        ConfigSource.CLIENT_METRICS: 7,
        ConfigSource.GROUP: 8,
    }
)
"""Kafka's numbers of DescribeConfigsResponse.ConfigSource."""
STATIC_SOURCE = KAFKA_SOURCE[ConfigSource.STATIC]

BOOLEAN, STRING, INT, LONG, DOUBLE, LIST = 1, 2, 3, 5, 6, 7
_LONG_FROM = 2**31
_KEYS = {
    ResourceType.TOPIC: TOPIC_KEYS,
    ResourceType.BROKER: BROKER_KEYS,
    ResourceType.CLIENT_METRICS: CLIENT_METRICS_KEYS,
    ResourceType.GROUP: GROUP_KEYS,
}


def is_known(resource: ConfigResource, key: str) -> bool:
    """Whether a resource has a setting with this name."""
    return key in _KEYS[resource.type]


def config_type(kind: Any) -> int:
    """Return Kafka's number of ConfigDef.Type."""
    plain = get_args(kind)[0] if get_origin(kind) is Annotated else kind
    if get_origin(plain) is Literal:
        return LIST if any("," in choice for choice in get_args(plain)) else STRING
    # The pattern of a list repeats a group that begins with a comma.
    if any("(?:," in (getattr(constraint, "pattern", None) or "") for constraint in get_args(kind)[1:]):
        return LIST
    if plain is int:
        limits = [getattr(constraint, "le", None) for constraint in get_args(kind)[1:]]
        return LONG if any(limit is not None and limit >= _LONG_FROM for limit in limits) else INT
    return {bool: BOOLEAN, float: DOUBLE}.get(plain, STRING)


def shown(
    resource: ConfigResource, setting: EffectiveValue, request: DescribeConfigsRequest
) -> DescribeConfigsResourceResult:
    """Return one entry of a DescribeConfigs response."""
    kind = LIST if _is_list(resource, setting.key) else config_type(_KEYS[resource.type][setting.key].type)
    return DescribeConfigsResourceResult(
        name=setting.key,
        value=setting.value,
        config_source=KAFKA_SOURCE[setting.source],
        synonyms=_synonyms(setting) if request.include_synonyms else (),
        config_type=kind,
        documentation=setting.documentation if request.include_documentation else None,
    )


def _is_list(resource: ConfigResource, key: str) -> bool:
    return resource.type == ResourceType.CLIENT_METRICS and key in CLIENT_METRICS_LISTS


def _synonyms(setting: EffectiveValue) -> tuple[DescribeConfigsSynonym, ...]:
    return tuple(
        DescribeConfigsSynonym(name=synonym.key, value=synonym.value, source=KAFKA_SOURCE[synonym.source])
        for synonym in setting.synonyms
    )
