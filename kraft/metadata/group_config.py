"""Settings of a single group. Those of KIP-848 groups and share groups lie within the brokers' limits."""

import types
from collections.abc import Mapping
from typing import Any, NamedTuple

from ottla.kraft.metadata.config_definitions import GroupConfig
from ottla.kraft.metadata.config_engine import KEY_LENGTH_MAX, definitions, lookup
from ottla.kraft.metadata.effective_config import ConfigLayers, ConfigSource, EffectiveValue, Synonym, broker_value
from ottla.kraft.metadata.errors import InvalidConfigError, InvalidRequestError
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.kafka_settings import NO_DEAD_LETTERS
from ottla.kraft.metadata.records import ConfigResource, ResourceType
from ottla.kraft.metadata.share_config import ShareSettings


class GroupSettingLimits(NamedTuple):
    """The broker keys of the default, the minimum and the maximum."""

    default: str
    minimum: str
    maximum: str


GROUP_KEYS = types.MappingProxyType(definitions(GroupConfig))
HEARTBEAT, SESSION = "consumer.heartbeat.interval.ms", "consumer.session.timeout.ms"
SHARE_GROUP_KEYS = tuple(key for key in GROUP_KEYS if key.startswith("share."))
DEAD_LETTER_PREFIX = "errors.deadletterqueue."
PULL_KEYS = RATE_KEY, IN_PROGRESS_KEY = "max.deliveries.per.second", "max.in.progress"


class PullLimits(NamedTuple):
    """What all workers of Pull may get together, in the order of PULL_KEYS. None is no limit."""

    per_second: int | None = None
    in_progress: int | None = None


NO_LIMITS = PullLimits()


def parse_limits(values: Mapping[str, str]) -> PullLimits:
    """Return the limits among a group's own settings. Raises InvalidConfigError."""
    numbers = (GROUP_KEYS[key].parse(values[key]) if key in values else -1 for key in PULL_KEYS)
    return PullLimits._make(number if number > 0 else None for number in numbers)


def limits_of(image: MetadataImage, group: str) -> PullLimits:
    """Return a group's limits."""
    values = image.config(ConfigResource(ResourceType.GROUP, group))
    return parse_limits(values) if values else NO_LIMITS


def _limits(key: str) -> GroupSettingLimits:
    protocol, _, name = key.partition(".")
    return GroupSettingLimits(f"group.{key}", f"group.{protocol}.min.{name}", f"group.{protocol}.max.{name}")


GROUP_LIMITS = types.MappingProxyType(
    {
        key: _limits(key)
        for key, definition in GROUP_KEYS.items()
        if definition.maximum is not None and key not in PULL_KEYS
    }
)
"""The broker keys for each number. The other settings have no default on the brokers."""


def check_group(resource: ConfigResource, values: Mapping[str, str], layers: ConfigLayers) -> None:
    """Validate all values that are set on a group. Raises InvalidConfigError, InvalidRequestError."""
    if not resource.name:
        raise InvalidRequestError(
            "there are no settings for all groups here: set group.consumer.* or group.share.* on the brokers"
        )
    for key, text in values.items():
        if key.startswith(DEAD_LETTER_PREFIX):
            raise InvalidConfigError(f"{key[:KEY_LENGTH_MAX]}: {NO_DEAD_LETTERS}")
        value = lookup(GROUP_KEYS, key, "group").parse(text)
        if key in PULL_KEYS and not value:
            raise InvalidConfigError(
                f"{key}=0: use at least 1, or -1 for no limit; to hand out nothing, pause the group"
            )
        if (limits := GROUP_LIMITS.get(key)) is not None:
            minimum, maximum = broker_value(layers, limits.minimum), broker_value(layers, limits.maximum)
            if not minimum <= value <= maximum:
                raise InvalidConfigError(
                    f"{key}={value}: must be between {limits.minimum}={minimum} and {limits.maximum}={maximum}"
                )
    for protocol in ("consumer", "share"):
        heartbeat_key, session_key = f"{protocol}.heartbeat.interval.ms", f"{protocol}.session.timeout.ms"
        heartbeat, session = group_value(values, layers, heartbeat_key), group_value(values, layers, session_key)
        if session <= heartbeat:
            raise InvalidConfigError(
                f"{session_key} of {session} must be more than {heartbeat_key}, which is {heartbeat}"
            )


def describe_group(values: Mapping[str, str], layers: ConfigLayers) -> list[EffectiveValue]:
    """Return every key of a group with its value and source; `values` are the group's own."""
    described = []
    for key, definition in GROUP_KEYS.items():
        own = (Synonym(key, values[key], ConfigSource.GROUP),) if key in values else ()
        default = (Synonym(key, layers.default(definition), ConfigSource.DEFAULT),)
        places = own + (layers.broker_synonyms(GROUP_LIMITS[key].default) if key in GROUP_LIMITS else default)
        described.append(
            EffectiveValue(key, places[0].value, places[0].source, definition.documentation, synonyms=places)
        )
    return described


def group_value(values: Mapping[str, str], layers: ConfigLayers, key: str) -> Any:
    """Return a group's effective value, within the present limits."""
    definition, limits, text = GROUP_KEYS[key], GROUP_LIMITS.get(key), values.get(key)
    if limits is None:
        return definition.parse(layers.default(definition) if text is None else text)
    value = broker_value(layers, limits.default) if text is None else definition.parse(text)
    return max(broker_value(layers, limits.minimum), min(value, broker_value(layers, limits.maximum)))


def share_settings(values: Mapping[str, str], layers: ConfigLayers) -> ShareSettings:
    """Return the effective settings of a share group; `values` are its own."""
    return ShareSettings._make(
        [*(group_value(values, layers, key) for key in SHARE_GROUP_KEYS), layers.has_ottla_defaults]
    )
