"""Consume and Pull skip expired records, prefer topics with a higher priority, and look past a key with a backlog."""

import asyncio
from collections import Counter
from typing import Any

import pytest

from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.brokers import TOPIC
from tests.simulation.messages.clients import Journal, Line, subscribe
from tests.support.callers import ANYBODY
from tests.support.listeners import consume_handler, publish_handler, pull_handler
from tests.support.small_cluster import small_cluster

pytestmark = pytest.mark.virtual_time


async def test_expired_records_are_skipped_and_urgent_ones_go_first() -> None:
    cluster = await small_cluster(1)
    broker = cluster.brokers()[0]
    await broker.admin.change(ANYBODY, CreateTopics(topics=(NewTopic(name="urgent", partitions=1),)), 5.0)
    publisher = publish_handler(broker)
    for topic, key, count, ttl_ms in (("urgent", "old", 300, 500), ("urgent", "new", 50, 0), (TOPIC, "new", 50, 0)):
        records = [log_pb2.Record(key_text=f"{key} {topic} {number}", value_text="1") for number in range(count)]
        publish = pb.PublishRequest(topic=topic, records=records, ttl_ms=ttl_ms, request_id=key)
        first = await publisher.publish(ANYBODY, publish, 5.0)
        await asyncio.sleep(0.5)
        assert await publisher.publish(ANYBODY, publish, 5.0) == first
    line: Any = Line(cluster.stream("client"), Journal())
    request, received = subscribe(1), list[str]()
    request.subscribe.topics.append("urgent")
    request.subscribe.priorities["urgent"] = 1
    line.say(request)
    async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
        serving = tasks.create_task(consume_handler(broker).serve(ANYBODY, line))
        while len(received) < 100:
            for delivered in (await line.hear()).records:
                received.append(delivered.record.key_text.rpartition(" ")[0])
                # Both partitions are read meanwhile.
                await asyncio.sleep(1 if len(received) == 1 else 0)
                line.say(pb.ConsumeRequest(ack=[delivered.ack_id]))
        serving.cancel()
    assert Counter(received) == {"new urgent": 50, f"new {TOPIC}": 50}
    assert 35 <= received[:50].count("new urgent") < 50
    await cluster.stop()


async def test_pull_prefers_urgent_records_and_makes_expired_ones_dead_letters() -> None:
    cluster = await small_cluster(1)
    broker = cluster.brokers()[0]
    await broker.admin.change(ANYBODY, CreateTopics(topics=(NewTopic(name="urgent", partitions=1),)), 5.0)
    publisher = publish_handler(broker)
    for topic, key, count, ttl_ms in (("urgent", "old", 3, 1), ("urgent", "new", 50, 0), (TOPIC, "new", 50, 0)):
        records = [log_pb2.Record(key_text=f"{key} {number}", value_text="1") for number in range(count)]
        await publisher.publish(ANYBODY, pb.PublishRequest(topic=topic, records=records, ttl_ms=ttl_ms), 5.0)
    pulls, received = (pull_handler(broker), list[str]())
    request = pb.PullRequest(
        group="shop", topics=[TOPIC, "urgent"], max_records=1, priorities={"urgent": 1}, dead_letter_expired=True
    )
    while len(received) < 100:
        received += [delivered.topic for delivered in (await pulls.pull(ANYBODY, request, None)).records]
        # Both partitions are read meanwhile.
        await asyncio.sleep(1 if len(received) == 1 else 0)
    assert received.count("urgent") == 50
    assert 35 <= received[:50].count("urgent") < 50
    dead_letters = await pulls.pull(
        ANYBODY, pb.PullRequest(group="audit", topics=["shop.dead-letters"], max_records=10), None
    )
    assert [delivered.record.key for delivered in dead_letters.records] == [b"old 0", b"old 1", b"old 2"]
    assert sum(node.environment.counters.consumers.expired for node in cluster.brokers()) == 3
    await cluster.stop()


async def test_consume_delivers_another_key_from_behind_a_backlog() -> None:
    cluster = await small_cluster(1)
    broker = cluster.brokers()[0]
    publisher = publish_handler(broker)
    for key, first in [*(("hot", first) for first in range(1, 5000, 100)), ("cold", 1)]:
        records = [log_pb2.Record(key_text=key, value_text=f"{first + number:0500}") for number in range(100)]
        await publisher.publish(ANYBODY, pb.PublishRequest(topic=TOPIC, records=records), 5.0)
    line: Any = Line(cluster.stream("client"), Journal())
    line.say(subscribe(16))
    keys: list[str] = []
    async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
        consume = consume_handler(broker)
        serving = tasks.create_task(consume.serve(ANYBODY, line))
        while len(keys) < 2:
            keys += [delivered.record.key_text for delivered in (await line.hear()).records]
        serving.cancel()
    assert keys == ["hot", "cold"]
    await cluster.stop()
