"""When a node says that it is not ready, in virtual time."""

import asyncio

import pytest

from ottla.cluster.failover.readiness import Readiness
from ottla.simulator.cluster import SimCluster, until

pytestmark = pytest.mark.virtual_time

SESSION_S = 1.3


def _reason(readiness: Readiness, name: str) -> str:
    return next(check.reason for check in readiness.checks() if check.name == name)


async def test_the_last_of_three_nodes_is_not_ready_within_two_sessions() -> None:
    cluster = SimCluster(5, 3)
    cluster.start_all()
    await until(lambda: len(cluster.brokers()) == 3, 10, "three brokers")
    last = cluster.brokers()[2].readiness
    assert _reason(last, "lease").startswith("not in the cluster yet: ")
    assert _reason(last, "listeners")
    last.opened()
    await until(lambda: not last.reason, 20, "readiness")
    await until(lambda: cluster.is_whole() and cluster.brokers()[2].joiner.enrolled.is_set(), 20, "three voters")
    for node in cluster.nodes[:2]:
        await node.kill()
    await until(lambda: last.reason, 2 * SESSION_S, "the end of readiness")
    await until(lambda: "nodes 1 and 2 do not answer" in last.reason, 5, "who is missing")
    assert not _reason(last, "stopping")
    cluster.node(1).start()
    await until(lambda: not last.reason, 30, "readiness again")
    last.stopping()
    assert last.reason == "the node was asked to stop"
    await cluster.stop()


async def test_a_node_that_waits_for_others_says_for_whom() -> None:
    cluster = SimCluster(9, 3)
    cluster.node(1).start()
    await until(lambda: len(cluster.brokers()) == 1, 10, "the broker")
    alone = cluster.brokers()[0].readiness
    await until(lambda: "is waiting for nodes 2 and 3" in alone.reason, 20, "the reason")
    cluster.start_all()
    alone.opened()
    await until(lambda: not alone.reason, 20, "readiness")
    await cluster.stop()


async def test_a_broker_that_is_fenced_is_not_ready() -> None:
    """The broker's lease still holds, because the controller still gets its heartbeats."""

    cluster = SimCluster(7, 3)
    cluster.start_all()
    await until(lambda: len(cluster.brokers()) == 3, 10, "three brokers")
    broker = cluster.brokers()[1]
    readiness = broker.readiness
    readiness.opened()
    await until(lambda: not readiness.reason, 20, "readiness")
    broker.lease.give_up()
    await until(lambda: readiness.reason.startswith("fenced"), 10, "the end of readiness")
    assert broker.lease.holds
    await asyncio.sleep(5)
    assert readiness.reason.startswith("fenced")
    await cluster.stop()
