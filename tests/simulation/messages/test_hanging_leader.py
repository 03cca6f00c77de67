"""A node that reads from a hanging leader for a consumer changes to the new leader as soon as there is one."""

import asyncio
from typing import Any

import pytest

from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.messages.clients import Journal, Line
from tests.support.callers import ANYBODY
from tests.support.listeners import consume_handler, publish_handler
from tests.support.small_cluster import small_cluster

TOPIC = "two-replicas"


@pytest.mark.virtual_time
async def test_a_record_of_the_new_leader_is_delivered_at_once() -> None:
    """The consumer's node has no replica."""

    cluster, now_s = await small_cluster(1), asyncio.get_running_loop().time
    topic = NewTopic(name=TOPIC, partitions=1, replication_factor=2, configs={"min.insync.replicas": "1"})
    await cluster.brokers()[0].admin.change(ANYBODY, CreateTopics(topics=(topic,)), 5.0)
    partition = cluster.brokers()[0].image.topics_by_name[TOPIC].partitions[0]
    (broker,) = (broker for broker in cluster.brokers() if broker.node_id not in partition.replicas)
    publisher = publish_handler(broker)
    line: Any = Line(cluster.stream("client"), Journal())
    line.say(pb.ConsumeRequest(subscribe=pb.Subscription(group="billing", topics=[TOPIC], text=True)))

    async def delivery_s(key: str) -> float:
        record = log_pb2.Record(key_text=key, value_text="1")
        await publisher.publish(ANYBODY, pb.PublishRequest(topic=TOPIC, records=[record], request_id=key), 30.0)
        published_s = now_s()
        while not (await line.hear()).records:
            pass
        return now_s() - published_s

    async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
        consume = consume_handler(broker)
        serving = tasks.create_task(consume.serve(ANYBODY, line))
        await delivery_s("before")
        cluster.pause(partition.leader)
        assert await delivery_s("after") < 0.5
        serving.cancel()
    cluster.resume(partition.leader)
    await cluster.stop()
