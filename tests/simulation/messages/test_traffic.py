"""Records of Consume and Pull count as traffic of their topic, at the node that sends them to the client."""

import pytest

from ottla.cluster.node.broker import Broker
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.simulation.messages.clients import Journal, Line
from tests.support.callers import ANYBODY
from tests.support.consume_stream import DELIVERED, PUBLISHED, TOPIC, VALUE_BYTES, consume
from tests.support.listeners import publish_handler, pull_handler
from tests.support.small_cluster import small_cluster


async def pull(broker: Broker, group: str) -> int:
    listener = pull_handler(broker)
    request = pb.PullRequest(group=group, topics=[TOPIC], max_records=DELIVERED)
    return len((await listener.pull(ANYBODY, request, None)).records)


@pytest.mark.parametrize("call", ["Consume", "Pull"])
@pytest.mark.virtual_time
async def test_a_record_counts_once_and_only_when_it_is_delivered(call: str) -> None:
    """One node has the only replica, and the other two read from it. All read more than they deliver."""

    cluster = await small_cluster(1)
    brokers = cluster.brokers()
    topic = NewTopic(name=TOPIC, partitions=1, replication_factor=1, configs={"min.insync.replicas": "1"})
    await brokers[0].admin.change(ANYBODY, CreateTopics(topics=(topic,)), 5.0)
    publisher = publish_handler(brokers[0])
    records = [log_pb2.Record(key_text=f"{number}", value_text=f"{1:0{VALUE_BYTES}}") for number in range(PUBLISHED)]
    await publisher.publish(ANYBODY, pb.PublishRequest(topic=TOPIC, records=records), 5.0)
    for broker in brokers:
        group, line = f"group-{broker.node_id}", Line(cluster.stream("client"), Journal())
        assert await (consume(broker, group, line) if call == "Consume" else pull(broker, group)) == DELIVERED
    for broker in brokers:
        counters = broker.environment.counters.traffic.total()
        assert counters.records_out == DELIVERED
        assert VALUE_BYTES <= counters.bytes_out / DELIVERED < VALUE_BYTES + 30
    await cluster.stop()
