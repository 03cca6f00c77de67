"""Sets and removes configuration values. If a change affects elections, they follow in the same log entry."""

from collections.abc import Iterator, Mapping

from msgspec import structs

from ottla.kraft.metadata.client_metrics import CLIENT_METRICS_KEYS, check_client_metrics
from ottla.kraft.metadata.cluster_defaults import DEFAULTS_KEY, KAFKA, OTTLA
from ottla.kraft.metadata.config_definitions import (
    BROKER_KEYS,
    KAFKA_TOPIC_KEYS,
    SAFETY_KEYS,
    TOPIC_KEYS,
    TOPIC_SYNONYMS,
)
from ottla.kraft.metadata.config_engine import as_text
from ottla.kraft.metadata.draft import ControllerResult, Draft
from ottla.kraft.metadata.effective_config import check, check_finished_retention, check_together, topic_resource
from ottla.kraft.metadata.errors import InvalidConfigError, InvalidRequestError, MetadataError, Refusal
from ottla.kraft.metadata.group_config import GROUP_KEYS, PULL_KEYS, check_group
from ottla.kraft.metadata.kafka_settings import is_ignored, is_ignored_for_topics
from ottla.kraft.metadata.records import CLUSTER, Config, ConfigResource, ResourceType
from ottla.kraft.metadata.remote_changes import check_store_is_unused
from ottla.kraft.metadata.remote_config import URL_KEY
from ottla.kraft.metadata.replies import AlteredConfig, ConfigsAltered, Reply, TopicsCreated
from ottla.kraft.metadata.requests import AlterConfigs, ConfigChange, ControllerRequest, CreateTopics
from ottla.kraft.metadata.required_level import require_level

_ELECTION_KEYS = frozenset([*SAFETY_KEYS, *(TOPIC_SYNONYMS[key] for key in SAFETY_KEYS)])


def normalised(resource: ConfigResource, values: Mapping[str, str]) -> dict[str, str]:
    """Return the values of a topic or broker as they are stored.

    Ignored settings of Kafka are left out. Raises InvalidConfigError naming the key, the value and what is allowed.
    """
    return {
        key: check(resource, key, value).normalised(value)
        for key, value in values.items()
        if not _is_ignored(resource, key, value)
    }


def _is_ignored(resource: ConfigResource, key: str, value: str) -> bool:
    return is_ignored_for_topics(key, value) if resource.type == ResourceType.TOPIC else is_ignored(key, value)


def alter_configs(draft: Draft, request: AlterConfigs) -> ControllerResult:
    """Set and remove values; each resource succeeds or fails by itself. With validate_only nothing is changed."""
    altered = []
    for change in request.changes:
        try:
            _alter(draft, change)
            altered.append(AlteredConfig())
        except MetadataError as error:
            altered.append(AlteredConfig(refusal=Refusal.of(error)))
    reply = ConfigsAltered(changes=tuple(altered))
    return ControllerResult([], reply) if request.validate_only else draft.result(reply)


def accepted_without_effect(request: ControllerRequest, reply: Reply) -> set[str]:
    """Return the keys of Kafka without meaning here that a request has set."""
    return {
        key
        for resource, key, value in _accepted_values(request, reply)
        if key in KAFKA_TOPIC_KEYS or _is_ignored(resource, key, value)
    }


def lowered_values(request: ControllerRequest, reply: Reply) -> dict[ConfigResource, str]:
    """Return a sentence for each resource on which a request has set a value above the maximum."""
    return {
        resource: lowering
        for resource, key, value in _accepted_values(request, reply)
        if (definition := TOPIC_KEYS.get(key) or BROKER_KEYS.get(key)) and (lowering := definition.lowering(value))
    }


def _accepted_values(request: ControllerRequest, reply: Reply) -> Iterator[tuple[ConfigResource, str, str]]:
    """Yield the resource, key and value of each setting of a topic or broker that a request has set."""
    if isinstance(request, CreateTopics) and isinstance(reply, TopicsCreated) and not request.validate_only:
        for topic, created in zip(request.topics, reply.topics, strict=True):
            if created.refusal is None:
                yield from ((topic_resource(topic.name), key, value) for key, value in topic.configs.items())
    elif isinstance(request, AlterConfigs) and isinstance(reply, ConfigsAltered) and not request.validate_only:
        for change, altered in zip(request.changes, reply.changes, strict=True):
            if altered.refusal is None and change.resource.type in (ResourceType.TOPIC, ResourceType.BROKER):
                yield from ((change.resource, key, value) for key, value in change.set.items())


def _alter(draft: Draft, change: ConfigChange) -> None:
    resource = change.resource
    _check_resource(draft, resource)
    both = sorted(change.set.keys() & set(change.unset))
    if both:
        raise InvalidConfigError(f"{', '.join(both)} cannot be set and unset in one change")
    old = draft.delta.config(resource)
    values = _values(draft, change, old)
    changed = {key: value for key, value in values.items() if old.get(key) != value}
    if DEFAULTS_KEY in changed and changed[DEFAULTS_KEY] is None:
        raise InvalidConfigError(f"{DEFAULTS_KEY} cannot be unset: set it to {OTTLA} or {KAFKA}")
    removes_store = old.get(URL_KEY) and URL_KEY in changed and not changed[URL_KEY]
    if removes_store:
        check_store_is_unused(draft.image)
    for key, value in changed.items():
        draft.emit(Config(resource_type=resource.type, name=resource.name, key=key, value=value))
    if changed.keys() & _ELECTION_KEYS:
        _apply_to_partitions(draft, resource)


def _values(draft: Draft, change: ConfigChange, old: Mapping[str, str]) -> dict[str, str | None]:
    """Return the new value of each key; None removes it."""
    resource = change.resource
    if resource.type in (ResourceType.TOPIC, ResourceType.BROKER):
        for key in change.unset:
            if not _is_ignored(resource, key, ""):
                check(resource, key, None)
        parsed = normalised(resource, change.set)
        after = {key: value for key, value in old.items() if key not in change.unset} | parsed
        config_layers = draft.config_layers()
        if resource.type == ResourceType.TOPIC:
            check_together(layers := structs.replace(config_layers, topic=after))
            check_finished_retention(resource.name, layers, draft.delta.metadata_level)
        elif resource == CLUSTER:
            check_together(structs.replace(config_layers, cluster=after))
        return {**parsed, **dict.fromkeys(change.unset)}
    after = {key: value for key, value in old.items() if key not in change.unset}
    after |= change.set
    if resource.type == ResourceType.GROUP:
        check_group(resource, after, draft.config_layers())
        for key in PULL_KEYS:
            if key in change.set:
                require_level(draft.delta.metadata_level, key)
        keys = GROUP_KEYS
    else:
        check_client_metrics(resource, after)
        keys = CLIENT_METRICS_KEYS
    parsed = {key: as_text(keys[key].parse(value)) for key, value in change.set.items()}
    return {**parsed, **dict.fromkeys(change.unset)}


def _check_resource(draft: Draft, resource: ConfigResource) -> None:
    if resource.type == ResourceType.TOPIC:
        draft.known_topic(resource.name)
    elif resource.type != ResourceType.BROKER:
        return
    elif resource != CLUSTER and not (resource.name.isascii() and resource.name.isdigit()):
        raise InvalidRequestError(
            f"{resource.name!r} is not a broker: give a node id in digits, or an empty name for all brokers"
        )


def _apply_to_partitions(draft: Draft, resource: ConfigResource) -> None:
    """Apply a changed setting to the partitions that it affects.

    A smaller min ISR lets the high watermark advance again, which clears ELRs (KIP-966) and may complete a
    reassignment.
    """
    changed_topic_id = draft.delta.topic_id(resource.name) if resource.name else None
    for topic_id, number, partition in draft.partitions():
        if (partition.waits or partition.reassigning) and changed_topic_id in (None, topic_id):
            draft.change(topic_id, number, partition)
