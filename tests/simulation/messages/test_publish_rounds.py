"""Requests that share a round do not share their fate."""

import asyncio

import pytest

from ottla.cluster.counters import RequestDurations
from ottla.cluster.listeners.grpc.publish import GrpcPublish
from ottla.cluster.security.caller import THIS_BROKER
from ottla.errors import ErrorCode, OttlaError
from ottla.kraft.metadata.acls import Operation, ResourceKind
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.lab.sim_cluster import SimCluster
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from tests.cluster.security.authorization.secured import allow
from tests.simulation.brokers import create_topic
from tests.storage.batches import values_of
from tests.support.callers import ANYBODY

TOPIC = "compacted"


@pytest.mark.virtual_time
async def test_an_invalid_a_forbidden_a_cancelled_and_a_repeated_request_leave_the_others_alone() -> None:
    cluster = SimCluster(1, authorizer_class_name="standard")
    cluster.start_all()
    await create_topic(cluster, cluster.stream("admin"), 1, min_isr=2)
    first = cluster.brokers()[0]
    topic = NewTopic(name=TOPIC, partitions=1, replication_factor=3, configs={"cleanup.policy": "compact"})
    await first.admin.change(THIS_BROKER, CreateTopics(topics=(topic,)), 5.0)
    await first.acls.create_acls(THIS_BROKER, [allow(Operation.WRITE, ResourceKind.TOPIC, TOPIC, "User:anna")], 5.0)
    leader_id = first.image.topics_by_name[TOPIC].partitions[0].leader
    leader, broker, _ = sorted(cluster.brokers(), key=lambda broker: broker.node_id != leader_id)
    assert await broker.admin.catch_up()
    assert await leader.admin.catch_up()
    listener = GrpcPublish(broker.publish, broker.clock, RequestDurations(), broker.delays)

    async def publish(name: str, user: str = "anna") -> int | ErrorCode:
        record = log_pb2.Record(key_text="" if name == "invalid" else name, value_text=name)
        request = pb.PublishRequest(topic=TOPIC, records=[record], request_id=name)
        try:
            return (await listener.publish(ANYBODY._replace(principal=f"User:{user}"), request, 5.0)).records[0].offset
        except OttlaError as error:
            return error.code

    assert await publish("repeated") == 0
    names = ("a", "invalid", "b", "repeated", "c", "c", "d")
    calls = [asyncio.create_task(publish(name)) for name in names]
    forbidden, cancelled = (asyncio.create_task(publish("forbidden", "eve")), asyncio.create_task(publish("cancelled")))
    await asyncio.sleep(0)
    cancelled.cancel()
    assert await asyncio.gather(*calls) == [1, ErrorCode.INVALID_RECORD, 2, 0, 3, 3, 4]
    assert await forbidden == ErrorCode.TOPIC_AUTHORIZATION_FAILED
    assert values_of(leader.partitions.serve(TOPIC, 0).log) == [b"repeated", b"a", b"b", b"c", b"d"]
    await cluster.stop()
