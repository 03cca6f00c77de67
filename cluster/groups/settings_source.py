"""Reads the group settings from the cluster's configuration."""

from collections.abc import Mapping

from ottla.cluster.groups.settings import ConsumerTimes, GroupSettings, MigrationPolicy
from ottla.kraft.metadata.effective_config import broker_config, config_layers
from ottla.kraft.metadata.group_config import HEARTBEAT, SESSION, SHARE_GROUP_KEYS, group_value, share_settings
from ottla.kraft.metadata.image import Configs, MetadataImage, changed_configs
from ottla.kraft.metadata.records import ResourceType
from ottla.kraft.metadata_cache import Metadata

MINUTE_MS = 60_000


class GroupSettingsSource:
    """Caches the group settings, which are needed for every offset commit, until the configuration changes."""

    def __init__(self, metadata: Metadata, static: Mapping[str, str]) -> None:
        self._metadata = metadata
        self._static = static
        self._read_from: Configs | None = None
        self._settings = GroupSettings()

    def current(self) -> GroupSettings:
        """Return the current settings."""
        image = self._metadata.image
        if image.configs is not self._read_from:
            before, self._read_from = self._read_from, image.configs
            if before is None or self._affects_groups(before, image.configs):
                self._settings = self._read(image)
        return self._settings

    @staticmethod
    def _affects_groups(old: Configs, new: Configs) -> bool:
        changed = changed_configs(old, new)
        return bool(changed[ResourceType.BROKER] or changed[ResourceType.GROUP])

    def _read(self, image: MetadataImage) -> GroupSettings:
        layers = config_layers(image, static=self._static)
        config = broker_config(layers)
        groups = {
            resource.name: values for resource, values in image.configs.items() if resource.type == ResourceType.GROUP
        }
        return GroupSettings(
            min_session_timeout_ms=config.group_min_session_timeout_ms,
            max_session_timeout_ms=config.group_max_session_timeout_ms,
            initial_rebalance_delay_ms=config.group_initial_rebalance_delay_ms,
            max_size=config.group_max_size,
            offset_metadata_max_bytes=config.offset_metadata_max_bytes,
            offsets_retention_ms=config.offsets_retention_minutes * MINUTE_MS,
            consumer_session_timeout_ms=_clamp(
                config.group_consumer_session_timeout_ms,
                config.group_consumer_min_session_timeout_ms,
                config.group_consumer_max_session_timeout_ms,
            ),
            consumer_heartbeat_interval_ms=_clamp(
                config.group_consumer_heartbeat_interval_ms,
                config.group_consumer_min_heartbeat_interval_ms,
                config.group_consumer_max_heartbeat_interval_ms,
            ),
            consumer_max_size=config.group_consumer_max_size,
            consumer_assignors=tuple(config.group_consumer_assignors.split(",")),
            own_times={
                group_id: ConsumerTimes(group_value(values, layers, SESSION), group_value(values, layers, HEARTBEAT))
                for group_id, values in groups.items()
            },
            share_max_size=config.group_share_max_size,
            share_max_sessions=config.group_share_max_share_sessions,
            share_defaults=share_settings({}, layers),
            own_share_settings={
                group_id: share_settings(values, layers)
                for group_id, values in groups.items()
                if not values.keys().isdisjoint(SHARE_GROUP_KEYS)
            },
            consumer_migration_policy=MigrationPolicy(config.group_consumer_migration_policy),
        )


def _clamp(value: int, low: int, high: int) -> int:
    return max(low, min(value, high))
