"""The effective settings of a node, from the cluster's metadata and its startup configuration."""

from collections.abc import Mapping
from typing import Any

from ottla.kraft.metadata.effective_config import broker_value, config_layers
from ottla.kraft.metadata_cache import Metadata


class DynamicConfig:
    """Looks up a node's current settings: most of them may change while it runs."""

    def __init__(self, node_id: int, metadata: Metadata, static: Mapping[str, str]) -> None:
        self._node_id = node_id
        self._metadata = metadata
        self._static = static

    def value(self, key: str) -> Any:
        """Return the current value of a broker key."""
        layers = config_layers(self._metadata.image, node_id=self._node_id, static=self._static)
        return broker_value(layers, key)
