"""The effective configuration with its sources: topic > broker > cluster > static > default, Ottla's or Kafka's.

`static` is a node's configuration at its start (its file, environment, --set), as text by broker key. CLUSTER_ONLY_KEYS
skip the broker and static layers, because all nodes must use the same value. The cluster's first controller writes its
static values of these keys to the log; afterwards only the log counts.
"""

from collections.abc import Mapping
from enum import IntEnum
from typing import Any, NamedTuple

import msgspec
from msgspec import Struct

from ottla.common.formats import LEVEL_9
from ottla.kraft.metadata.cluster_defaults import OTTLA, OWN_DEFAULTS, chosen_defaults
from ottla.kraft.metadata.config_definitions import (
    BROKER_KEYS,
    CLUSTER_ONLY_KEYS,
    FINISHED_KEY,
    TOPIC_KEYS,
    TOPIC_SYNONYMS,
    BrokerConfig,
    TopicConfig,
)
from ottla.kraft.metadata.config_engine import INT64_MAX, Definition, as_text, lookup
from ottla.kraft.metadata.errors import InvalidConfigError
from ottla.kraft.metadata.image import MetadataImage
from ottla.kraft.metadata.kafka_settings import OTHER_SPELLINGS, REFUSED_FOR_TOPICS, refusal_reason
from ottla.kraft.metadata.records import CLUSTER, ConfigResource, ResourceType
from ottla.kraft.metadata.remote_config import TIERED_KEY, URL_KEY
from ottla.kraft.metadata.remote_log import stays_local
from ottla.kraft.metadata.topic_names import (
    AUDIT_TOPIC,
    DELAYS_TOPIC,
    OFFSETS_TOPIC,
    SHARE_STATE_TOPIC,
    TRANSACTIONS_TOPIC,
    is_internal,
)
from ottla.storage.log_config import MAX_MESSAGE_BYTES

NOTHING: Mapping[str, str] = {}
SIZE_KEY = "max.message.bytes"
_DEFAULT_SIZE = TOPIC_KEYS[SIZE_KEY].default_text
_UNCHANGED_BATCHES = {
    "compression.type": "producer",
    "message.timestamp.type": "CreateTime",
    "message.timestamp.after.max.ms": str(INT64_MAX),
    "message.timestamp.before.max.ms": str(INT64_MAX),
}
REQUIRED_SETTINGS: Mapping[str, Mapping[str, str]] = {
    OFFSETS_TOPIC: {**_UNCHANGED_BATCHES, "cleanup.policy": "compact", SIZE_KEY: _DEFAULT_SIZE},
    TRANSACTIONS_TOPIC: {**_UNCHANGED_BATCHES, "cleanup.policy": "compact", SIZE_KEY: _DEFAULT_SIZE},
    SHARE_STATE_TOPIC: {**_UNCHANGED_BATCHES, "cleanup.policy": "compact", SIZE_KEY: _DEFAULT_SIZE},
    DELAYS_TOPIC: {**_UNCHANGED_BATCHES, "cleanup.policy": "compact", SIZE_KEY: str(MAX_MESSAGE_BYTES)},
    AUDIT_TOPIC: {**_UNCHANGED_BATCHES, "cleanup.policy": "delete", SIZE_KEY: _DEFAULT_SIZE},
}
"""The values by topic. They override the topic's own values and the brokers' defaults. The size is a minimum."""


class ConfigSource(IntEnum):
    """The source of an effective value (numbers of ottla.v1.ConfigSource)."""

    TOPIC = 1
    BROKER = 2
    CLUSTER = 3
    STATIC = 4
    DEFAULT = 5
    CLIENT_METRICS = 6
    GROUP = 7


class Synonym(NamedTuple):
    """One place where a value is set, and its key there."""

    key: str
    value: str
    source: ConfigSource


class EffectiveValue(Struct, frozen=True):
    """One key's effective value, as text."""

    key: str
    value: str
    source: ConfigSource
    documentation: str
    read_only: bool = False
    synonyms: tuple[Synonym, ...] = ()
    """All places where it is set, in order of precedence (KIP-226)."""


class ConfigLayers(Struct, frozen=True):
    """The values that are set in each layer, as text; the first has topic keys, the others have broker keys."""

    topic: Mapping[str, str] = NOTHING
    broker: Mapping[str, str] = NOTHING
    cluster: Mapping[str, str] = NOTHING
    static: Mapping[str, str] = NOTHING

    @property
    def has_ottla_defaults(self) -> bool:
        """Whether the cluster has chosen Ottla's defaults."""
        return chosen_defaults(self.cluster) == OTTLA

    def default(self, definition: Definition) -> str:
        """Return the text of a broker's or a group's key that is set nowhere."""
        if definition.key in OWN_DEFAULTS and self.has_ottla_defaults:
            return OWN_DEFAULTS[definition.key]
        return definition.default_text

    def topic_value(self, key: str) -> tuple[str, ConfigSource]:
        """Return a topic key's effective text and its source."""
        if key in self.topic:
            return self.topic[key], ConfigSource.TOPIC
        if key not in TOPIC_SYNONYMS:
            return TOPIC_KEYS[key].default_text, ConfigSource.DEFAULT
        return self.broker_value(TOPIC_SYNONYMS[key])

    def broker_value(self, key: str) -> tuple[str, ConfigSource]:
        """Return a broker key's effective text and its source."""
        if key in self.broker and key not in CLUSTER_ONLY_KEYS:
            return self.broker[key], ConfigSource.BROKER
        if key in self.cluster:
            return self.cluster[key], ConfigSource.CLUSTER
        if key in self.static and key not in CLUSTER_ONLY_KEYS:
            return self.static[key], ConfigSource.STATIC
        return self.default(BROKER_KEYS[key]), ConfigSource.DEFAULT

    def topic_synonyms(self, key: str) -> tuple[Synonym, ...]:
        """Return all places where a topic key's value is set, in order of precedence."""
        own = (Synonym(key, self.topic[key], ConfigSource.TOPIC),) if key in self.topic else ()
        return own + (self.broker_synonyms(TOPIC_SYNONYMS[key]) if key in TOPIC_SYNONYMS else ())

    def broker_synonyms(self, key: str) -> tuple[Synonym, ...]:
        """Return all places where a broker key's value is set, in order of precedence."""
        places = (
            (self.broker, ConfigSource.BROKER),
            (self.cluster, ConfigSource.CLUSTER),
            (self.static, ConfigSource.STATIC),
        )
        set_ = tuple(Synonym(key, values[key], source) for values, source in places if key in values)
        return (*set_, Synonym(key, self.default(BROKER_KEYS[key]), ConfigSource.DEFAULT))


def config_layers(
    image: MetadataImage, *, topic: str | None = None, node_id: int | None = None, static: Mapping[str, str] = NOTHING
) -> ConfigLayers:
    """Return the configuration layers of `image` for a topic, as seen by a node."""
    layers = ConfigLayers(
        NOTHING if topic is None else image.config(topic_resource(topic)),
        NOTHING if node_id is None else image.config(broker_resource(node_id)),
        image.cluster_config,
        static,
    )
    return layers if topic is None else with_required_settings(layers, topic)


def with_required_settings(layers: ConfigLayers, topic: str) -> ConfigLayers:
    """Return the layers with the values that an internal topic requires."""
    if topic not in REQUIRED_SETTINGS:
        return layers
    overrides = {
        key: value
        for key, value in REQUIRED_SETTINGS[topic].items()
        if not is_sufficient(topic, key, layers.topic_value(key)[0])
    }
    return msgspec.structs.replace(layers, topic={**layers.topic, **overrides})


def topic_resource(name: str) -> ConfigResource:
    """Return the resource of a topic."""
    return ConfigResource(ResourceType.TOPIC, name)


def broker_resource(node_id: int) -> ConfigResource:
    """Return the resource of one broker."""
    return ConfigResource(ResourceType.BROKER, str(node_id))


def topic_config(layers: ConfigLayers) -> TopicConfig:
    """Return a topic's effective configuration, typed."""
    texts = {key: layers.topic_value(key)[0] for key in TOPIC_KEYS}
    return msgspec.convert(texts | {SIZE_KEY: topic_value(layers, SIZE_KEY)}, TopicConfig, strict=False)


def broker_config(layers: ConfigLayers) -> BrokerConfig:
    """Return a broker's effective configuration, typed; the defaults of topics are read through `topic_config`."""
    own = [field.encode_name for field in msgspec.structs.fields(BrokerConfig)]
    return msgspec.convert({key: layers.broker_value(key)[0] for key in own}, BrokerConfig, strict=False)


def topic_value(layers: ConfigLayers, key: str) -> Any:
    """Return one topic key's effective value, typed."""
    return TOPIC_KEYS[key].parse(layers.topic_value(key)[0])


def broker_value(layers: ConfigLayers, key: str) -> Any:
    """Return one broker key's effective value, typed."""
    return BROKER_KEYS[key].parse(layers.broker_value(key)[0])


def describe_topic(layers: ConfigLayers) -> list[EffectiveValue]:
    """Return every key of a topic with its value and source."""
    return [
        EffectiveValue(key, *layers.topic_value(key), definition.documentation, synonyms=layers.topic_synonyms(key))
        for key, definition in TOPIC_KEYS.items()
    ]


def describe_broker(layers: ConfigLayers) -> list[EffectiveValue]:
    """Return every dynamic key of a broker with its value and source."""
    return [
        EffectiveValue(key, *layers.broker_value(key), definition.documentation, synonyms=layers.broker_synonyms(key))
        for key, definition in BROKER_KEYS.items()
    ]


def check(resource: ConfigResource, key: str, value: str | None) -> Definition:
    """Check that `key=value` (None: remove) may be set on a resource. Raises InvalidConfigError."""
    if resource.type == ResourceType.TOPIC:
        if reason := refusal_reason(key, REFUSED_FOR_TOPICS):
            raise InvalidConfigError(f"{key}={value!r} is not supported: {reason}")
        definition = _topic_definition(key)
        if value is not None and resource.name in REQUIRED_SETTINGS:
            check_sufficient(resource.name, key, as_text(definition.parse(value)))
        if key == TIERED_KEY and value is not None and definition.parse(value) and stays_local(resource.name, ""):
            raise InvalidConfigError(
                f"{key}={value!r}: internal topics, retry logs and dead letters are backed up, but stay on the disks"
            )
    else:
        if reason := refusal_reason(key):
            raise InvalidConfigError(f"{key} is not supported: {reason}")
        if key in OTHER_SPELLINGS:
            canonical_key = OTHER_SPELLINGS[key]
            advice = f"; set {canonical_key} to the same time in milliseconds" if canonical_key in BROKER_KEYS else ""
            raise InvalidConfigError(f"{key} can be set only when a node starts{advice}")
        definition = lookup(BROKER_KEYS, key, "broker")
        if resource != CLUSTER and key in CLUSTER_ONLY_KEYS:
            raise InvalidConfigError(
                f"{key} applies to the whole cluster and cannot be set on broker {resource.name}; set it on all "
                "brokers (an empty broker name)"
            )
    if value is not None:
        definition.parse(value)
    return definition


def _topic_definition(key: str) -> Definition:
    for topic_key, broker_key in TOPIC_SYNONYMS.items():
        if key == broker_key != topic_key:
            raise InvalidConfigError(f"unknown topic configuration {key!r}; did you mean {topic_key!r}?")
    return lookup(TOPIC_KEYS, key, "topic")


def check_together(layers: ConfigLayers) -> None:
    """Check that a topic's values are compatible. Raises InvalidConfigError."""
    min_ms, max_ms = (topic_value(layers, f"{bound}.compaction.lag.ms") for bound in ("min", "max"))
    if min_ms > max_ms:
        raise InvalidConfigError(
            f"min.compaction.lag.ms={min_ms} exceeds max.compaction.lag.ms={max_ms}: records would have to be "
            "compacted before that is allowed"
        )
    if topic_value(layers, TIERED_KEY):
        _check_tiered(layers)


def check_finished_retention(topic: str, layers: ConfigLayers, metadata_level: int) -> None:
    """Check that a topic may have its `retention.finished.ms`. Raises InvalidConfigError."""
    if FINISHED_KEY in layers.topic and metadata_level < LEVEL_9:
        raise InvalidConfigError(
            f"{FINISHED_KEY} needs metadata level 9, but the cluster has {metadata_level}: see "
            "docs/operations/upgrades.md"
        )
    if topic_value(layers, FINISHED_KEY) < 0:
        return
    if is_internal(topic):
        raise InvalidConfigError(f"{FINISHED_KEY}: {topic} is a group's own topic, whose records no commit finishes")
    if (policy := topic_value(layers, "cleanup.policy")) != "delete":
        raise InvalidConfigError(
            f"{FINISHED_KEY} is for jobs, so it needs cleanup.policy=delete and not {policy!r}: unset one of them"
        )


def _check_tiered(layers: ConfigLayers) -> None:
    if not broker_value(layers, URL_KEY):
        raise InvalidConfigError(
            f"{TIERED_KEY}=true needs an object store: set {URL_KEY} for the cluster first "
            "(docs/operations/backups.md#tiered-storage)"
        )
    if "compact" in topic_value(layers, "cleanup.policy"):
        raise InvalidConfigError(f"{TIERED_KEY}=true: a compacted topic is backed up, but stays on the disks")
    for key in ("retention.ms", "retention.bytes"):
        local, total = topic_value(layers, f"local.{key}"), topic_value(layers, key)
        if total >= 0 and (local > total or local == -1):
            raise InvalidConfigError(f"local.{key}={local} exceeds {key}={total}, which covers both tiers: lower it")


def store_url(image: MetadataImage) -> str:
    """Return the URL of the cluster's object store, or "" if it has none."""
    return image.cluster_config.get(URL_KEY, "")


def ignored_static(image: MetadataImage, static: Mapping[str, str]) -> list[str]:
    """Return the broker keys in `static` that have no effect, because the metadata log has another value."""
    layers = config_layers(image, static=static)
    return [
        key
        for key in sorted(CLUSTER_ONLY_KEYS & static.keys())
        if broker_value(layers, key) != BROKER_KEYS[key].parse(static[key])
    ]


def is_sufficient(topic: str, key: str, value: str) -> bool:
    """Whether a topic works with this normalised value."""
    required = REQUIRED_SETTINGS.get(topic, {}).get(key)
    return required in (None, value) or (key == SIZE_KEY and int(value) >= int(REQUIRED_SETTINGS[topic][key]))


def check_sufficient(topic: str, key: str, value: str) -> None:
    """Raise InvalidConfigError if the value would make an internal topic unusable."""
    if not is_sufficient(topic, key, value):
        required = f"{'at least ' if key == SIZE_KEY else ''}{REQUIRED_SETTINGS[topic][key]}"
        raise InvalidConfigError(f"{key}={value!r}: the internal topic {topic} works only with {required}")
