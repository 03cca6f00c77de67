"""A small simulated cluster for MessagingService."""

from ottla.kraft.metadata.records import LATEST_METADATA_LEVEL
from ottla.simulator.cluster import SimCluster
from tests.simulation.brokers import create_topic
from tests.simulation.groups import create_offsets_topic

SETTLE_S = 120.0
REPLICATED = {"default.replication.factor": "3", "min.insync.replicas": "2"}


async def small_cluster(seed: int, metadata_level: int = LATEST_METADATA_LEVEL) -> SimCluster:
    """Return a cluster with a one-partition topic and the offsets topic."""
    cluster = SimCluster(seed, initial_metadata_level=metadata_level)
    cluster.static |= REPLICATED
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), 1, min_isr=2)
    await create_offsets_topic(cluster)
    return cluster
