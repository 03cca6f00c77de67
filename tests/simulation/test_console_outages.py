"""The console shows a time without a majority as an outage, and nothing else."""

import asyncio
from itertools import permutations

import pytest

from ottla.cluster.console.events.event_recorder import EventRecorder
from ottla.cluster.console.events.quorum_outages import find_outages
from ottla.simulator.cluster import SimCluster
from tests.simulation.brokers import controller_id

pytestmark = pytest.mark.virtual_time

AWAY_S = 8


class WatchedCluster(SimCluster):
    def __init__(self):
        super().__init__(1)
        self.recorders = {}
        self.on_opened.add(lambda broker: self.recorders.update({broker.node_id: EventRecorder(broker)}))

    def outages(self, answering):
        roles = [event for node in answering for event in self.recorders[node].buffer.events_by_time(["quorum_role"])]
        lease_ms = self.config(self.node(1)).broker_session_timeout_ms
        return find_outages(sorted(roles, key=lambda event: event.time_ms), lease_ms, self.wall_ms(), answering)

    async def take_away(self, fault, node):
        if fault == "isolate":
            for link in permutations(self.ids, 2):
                if node in link:
                    self.cut(*link)
        else:
            await self.perform(fault, node)

    async def bring_back(self):
        self.heal_all()
        self.start_all()
        for node in self.ids:
            self.resume(node)
        await asyncio.sleep(4)


@pytest.mark.parametrize("fault", ["pause", "isolate", "kill"])
async def test_an_outage_lasts_from_the_loss_of_the_majority_until_a_controller_serves(fault):
    cluster = WatchedCluster()
    await cluster.found()
    for with_leader in (False, True):
        await asyncio.sleep(2)
        earlier = cluster.outages(cluster.ids)
        first, second, survivor = sorted(cluster.ids, key=lambda node: (node == controller_id(cluster)) != with_leader)
        # One follower is away long before, which is no outage.
        await cluster.take_away(fault, second)
        await asyncio.sleep(3)
        lost_ms = cluster.wall_ms()
        await cluster.take_away(fault, first)
        await asyncio.sleep(AWAY_S)
        lasting = cluster.outages([survivor])[0]
        assert (lasting.began_ms, lasting.ended_ms) == (pytest.approx(lost_ms, abs=600), None)
        await cluster.bring_back()
        outage, *others = cluster.outages(cluster.ids)
        assert (outage.began_ms, outage.leader) == (pytest.approx(lost_ms, abs=600), controller_id(cluster))
        assert 0 <= outage.ended_ms - (lost_ms + AWAY_S * 1000) < 3000
        assert len(others) <= len(earlier)
    await cluster.stop()


async def test_a_node_that_was_cut_off_and_a_failover_are_no_outage():
    cluster = WatchedCluster()
    await cluster.found()
    await asyncio.sleep(2)
    leader = controller_id(cluster)
    await cluster.take_away("isolate", leader % 3 + 1)
    await asyncio.sleep(AWAY_S)
    assert cluster.outages(cluster.ids) == []
    await cluster.bring_back()
    await cluster.kill(leader)
    await cluster.bring_back()
    assert cluster.outages(cluster.ids) == []
    await cluster.stop()
