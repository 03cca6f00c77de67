"""What a broker needs from outside. The simulator replaces each of these."""

import random
from collections.abc import Callable
from typing import NamedTuple

from ottla.cluster.clocks.cluster_clock import SystemClock
from ottla.cluster.counters import NodeCounters
from ottla.cluster.peers.network import PeerNetwork
from ottla.cluster.replication.checkpoint_choice import RECOVERY_COST_MAX
from ottla.object_store.store import ObjectStore
from ottla.storage.disk import Disk


class BrokerEnvironment(NamedTuple):
    """The external dependencies of a broker, and its counters."""

    disk: Disk
    network: PeerNetwork
    rng: random.Random
    wall_clock: SystemClock
    counters: NodeCounters
    open_store: Callable[[str], ObjectStore] | None = None
    """Replaces real buckets and folders."""
    recovery_cost_max: int = RECOVERY_COST_MAX
    """The simulator lowers it, because its logs are too small to need checkpoints."""
    findings: bytes = b""
    """What the logs of an old cluster say: see `ottla.migrations.findings`."""
