"""A deleted topic leaves nothing in the memory of its nodes."""

import gc
from weakref import WeakSet

import pytest

from ottla.cluster.security.caller import THIS_BROKER
from ottla.kraft.metadata.requests import CreateTopics, DeleteTopics, NewTopic
from ottla.simulator.cluster import until
from tests.simulation.brokers import TOPIC, until_in_sync
from tests.support.small_cluster import SETTLE_S, small_cluster

OTHER = NewTopic(name="other", partitions=6)


@pytest.mark.virtual_time
async def test_deleted_replicas_are_freed_without_the_garbage_collector() -> None:
    """A node freezes its old objects, so it may not collect their reference cycles for an hour."""
    cluster = await small_cluster(1)
    await until_in_sync(cluster, 1)
    await until(lambda: all(broker.replicas.partitions for broker in cluster.brokers()), SETTLE_S, "all replicas")
    logs = WeakSet(
        replica.log
        for broker in cluster.brokers()
        for replica in broker.replicas.partitions.values()
        if replica.topic == TOPIC
    )
    assert len(logs) == 3
    gc.disable()
    try:
        await cluster.brokers()[0].admin.change(THIS_BROKER, DeleteTopics(names=(TOPIC,)), None)
        # The variables of long-running loops refer to the last partition that they have worked on.
        await cluster.brokers()[0].admin.change(THIS_BROKER, CreateTopics(topics=(OTHER,)), None)
        await until(lambda: not logs, SETTLE_S, "the end of the topic's logs")
    finally:
        gc.enable()
    await cluster.stop()
