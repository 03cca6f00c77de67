"""Nodes create the topics of `KAFKA_CREATE_TOPICS`."""

import asyncio

import structlog
from structlog.testing import capture_logs

from ottla.cluster.node.initial_topics import RETRY_S, InitialTopics
from ottla.kraft.metadata.requests import NewTopic
from ottla.simulator.cluster import SimCluster
from ottla.simulator.loop import simulate


def test_all_nodes_may_create_the_topics_and_one_that_needs_more_brokers_delays_no_other() -> None:
    async def scenario() -> None:
        cluster = SimCluster(1, 3)
        await cluster.found()
        orders, wide = NewTopic(name="orders", partitions=2), NewTopic(name="wide", replication_factor=4)
        first, *others = cluster.brokers()
        waiting = InitialTopics(first, [wide, orders])
        async with asyncio.TaskGroup() as tasks:
            creating = tasks.create_task(waiting.create_topics())
            for broker in others:
                tasks.create_task(InitialTopics(broker, [orders]).create_topics())
            await waiting.attempted.wait()
            assert first.image.topic("orders")
            await asyncio.sleep(3 * RETRY_S)
            assert not creating.done()
            creating.cancel()
        await cluster.stop()

    structlog.reset_defaults()
    with capture_logs() as lines:
        simulate(scenario())
    reported = [(line["topic"], line["log_level"]) for line in lines if "KAFKA_CREATE_TOPICS" in line["event"]]
    assert sorted(reported) == [("orders", "info"), ("wide", "warning")]
