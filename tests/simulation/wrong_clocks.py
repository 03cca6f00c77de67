"""Starts simulated nodes with a wrong clock."""

from ottla.cluster.node.broker import Broker
from ottla.simulator.cluster import until
from tests.simulation.replicated_topic import ReplicatedTopic

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS


async def outage_with_a_wrong_clock(cluster: ReplicatedTopic, days: int) -> None:
    """All nodes lose power. Node 1 returns with a wrong clock, and node 3 stays down, so there is no majority."""
    await cluster.kill(3)
    await cluster.until_in_sync(1, 2)
    await cluster.cut_power(1, 2)
    cluster.node(1).clock_off_ms = days * DAY_MS
    await cluster.start(1, 2)
    await cluster.until_in_sync(1, 2)


async def restart_with_a_wrong_clock(cluster: ReplicatedTopic, days: int) -> Broker:
    """Return node 3 at the first moment of its new life, before it has compared its clock."""
    await cluster.kill(3)
    await cluster.until_in_sync(1, 2)
    node = cluster.node(3)
    node.clock_off_ms = days * DAY_MS
    node.start()
    await until(lambda: node.broker is not None, 5.0, "the start")
    assert not node.broker.clock.is_compared
    return node.broker
