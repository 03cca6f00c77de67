"""`/clients` counts the errors of all kinds of requests, on the Kafka and the gRPC listeners."""

from pathlib import Path

import grpc.aio
import pytest
from aiokafka.admin import AIOKafkaAdminClient, NewTopic

from ottla.cluster.counters import COUNTED_ITEMS_MAX
from ottla.v1 import admin_pb2, admin_pb2_grpc, log_pb2, log_pb2_grpc, messaging_pb2, messaging_pb2_grpc
from tests.integration.groups_lab import until
from tests.support.console_node import OneNode, one_node
from tests.support.timeouts import LONG_LEASE

LEASE = [f"{key}={value}" for key, value in LONG_LEASE.items()]


def leads(one: OneNode, topic: str) -> bool:
    assert one.node.broker is not None
    return any(each.topic == topic for each in one.node.broker.replicas.led())


async def test_errors_of_calls_and_of_their_items_are_counted_once(tmp_path: Path) -> None:
    async with one_node(tmp_path, *LEASE) as one, grpc.aio.insecure_channel(one.addresses["GRPC"]) as channel:
        await one.admin.create_topic("orders")
        # The topic exists before its log does, and until then a fetch gets NOT_LEADER_OR_FOLLOWER.
        await until(lambda: leads(one, "orders"), "the log of orders")
        kafka = AIOKafkaAdminClient(bootstrap_servers=one.addresses["KAFKA"])
        await kafka.start()
        await kafka.create_topics([NewTopic("orders", 1, 1)])
        await kafka.create_topics([NewTopic(f"bad name {each}", 1, 1) for each in range(2 * COUNTED_ITEMS_MAX)])
        await kafka.close()
        new = admin_pb2.NewTopic(name="orders")
        await admin_pb2_grpc.AdminServiceStub(channel).CreateTopics(admin_pb2.CreateTopicsRequest(topics=[new]))
        beyond = log_pb2.FetchPartition(topic="orders", offset=9)
        await log_pb2_grpc.LogServiceStub(channel).Fetch(log_pb2.FetchRequest(partitions=[beyond]))
        with pytest.raises(grpc.aio.AioRpcError):
            await messaging_pb2_grpc.MessagingServiceStub(channel).Pull(messaging_pb2.PullRequest())
        assert (await one.ask_api("GET", "/clients"))[1]["errors"] == {
            "TOPIC_ALREADY_EXISTS": 2,
            "INVALID_TOPIC_EXCEPTION": COUNTED_ITEMS_MAX - 1,
            "OFFSET_OUT_OF_RANGE": 1,
            "INVALID_REQUEST": 1,
        }
