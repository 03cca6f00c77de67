"""A simulated cluster, and a share consumer that sends one request of Kafka's protocol at a time."""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any
from uuid import UUID

from ottla.client.kafka.connection import BrokerConnection
from ottla.cluster.coordination.placement import partition_for
from ottla.cluster.node.broker import Broker
from ottla.cluster.services.offsets import OffsetQuery
from ottla.cluster.shares.core.acknowledgements import AcknowledgeType
from ottla.cluster.shares.core.records import SharePartitionKey
from ottla.errors import ErrorCode
from ottla.kraft.metadata import requests
from ottla.kraft.metadata.errors import Refusal
from ottla.kraft.metadata.records import ConfigResource, ResourceType
from ottla.kraft.metadata.replies import ConfigsAltered
from ottla.kraft.metadata.topic_names import OFFSETS_TOPIC, SHARE_STATE_TOPIC
from ottla.records.record import BatchBuilder
from ottla.records.stream import decode_batches
from ottla.simulator.channels import SimChannels
from ottla.simulator.cluster import until
from ottla.simulator.object_store import SimObjectStores
from ottla.wire.messages import alter_share_group_offsets as altering
from ottla.wire.messages import describe_share_group_offsets as describing
from ottla.wire.messages import share_acknowledge, share_fetch
from ottla.wire.messages.delete_groups import DeleteGroupsRequest, DeleteGroupsResponse
from ottla.wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse
from ottla.wire.schema import Request, Response
from tests.simulation.brokers import TOPIC, create_topic, produce_once, settled
from tests.simulation.object_storage.backed_up import URL, BackedUpCluster
from tests.simulation.topic_cluster import retried
from tests.simulation.transactions.clients import LIMIT_S
from tests.support.callers import ANYBODY

GROUP = "queue"
GAP, ACCEPT, RELEASE, REJECT, RENEW = AcknowledgeType
NOT_YET = (ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.COORDINATOR_NOT_AVAILABLE)


class ShareCluster(BackedUpCluster):
    """Has one coordinator for all groups, and reaches its nodes through their Kafka listeners."""

    has_kafka = True
    channels: SimChannels
    connections: list[BrokerConnection]

    @property
    def topic_id(self) -> UUID:
        return self.leader(TOPIC).image.topics_by_name[TOPIC].topic_id

    def share_coordinator(self, partition: int = 0) -> Broker:
        key = SharePartitionKey(GROUP, self.topic_id, partition).coordinator_key
        count = len(self.leader(TOPIC).image.topics_by_name[SHARE_STATE_TOPIC].partitions)
        return self.leader(SHARE_STATE_TOPIC, partition_for(key, count))

    def stored_keys(self) -> list[SharePartitionKey]:
        shards = (shard for broker in self.brokers() for shard in broker.shares.coordinators.runtime.shards())
        return sorted(key for shard in shards for key in shard.machine.snapshots)

    async def connect(self, broker: Broker) -> BrokerConnection:
        await until(lambda: self.node(broker.node_id).listens, LIMIT_S, "the listener")
        self.connections.append(await self.channels.connect_kafka(self.node(broker.node_id).kafka.address))
        return self.connections[-1]

    async def to_coordinator[R: Response](self, request: Request, response_type: type[R], version: int) -> R:
        """Send a request to the group coordinator, once there is one that has loaded its groups."""

        async def loaded_coordinator() -> Broker:
            broker = self.leader(OFFSETS_TOPIC)
            await broker.group_location.coordinator(ANYBODY, GROUP)
            broker.coordinators.shard(GROUP).require_loaded()
            return broker

        connection = await self.connect(await retried(loaded_coordinator))
        # The connection stays open, because its end would shorten the session of a member.
        return await connection.call(request, response_type, version)

    async def change(self, request: requests.ControllerRequest) -> Any:
        """Change the metadata, and wait until all nodes know."""
        broker = self.leader(TOPIC)
        reply = await retried(lambda: broker.admin.change(ANYBODY, request, 5.0))
        offset = broker.image.offset
        await until(lambda: all(other.image.offset >= offset for other in self.brokers()), LIMIT_S, "the change")
        return reply

    async def configure_group(self, settings: Mapping[str, str]) -> Refusal | None:
        change = requests.ConfigChange(resource=ConfigResource(ResourceType.GROUP, GROUP), set=dict(settings))
        reply = await self.change(requests.AlterConfigs(changes=(change,)))
        assert isinstance(reply, ConfigsAltered)
        return reply.changes[0].refusal

    async def move_leader(self, *replicas: int) -> None:
        """Give the first partition these replicas, and let the first of them lead."""
        move = requests.Reassignment(topic=TOPIC, partition=0, replicas=replicas)
        await self.change(requests.AlterPartitionReassignments(reassignments=(move,)))
        await self.change(requests.ElectLeaders(partitions=((TOPIC, 0),)))
        await until(lambda: self.leader(TOPIC).node_id == replicas[0], LIMIT_S, "the new leader")

    async def delete_group(self) -> int:
        response = await self.to_coordinator(DeleteGroupsRequest(groups_names=(GROUP,)), DeleteGroupsResponse, 2)
        return response.results[0].error_code

    async def produce(self, count: int, partition: int = 0, key: bytes | None = None) -> None:
        """Append one batch."""
        builder = BatchBuilder()
        for _ in range(count):
            builder.append(self.wall_ms(), key, b"job")
        await retried(lambda: produce_once(self.leader(TOPIC, partition), partition, builder.build()))

    async def offsets(self) -> dict[int, tuple[int, int]]:
        """Return the start offset and the lag of each partition that the group has."""
        group = describing.DescribeShareGroupOffsetsRequestGroup(group_id=GROUP, topics=None)
        request = describing.DescribeShareGroupOffsetsRequest(groups=(group,))
        (response,) = (await self.to_coordinator(request, describing.DescribeShareGroupOffsetsResponse, 1)).groups
        partitions = [partition for topic in response.topics for partition in topic.partitions]
        assert not response.error_code, response
        assert not any(partition.error_code for partition in partitions), partitions
        return {partition.partition_index: (partition.start_offset, partition.lag) for partition in partitions}

    async def reset(self, offset: int, partition: int = 0) -> int:
        """Set the start offset, and return the error code."""
        entry = altering.AlterShareGroupOffsetsRequestPartition(partition_index=partition, start_offset=offset)
        topic = altering.AlterShareGroupOffsetsRequestTopic(topic_name=TOPIC, partitions=(entry,))
        request = altering.AlterShareGroupOffsetsRequest(group_id=GROUP, topics=(topic,))
        response = await self.to_coordinator(request, altering.AlterShareGroupOffsetsResponse, 0)
        return response.error_code or response.responses[0].partitions[0].error_code


@asynccontextmanager
async def share_cluster(
    partitions: int = 1,
    seed: int = 1,
    configs: Mapping[str, str] | None = None,
    stores: SimObjectStores | None = None,
    state_partitions: int = 3,
    defaults: str = "kafka",
    **settings: Any,
) -> AsyncIterator[ShareCluster]:
    """Start three nodes. With `stores` they have backups, and with 0 partitions they have no topic."""
    cluster = ShareCluster(seed, log_retention_check_interval_ms=500, **settings)
    if stores is not None:
        cluster.stores = stores
        cluster.static |= {"remote.storage.url": URL}
    cluster.channels, cluster.connections = SimChannels(cluster), []
    cluster.static |= {
        "cluster.defaults": defaults,
        "default.replication.factor": "3",
        "min.insync.replicas": "2",
        "offsets.topic.num.partitions": "1",
        "transaction.state.log.num.partitions": "1",
        "share.coordinator.state.topic.num.partitions": str(state_partitions),
        "auto.leader.rebalance.enable": "false",
    }
    cluster.start_all()
    try:
        await until(lambda: cluster.is_whole() and all(node.serves for node in cluster.nodes), LIMIT_S, "all nodes")
        if partitions:
            await create_topic(cluster, cluster.stream("admin"), partitions, 2, **configs or {})
            await until(lambda: settled(cluster, partitions), LIMIT_S, "the logs")
        yield cluster
    finally:
        for connection in cluster.connections:
            connection.close()
        await cluster.stop()


class RawShareConsumer:
    """A member that fetches one partition."""

    def __init__(self, cluster: ShareCluster, member_id: str = "a", partition: int = 0, topic: str = TOPIC) -> None:
        """With another topic, it can only send heartbeats."""
        self.cluster, self.member_id, self.partition, self._topic = cluster, member_id, partition, topic
        self.member_epoch = self.session_epoch = 0
        self.assigned: list[int] = []
        self._connection: BrokerConnection | None = None

    async def heartbeat(self, epoch: int | None = None) -> ShareGroupHeartbeatResponse:
        epoch = self.member_epoch if epoch is None else epoch
        request = ShareGroupHeartbeatRequest(
            group_id=GROUP,
            member_id=self.member_id,
            member_epoch=epoch,
            subscribed_topic_names=None if epoch else (self._topic,),
        )
        response = await self.cluster.to_coordinator(request, ShareGroupHeartbeatResponse, 1)
        if not response.error_code:
            self.member_epoch = max(response.member_epoch, 0)
        if response.assignment is not None:
            self.assigned = [number for topic in response.assignment.topic_partitions for number in topic.partitions]
        return response

    async def join(self) -> RawShareConsumer:
        """Send heartbeats until the member has a partition."""
        self.assigned = []
        async with asyncio.timeout(LIMIT_S):
            while not self.assigned:
                response = await self.heartbeat(0)
                assert response.error_code in (ErrorCode.NONE, *NOT_YET), response
        return self

    async def leave(self) -> None:
        assert (await self.heartbeat(-1)).error_code == ErrorCode.NONE

    def disconnect(self) -> None:
        """Lose the session, as a process that crashes does. The next fetch opens one with the present leader."""
        if self._connection is not None:
            self._connection.close()
        self._connection, self.session_epoch = None, 0

    async def _call(self, request: share_fetch.ShareFetchRequest | share_acknowledge.ShareAcknowledgeRequest) -> Any:
        if self._connection is None:
            self._connection = await self.cluster.connect(self.cluster.leader(TOPIC, self.partition))
        request.group_id, request.member_id = request.group_id or GROUP, self.member_id
        request.share_session_epoch = request.share_session_epoch or self.session_epoch
        is_fetch = isinstance(request, share_fetch.ShareFetchRequest)
        response_type = share_fetch.ShareFetchResponse if is_fetch else share_acknowledge.ShareAcknowledgeResponse
        response: Any = await self._connection.call(request, response_type, 2)
        self.session_epoch += not response.error_code
        return response

    async def send_fetch(self, accepted: Sequence[int] = (), **fields: Any) -> share_fetch.ShareFetchResponse:
        batches = tuple(
            share_fetch.AcknowledgementBatch(first_offset=offset, last_offset=offset, acknowledge_types=(ACCEPT,))
            for offset in accepted
        )
        entry = share_fetch.FetchPartition(partition_index=self.partition, acknowledgement_batches=batches)
        topics = (share_fetch.FetchTopic(topic_id=self.cluster.topic_id, partitions=(entry,)),)
        defaults: dict[str, Any] = {
            "topics": topics,
            "max_wait_ms": 500,
            "min_bytes": 1,
            "max_records": 500,
            "share_acquire_mode": 1,
        }
        response: share_fetch.ShareFetchResponse = await self._call(share_fetch.ShareFetchRequest(**defaults | fields))
        return response

    async def fetch(self, accepted: Sequence[int] = (), **fields: Any) -> dict[int, int]:
        """Return the delivery count of each acquired offset that has a record."""
        response = await self.send_fetch(accepted, **fields)
        assert not response.error_code, response
        deliveries: dict[int, int] = {}
        for entry in (entry for topic in response.responses for entry in topic.partitions):
            assert not entry.error_code | entry.acknowledge_error_code, entry
            offsets = {record.offset for record in decode_batches(memoryview(entry.records))}
            for acquired in entry.acquired_records:
                acquired_offsets = offsets.intersection(range(acquired.first_offset, acquired.last_offset + 1))
                deliveries |= dict.fromkeys(sorted(acquired_offsets), acquired.delivery_count)
        return deliveries

    async def drain(self) -> dict[int, int]:
        """Open a new session, accept everything that it delivers, and return the delivery counts."""
        self.disconnect()
        await self.cluster.offset_of(OffsetQuery.LATEST, number=self.partition)
        deliveries: dict[int, int] = {}
        while records := await self.fetch(max_wait_ms=10_000):
            assert not records.keys() & deliveries.keys(), "an accepted record is delivered again"
            deliveries |= records
            assert not await self.acknowledge(ACCEPT, *records)
        return deliveries

    async def acknowledge(self, acknowledge_type: int, *offsets: int, **fields: Any) -> int:
        """Return the error code."""
        batches = tuple(
            share_acknowledge.AcknowledgementBatch(
                first_offset=offset, last_offset=offset, acknowledge_types=(acknowledge_type,)
            )
            for offset in offsets
        )
        entry = share_acknowledge.AcknowledgePartition(partition_index=self.partition, acknowledgement_batches=batches)
        topics = (share_acknowledge.AcknowledgeTopic(topic_id=self.cluster.topic_id, partitions=(entry,)),)
        defaults: dict[str, Any] = {"topics": topics, "is_renew_ack": acknowledge_type == RENEW}
        response = await self._call(share_acknowledge.ShareAcknowledgeRequest(**defaults | fields))
        return int(response.error_code or response.responses[0].partitions[0].error_code)
