"""Effective topic settings in the form that partition logs use. Pure."""

from collections.abc import Mapping
from typing import NamedTuple

from msgspec import structs

from ottla.kraft.metadata.config_definitions import AS_TOTAL, WEEK_MS
from ottla.kraft.metadata.effective_config import (
    ConfigLayers,
    broker_value,
    config_layers,
    store_url,
    topic_config,
    topic_value,
)
from ottla.kraft.metadata.image import EMPTY_IMAGE, MetadataImage, changed_configs
from ottla.kraft.metadata.records import ResourceType
from ottla.kraft.metadata.remote_config import TIERED_KEY
from ottla.kraft.metadata.topic_roles import TopicRole, role_of, rules_of
from ottla.storage.log_config import INT64_MAX, MAX_BATCH_BYTES, LogConfig


class ReplicaSettings(NamedTuple):
    """The settings of a topic's replicas on this node."""

    log: LogConfig
    min_insync_replicas: int


class TopicSettings:
    """Caches effective settings per topic: computing them for ten thousand partitions takes longer than a lease."""

    def __init__(self, node_id: int, static: Mapping[str, str]) -> None:
        self._node_id = node_id
        self._static = static
        self._image = EMPTY_IMAGE
        self._by_topic: dict[str, ReplicaSettings] = {}

    def of(self, topic: str, image: MetadataImage) -> ReplicaSettings:
        """Return the topic's settings in `image`."""
        self._forget_changed(image)
        settings = self._by_topic.get(topic)
        if settings is None:
            if len(self._by_topic) > len(image.topics_by_name):
                # Drop entries of deleted topics.
                self._by_topic.clear()
            layers = config_layers(image, topic=topic, node_id=self._node_id, static=self._static)
            log = structs.replace(log_config(layers), metadata_level=image.metadata_level)
            rules = rules_of(topic)
            if store_url(image) and rules.is_backed_up:
                log = _with_object_store(log, layers)
            if rules.takes_copies:
                log = structs.replace(log, max_message_bytes=MAX_BATCH_BYTES, message_timestamp_before_max_ms=INT64_MAX)
            settings = self._by_topic[topic] = ReplicaSettings(log, topic_value(layers, "min.insync.replicas"))
        return settings

    def _forget_changed(self, image: MetadataImage) -> None:
        old, self._image = self._image, image
        if old.metadata_level != image.metadata_level:
            self._by_topic.clear()
        if old.configs is image.configs:
            return
        changed = changed_configs(old.configs, image.configs)
        if changed[ResourceType.BROKER]:
            self._by_topic.clear()
        for topic in changed[ResourceType.TOPIC]:
            self._by_topic.pop(topic, None)


def _with_object_store(log: LogConfig, layers: ConfigLayers) -> LogConfig:
    if log.compacts or not topic_value(layers, TIERED_KEY):
        return structs.replace(log, is_backed_up=True)
    local_ms, local_bytes = (topic_value(layers, f"local.retention.{unit}") for unit in ("ms", "bytes"))
    keeps_unfinished = structs.replace(log, retention_finished_ms=-1).keeps_everything
    if layers.has_ottla_defaults and keeps_unfinished and local_ms == AS_TOTAL and local_bytes < 0:
        # Otherwise tiering would never free the disks. The store keeps the records.
        local_ms = WEEK_MS
    return structs.replace(
        log, is_backed_up=True, local_retention_ms=max(local_ms, -1), local_retention_bytes=max(local_bytes, -1)
    )


def grows_without_limit(topic: str, log: LogConfig) -> bool:
    """Return whether a log fills the disk for lack of a retention. A retry log must have none, and trims itself."""
    is_tiered = max(log.local_retention_ms, log.local_retention_bytes) >= 0
    return log.keeps_everything and not is_tiered and role_of(topic) is not TopicRole.RETRY_LOG


def log_config(layers: ConfigLayers) -> LogConfig:
    """Build the log configuration of one replica from the metadata log and this node's configuration file."""
    config = topic_config(layers)
    return LogConfig(
        segment_bytes=config.segment_bytes,
        segment_ms=config.segment_ms,
        index_interval_bytes=config.index_interval_bytes,
        segment_index_bytes=config.segment_index_bytes,
        max_message_bytes=config.max_message_bytes,
        retention_ms=config.retention_ms,
        retention_bytes=max(config.retention_bytes, -1),
        retention_finished_ms=config.retention_finished_ms,
        compression_type=config.compression_type,
        cleanup_policy=("compact,delete" if config.cleanup_policy == "delete,compact" else config.cleanup_policy),
        delete_retention_ms=config.delete_retention_ms,
        min_cleanable_dirty_ratio=config.min_cleanable_dirty_ratio,
        min_compaction_lag_ms=config.min_compaction_lag_ms,
        max_compaction_lag_ms=config.max_compaction_lag_ms,
        message_timestamp_type=config.message_timestamp_type,
        message_timestamp_after_max_ms=config.message_timestamp_after_max_ms,
        message_timestamp_before_max_ms=config.message_timestamp_before_max_ms,
        records_check_enable=config.records_check_enable,
        producer_id_expiration_ms=broker_value(layers, "producer.id.expiration.ms"),
        flush="sync" if config.fsyncs else "os",
    )
