"""A Consume stream reads from its node's replica, which may be a follower."""

import asyncio

import pytest

from ottla.cluster.replication import leader_session
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.messages.clients import Journal, Line
from tests.support.callers import ANYBODY
from tests.support.consume_stream import TOPIC, consume
from tests.support.listeners import publish_handler
from tests.support.small_cluster import small_cluster


@pytest.mark.virtual_time
async def test_a_follower_with_readers_gets_the_high_watermark_without_a_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = await small_cluster(1)
    brokers = cluster.brokers()
    await brokers[0].admin.change(ANYBODY, CreateTopics(topics=(NewTopic(name=TOPIC, partitions=1),)), 5.0)
    publisher = publish_handler(brokers[0])
    lines = {broker: Line(cluster.stream("client"), Journal()) for broker in brokers}
    async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
        streams = [tasks.create_task(consume(broker, f"g{broker.node_id}", line)) for broker, line in lines.items()]
        await asyncio.sleep(5)  # Simulated time: the streams wait for records by then.
        monkeypatch.setattr(leader_session, "WATERMARK_DELAY_S", 3600)
        await publisher.publish(ANYBODY, pb.PublishRequest(topic=TOPIC, records=[log_pb2.Record(value=b"1")]), 5.0)
    assert [stream.result() for stream in streams] == [1, 1, 1]
    await cluster.stop()
