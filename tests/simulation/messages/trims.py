"""Trims the finished jobs of a topic on simulated brokers."""

from ottla.client.admin import Admin
from ottla.client.channels import CHANNELS
from ottla.client.maintenance.trimming import FINISHED, trim_topic
from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import SimCluster
from tests.simulation.brokers import TOPIC


def admin_of(cluster: SimCluster) -> Admin:
    CHANNELS.set(SimChannels(cluster))
    return Admin(",".join(map(cluster.address, cluster.ids)))


async def trim_finished(admin: Admin) -> list[tuple[int, str]]:
    results = await trim_topic(admin, TOPIC, [], before_offset=FINISHED)
    return [(each.log_start_offset, each.kept_because or each.error.message) for each in results]
