"""Finds the brokers in a consumer's rack when consumers may read from followers (KIP-392)."""

from collections.abc import Callable, Mapping

from ottla.cluster.listeners.kafka.addresses import kafka_endpoint
from ottla.kraft.metadata.effective_config import broker_value, config_layers
from ottla.kraft.metadata_cache import Metadata


class Racks:
    """Finds a replica near a consumer (KIP-392). `static` is the node's startup configuration as text by key."""

    def __init__(
        self,
        node_id: int,
        metadata: Metadata,
        static: Mapping[str, str],
        is_healthy: Callable[[int], bool] = lambda _: True,
    ) -> None:
        self._is_healthy = is_healthy
        self._node_id = node_id
        self._metadata = metadata
        self._static = static
        self._configs: object = None
        self._is_rack_aware = False

    def near(self, rack: str, listener: str) -> Callable[[int], bool] | None:
        """Return a function that checks whether a node is in the rack, healthy and reachable; None if consumers must
        read from the leader.
        """
        image = self._metadata.image
        if image.configs is not self._configs:
            self._configs = image.configs
            layers = config_layers(image, node_id=self._node_id, static=self._static)
            self._is_rack_aware = broker_value(layers, "replica.selector.class") != "none"
        if not self._is_rack_aware:
            return None

        def is_near(node_id: int) -> bool:
            broker = image.brokers.get(node_id)
            return (
                broker is not None
                and broker.rack == rack
                and broker.eligible
                and (node_id == self._node_id or self._is_healthy(node_id))
                and kafka_endpoint(image, node_id, listener) is not None
            )

        return is_near
