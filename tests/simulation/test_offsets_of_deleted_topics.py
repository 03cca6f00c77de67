"""A group's offsets belong to one topic, not to its name."""

import pytest

from ottla.kraft.metadata.requests import DeleteTopics
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC
from ottla.lab.sim_cluster import until
from tests.simulation.brokers import TOPIC
from tests.simulation.object_storage.backed_up import LIMIT_S, backed_up_cluster
from tests.support.callers import ANYBODY

pytestmark = pytest.mark.virtual_time


async def test_a_topic_does_not_get_the_offsets_that_a_failed_coordinator_has_not_deleted() -> None:
    async with backed_up_cluster(3, url="") as cluster:
        await cluster.create({})
        await cluster.fill(range(4))
        await cluster.commit_offset(4)
        coordinator = cluster.leader(OFFSETS_TOPIC)
        if coordinator.controller.active:
            coordinator.driver.transfer_leadership()
        others = [broker for broker in cluster.brokers() if broker is not coordinator]
        await until(lambda: any(broker.controller.active for broker in others), LIMIT_S, "another controller")
        cluster.pause(coordinator.node_id)
        await others[0].admin.change(ANYBODY, DeleteTopics(names=(TOPIC,)), None)
        await until(lambda: not any(broker.image.topic(TOPIC) for broker in others), LIMIT_S, "the deletion")
        await cluster.kill(coordinator.node_id)
        await cluster.start(coordinator.node_id)
        await cluster.create({})
        assert await cluster.offset() == -1
        assert cluster.leader(OFFSETS_TOPIC).groups.positions(ANYBODY, "g", None) == {}
        await cluster.commit_offset(0)
        assert await cluster.offset() == 0
