"""The controller refuses proposals while the quorum's leadership is being transferred."""

import asyncio

import pytest

from ottla.cluster.node.broker import Broker
from ottla.kraft.metadata.image import MetadataImage
from ottla.simulator.cluster import SimCluster, until
from tests.simulation.object_storage.backed_up import LIMIT_S
from tests.simulation.replicated_topic import replicated_topic

pytestmark = pytest.mark.virtual_time


def _controller_with_slow_link(cluster: SimCluster) -> tuple[Broker, int]:
    """Return the controller, and a voter to which a transfer takes a while."""
    (controller,) = (broker for broker in cluster.brokers() if broker.controller.active)
    target = min({1, 2, 3} - {controller.node_id})
    cluster.slow_down(controller.node_id, target, 0.1)
    return controller, target


async def test_a_refused_election_is_repeated() -> None:
    async with replicated_topic((4, 5), nodes=5) as cluster:
        await cluster.fill(range(20))
        await cluster.cut_power(4, 5)
        await until(lambda: cluster.registration.leader == -1, LIMIT_S, "no leader")
        controller, target = _controller_with_slow_link(cluster)
        returned = asyncio.Event()

        def note_return(_old: MetadataImage, new: MetadataImage) -> None:
            if new.brokers[4].eligible and new.brokers[5].eligible:
                returned.set()

        controller.metadata.on_change.add(note_return)
        cluster.node(4).start()
        cluster.node(5).start()
        await returned.wait()
        controller.driver.transfer_leadership(target)
        await cluster.until_in_sync()
        assert cluster.node(controller.node_id).alive, cluster.node(controller.node_id).take_outcome()


async def test_a_planned_stop_waits_for_a_transfer_that_is_under_way() -> None:
    async with replicated_topic((1, 2, 3)) as cluster:
        controller, target = _controller_with_slow_link(cluster)
        controller.driver.avoid_as_leaders({target})
        controller.driver.transfer_leadership(target)
        await controller.quorum_port.hand_over()
        assert controller.driver.node.leader_id == target


async def test_a_controller_that_takes_over_again_leaves_its_predecessor_a_full_lease() -> None:
    """The predecessor shortens its own lease only when it is deposed, and would serve although it is fenced."""
    async with replicated_topic((1, 2, 3)) as cluster:
        predecessor, target = _controller_with_slow_link(cluster)
        await predecessor.quorum_port.transfer_leadership(target)
        await asyncio.sleep(3)
        successor = cluster.node(target).broker
        assert successor is not None
        fenced_with_lease: list[bool] = []
        successor.controller.on_fence.add(lambda *_: fenced_with_lease.append(predecessor.lease.holds))
        cluster.split(predecessor.node_id, 6 - predecessor.node_id - target)
        cluster.split(predecessor.node_id, target)
        # This is what a failed proposal does.
        successor.controller._pending = None
        successor.controller._wake.set()
        await until(lambda: fenced_with_lease, LIMIT_S, "the fencing")
        assert fenced_with_lease == [False]
