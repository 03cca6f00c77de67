"""A simulated cluster in which each node has a known role for the topic."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any

import pytest

from ottla.client.admin import Admin
from ottla.cluster.node.broker import Broker
from ottla.cluster.security.caller import THIS_BROKER
from ottla.errors import ErrorCode
from ottla.kraft.metadata.requests import CreateTopics, NewTopic
from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import SimCluster, until
from ottla.v1 import admin_pb2
from ottla.v1 import messaging_pb2 as pb
from ottla.v1.admin_pb2_grpc import AdminServiceStub
from ottla.v1.log_pb2 import Record
from tests.simulation.brokers import TOPIC, connect_clients
from tests.simulation.messages.readers import stub_of

LEADER, FOLLOWER, OTHER = 1, 2, 3
ANY_NODE = pytest.mark.parametrize("node", [LEADER, FOLLOWER, OTHER])


class Cluster(SimCluster):
    """The roles above are those of partition 0. OTHER leads partition 1."""

    admin: Admin

    def broker(self, node_id: int) -> Broker:
        broker = self.node(node_id).broker
        assert broker is not None
        return broker

    async def create(self, replicas: int = 2, configs: Mapping[str, str] | None = None) -> None:
        configs = {"min.insync.replicas": "1", "unclean.leader.election.enable": "true", **(configs or {})}
        topic = NewTopic(
            name=TOPIC, assignments=((LEADER, FOLLOWER)[:replicas], (OTHER, LEADER)[:replicas]), configs=configs
        )
        await self.broker(OTHER).admin.change(THIS_BROKER, CreateTopics(topics=(topic,)), 5.0)

    async def publish(self, *values: str | None, partition: int = 0, node: int = OTHER, **fields: Any) -> None:
        records = [Record(value_text=value, **fields) for value in values]
        await stub_of(self, node).Publish(pb.PublishRequest(topic=TOPIC, partition=partition, records=records))

    async def delete_records(self, node: int, *offsets: int) -> list[tuple[str, int]]:
        """Delete before an offset of each partition, and return the errors and the new start offsets."""
        request = admin_pb2.DeleteRecordsRequest()
        for partition, offset in enumerate(offsets):
            request.partitions.add(topic=TOPIC, partition=partition, before_offset=offset)
        stub: Any = AdminServiceStub(SimChannels(self).open(self.address(node)))
        results = (await stub.DeleteRecords(request)).partitions
        return [(ErrorCode(result.error.code).name, result.log_start_offset) for result in results]


@asynccontextmanager
async def running(
    replicas: int = 2, configs: Mapping[str, str] | None = None, **settings: Any
) -> AsyncIterator[Cluster]:
    cluster = Cluster(1, **settings)
    cluster.static |= {"auto.leader.rebalance.enable": "false"}
    await cluster.found()
    await until(lambda: all(node.serves for node in cluster.nodes), 30.0, "all nodes")
    try:
        await cluster.create(replicas, configs)
        async with Admin(connect_clients(cluster)) as cluster.admin:
            yield cluster
    finally:
        await cluster.stop()
