"""Nodes that store delayed records are killed: a Kafka consumer sees each record once, and none early."""

import asyncio
import time
from collections import Counter
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import pytest
from confluent_kafka import Consumer, TopicPartition

import ottla
from ottla.cluster.coordination.placement import partition_for
from ottla.cluster.messaging.delays.records import DelayTarget
from ottla.kraft.metadata.topic_names import DELAYS_TOPIC
from ottla.local.cluster import LocalCluster
from tests.support.timeouts import LIMIT_S

pytestmark = pytest.mark.level("nightly")

RECORDS = 500
AHEAD = timedelta(seconds=5)
APART = timedelta(milliseconds=10)
CONFIGS = {"message.timestamp.type": "LogAppendTime", "min.insync.replicas": "2"}


async def keeper_of(admin: ottla.Admin, topic: str) -> int:
    """Return the node that stores the delayed records for partition 0 of a topic."""
    (delays,) = await admin.topics([DELAYS_TOPIC])
    number = partition_for(str(DelayTarget(topic, 0)), len(delays.partitions))
    return next(each.leader_id for each in delays.partitions if each.partition == number)


def polled(cluster: LocalCluster, topic: str) -> Iterator[tuple[int, int]]:
    """Yield the number and timestamp of each record, as a plain Kafka consumer receives them."""
    consumer = Consumer(
        {
            "bootstrap.servers": ",".join(node.kafka for node in cluster.nodes),
            # The consumer does not join the group, because a member would reread records when its coordinator dies.
            "group.id": "nobody",
            "enable.auto.commit": False,
            "log_level": 0,
        }
    )
    consumer.assign([TopicPartition(topic, 0, 0)])
    until_s = time.monotonic() + LIMIT_S
    try:
        while time.monotonic() < until_s:
            record = consumer.poll(0.1)
            if record is not None and record.error() is None:
                yield int(record.value() or b""), record.timestamp()[1]
    finally:
        consumer.close()


def test_a_plain_consumer_sees_each_record_once_whoever_is_killed(own_cluster: LocalCluster) -> None:
    topic = "reminders"

    async def send() -> datetime:
        async with ottla.Admin(own_cluster.bootstrap) as admin, ottla.Producer(own_cluster.bootstrap) as producer:
            await admin.create_topic(topic, partitions=1, replication_factor=3, configs=CONFIGS)
            first = datetime.now(UTC) + AHEAD
            for number in range(RECORDS):
                await producer.send(topic, b"%d" % number, deliver_at=first + number * APART)
            await producer.flush()
            victim = await keeper_of(admin, topic)
            await asyncio.to_thread(own_cluster.kill, victim)
            own_cluster.start(victim)
            return first

    first = asyncio.run(send())
    seen: Counter[int] = Counter()
    killed = False
    for number, came_ms in polled(own_cluster, topic):
        if number == RECORDS:
            break
        seen[number] += 1
        assert came_ms / 1000 >= (first + number * APART).timestamp() - 0.001
        if len(seen) > RECORDS // 3 and not killed:
            killed = True
            victim = asyncio.run(_keeper(own_cluster, topic))
            own_cluster.kill(victim)
            own_cluster.start(victim)
        if len(seen) == RECORDS:
            # A final record shows that there were no duplicates.
            asyncio.run(_send_last(own_cluster, topic))
    assert seen == Counter(range(RECORDS))


async def _keeper(cluster: LocalCluster, topic: str) -> int:
    async with ottla.Admin(cluster.bootstrap) as admin:
        return await keeper_of(admin, topic)


async def _send_last(cluster: LocalCluster, topic: str) -> None:
    async with ottla.Producer(cluster.bootstrap) as producer:
        await producer.send_and_wait(topic, b"%d" % RECORDS, delay=1)
