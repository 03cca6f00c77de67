"""The parts of a broker that object storage uses."""

import random
from collections.abc import Callable
from typing import Any, NamedTuple

from ottla.cluster.failover.controller_client import ControllerClient
from ottla.cluster.object_storage.keys import logs_folder
from ottla.cluster.replication.housekeeping import Housekeeping
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.cluster.settings.dynamic_config import DynamicConfig
from ottla.cluster.settings.node_config import NodeConfig
from ottla.cluster.transactions.coordinators import TransactionCoordinators
from ottla.common.clock import Clock
from ottla.kraft.driver import RaftDriver
from ottla.kraft.metadata.effective_config import store_url
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.kraft.metadata.remote_config import URL_KEY
from ottla.kraft.metadata.remote_log import ObjectChain
from ottla.kraft.metadata_cache import Metadata
from ottla.kraft.quorum_controller import QuorumController
from ottla.object_store.store import ObjectStore
from ottla.storage.disk import Disk


class StorageDependencies(NamedTuple):
    """Gives the jobs of object storage access to their node."""

    config: NodeConfig
    metadata: Metadata
    replicas: ReplicaManager
    housekeeping: Housekeeping
    driver: RaftDriver
    controller: QuorumController
    controller_client: ControllerClient
    transactions: TransactionCoordinators
    clock: Clock
    rng: random.Random
    disk: Disk
    """Runs long computations in its threads."""
    open_store: Callable[[str], ObjectStore] | None
    """Replaces real buckets and folders, unless it is None."""

    @property
    def url(self) -> str:
        """The cluster's object store, or ""."""
        return store_url(self.metadata.image)

    @property
    def cluster_id(self) -> str:
        """The id under which this cluster writes and deletes objects."""
        return self.metadata.image.cluster_id

    def require_url(self) -> str:
        """Return the cluster's object store. Raises InvalidRequestError."""
        if not self.url:
            raise InvalidRequestError(f"this cluster has no object store: set {URL_KEY} (docs/operations/backups.md)")
        return self.url

    def setting(self, key: str) -> Any:
        """Return the current value of a broker key."""
        return DynamicConfig(self.config.node_id, self.metadata, self.config.static).value(key)

    def owns(self, chain: ObjectChain) -> bool:
        """Return False for the objects of a restore's source, and those in the cluster's previous store."""
        return not chain.url or (chain.url == self.url and self.has_written(chain))

    def has_written(self, chain: ObjectChain) -> bool:
        """Return whether this cluster has uploaded a chain, to any store."""
        return chain.folder.startswith(f"{logs_folder(self.cluster_id)}/")

    def trusted_wall_ms(self) -> int:
        """Return the time by which things expire. Without a trusted clock it is 0, so that nothing counts as old."""
        now_ms, may_delete = self.housekeeping.read_clock()
        return now_ms if may_delete else 0

    def random_name(self) -> str:
        """Return a part of a key that no other node chooses."""
        return self.rng.randbytes(8).hex()
