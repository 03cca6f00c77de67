"""The identity of a broker process from its start to its end."""

import random
from collections.abc import Mapping
from importlib.metadata import version
from uuid import UUID

from ottla.cluster.settings.endpoints import Endpoint
from ottla.cluster.settings.node_config import NodeConfig
from ottla.kraft.metadata import records
from ottla.kraft.metadata.requests import LostLog, RegisterBrokerRequest
from ottla.kraft.metadata_cache import Metadata
from ottla.storage.log_directory import LogDirectory

VERSION = version("ottla")
"""Read at the start, because an upgrade may replace the package while this process runs."""


class Incarnation:
    """Identifies this broker process. `broker_epoch` comes from the controller's registration; -1 before that."""

    def __init__(
        self,
        config: NodeConfig,
        advertised: Mapping[str, Endpoint],
        directory: LogDirectory,
        folder_id: UUID,
        starts: int,
        metadata: Metadata,
        rng: random.Random,
    ) -> None:
        self.node_id = config.node_id
        self.broker_epoch = -1
        self.lost_logs: tuple[LostLog, ...] = ()
        """The logs that lacked committed records when this process started."""
        self._config = config
        self._advertised = advertised
        self._directory = directory
        self._folder_id = folder_id
        self._starts = starts
        self._metadata = metadata
        self.id = UUID(int=rng.getrandbits(128), version=4)

    @property
    def cluster_id(self) -> str:
        """The id of this node's cluster, from its data directory, its settings or its metadata; "" for a new node."""
        return self._directory.meta.cluster_id or self._config.cluster_id or self._metadata.image.cluster_id

    @property
    def is_pinned(self) -> bool:
        """Whether the setting `cluster.id` names the cluster."""
        return bool(self._config.cluster_id)

    @property
    def metadata_level(self) -> int:
        """The cluster's metadata level as far as this node knows, which chooses the formats that it writes."""
        return self._metadata.image.metadata_level

    def registration(self) -> RegisterBrokerRequest:
        """Return the broker's registration request for the controller."""
        return RegisterBrokerRequest(
            node_id=self.node_id,
            cluster_id=self._directory.meta.cluster_id or self._config.cluster_id,
            incarnation=self.id,
            listeners={
                name: records.BrokerEndpoint(endpoint.host, endpoint.port)
                for name, endpoint in self._advertised.items()
            },
            rack=self._config.broker_rack,
            directory_id=self._folder_id,
            directory_starts=self._starts,
            clean_shutdown=self._directory.was_clean,
            min_metadata_level=records.MIN_METADATA_LEVEL,
            max_metadata_level=records.LATEST_METADATA_LEVEL,
            version=VERSION,
            host=self._config.broker_host,
            lost_logs=self.lost_logs,
            unreadable_logs=tuple(self._directory.failed),
        )
