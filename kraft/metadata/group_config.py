"""Settings of a single consumer group (KIP-848): its session timeout and heartbeat interval, within the
brokers' limits.
"""

import types
from collections.abc import Mapping
from typing import Annotated, NamedTuple

from msgspec import Meta, Struct

from ottla.kraft.metadata.config_engine import INT32_MAX, definitions, dotted, lookup
from ottla.kraft.metadata.effective_config import ConfigLayers, ConfigSource, EffectiveValue, Synonym, broker_value
from ottla.kraft.metadata.errors import InvalidConfigError, InvalidRequestError
from ottla.kraft.metadata.records import ConfigResource


class GroupConfig(Struct, frozen=True, kw_only=True, rename=dotted):
    """The settings of a group. Keys that it does not set come from the brokers (GROUP_LIMITS). Durations are in
    milliseconds.
    """

    consumer_heartbeat_interval_ms: Annotated[
        int, Meta(ge=1, le=INT32_MAX, description="How often the members of this KIP-848 group send a heartbeat.")
    ] = 5_000
    consumer_session_timeout_ms: Annotated[
        int,
        Meta(ge=1, le=INT32_MAX, description="A member of this KIP-848 group that is silent for this long is removed."),
    ] = 45_000


class GroupSettingLimits(NamedTuple):
    """The broker keys of the default, the minimum and the maximum."""

    default: str
    minimum: str
    maximum: str


GROUP_KEYS = types.MappingProxyType(definitions(GroupConfig))
HEARTBEAT, SESSION = "consumer.heartbeat.interval.ms", "consumer.session.timeout.ms"
GROUP_LIMITS = types.MappingProxyType(
    {
        HEARTBEAT: GroupSettingLimits(
            "group.consumer.heartbeat.interval.ms",
            "group.consumer.min.heartbeat.interval.ms",
            "group.consumer.max.heartbeat.interval.ms",
        ),
        SESSION: GroupSettingLimits(
            "group.consumer.session.timeout.ms",
            "group.consumer.min.session.timeout.ms",
            "group.consumer.max.session.timeout.ms",
        ),
    }
)


def check_group(resource: ConfigResource, values: Mapping[str, str], layers: ConfigLayers) -> None:
    """Validate all values that are set on a group. Raises InvalidConfigError, InvalidRequestError."""
    if not resource.name:
        raise InvalidRequestError("there are no settings for all groups here: set group.consumer.* on the brokers")
    for key, text in values.items():
        value = lookup(GROUP_KEYS, key, "group").parse(text)
        limits = GROUP_LIMITS[key]
        minimum, maximum = broker_value(layers, limits.minimum), broker_value(layers, limits.maximum)
        if not minimum <= value <= maximum:
            raise InvalidConfigError(
                f"{key}={value}: must be between {limits.minimum}={minimum} and {limits.maximum}={maximum}"
            )
    heartbeat, session = group_value(values, layers, HEARTBEAT), group_value(values, layers, SESSION)
    if session <= heartbeat:
        raise InvalidConfigError(f"{SESSION} of {session} must be more than {HEARTBEAT}, which is {heartbeat}")


def describe_group(values: Mapping[str, str], layers: ConfigLayers) -> list[EffectiveValue]:
    """Return every key of a group with its value and source; `values` are the group's own."""
    described = []
    for key, definition in GROUP_KEYS.items():
        own = (Synonym(key, values[key], ConfigSource.GROUP),) if key in values else ()
        places = own + layers.broker_synonyms(GROUP_LIMITS[key].default)
        described.append(
            EffectiveValue(key, places[0].value, places[0].source, definition.documentation, synonyms=places)
        )
    return described


def group_value(values: Mapping[str, str], layers: ConfigLayers, key: str) -> int:
    """Return a group's effective value, within the present limits."""
    limits = GROUP_LIMITS[key]
    text = values.get(key)
    value: int = broker_value(layers, limits.default) if text is None else GROUP_KEYS[key].parse(text)
    minimum, maximum = broker_value(layers, limits.minimum), broker_value(layers, limits.maximum)
    return int(max(minimum, min(value, maximum)))
