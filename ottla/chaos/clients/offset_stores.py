"""Commits and fetches one offset with single requests of either protocol. Both classes implement OffsetStore."""

import random
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import grpc.aio

from ottla.chaos.clients.ports import ClientSetup
from ottla.client.cluster_view import ClusterView
from ottla.client.coordinator_link import CoordinatorLink
from ottla.client.errors import BrokerError, ClientError
from ottla.client.kafka.client import KafkaClient
from ottla.client.kafka.errors import raise_for_code
from ottla.client.kafka.listeners import address_of
from ottla.v1 import common_pb2, groups_pb2, groups_pb2_grpc
from ottla.wire.messages import offset_commit, offset_fetch

TIMEOUT_S = 3.0


class GrpcOffsetStore:
    """Uses FetchOffsets and CommitOffsets."""

    def __init__(self, setup: ClientSetup, rng: random.Random) -> None:
        self._setup = setup
        self._view = ClusterView(setup.bootstrap)
        self._link = CoordinatorLink(self._view, setup.group, rng)
        self._stub: Any = None

    async def find_coordinator(self) -> None:
        with self._rerouting():
            self._stub = self._stub or groups_pb2_grpc.GroupServiceStub(self._view.channel(await self._link.find()))

    async def fetch_offset(self) -> int:
        partitions = [common_pb2.TopicPartition(topic=self._setup.topic)]
        request = groups_pb2.FetchOffsetsRequest(group_id=self._setup.group, partitions=partitions)
        with self._rerouting():
            response = await self._stub.FetchOffsets(request, timeout=TIMEOUT_S)
            if response.HasField("error"):
                raise BrokerError(response.error)
        return int(response.offsets[0].offset)

    async def commit_offset(self, offset: int) -> None:
        offsets = [groups_pb2.OffsetToCommit(topic=self._setup.topic, offset=offset)]
        request = groups_pb2.CommitOffsetsRequest(group_id=self._setup.group, offsets=offsets)
        with self._rerouting():
            (result,) = (await self._stub.CommitOffsets(request, timeout=TIMEOUT_S)).offsets
            if result.HasField("error"):
                raise BrokerError(result.error)

    async def disconnect(self) -> None:
        await self._view.close()

    @contextmanager
    def _rerouting(self) -> Iterator[None]:
        try:
            yield
        except (ClientError, grpc.aio.AioRpcError) as error:
            self._stub = None
            raise ClientError(str(error)) from error


class KafkaOffsetStore:
    """Uses OffsetFetch and OffsetCommit, without being a member of the group."""

    def __init__(self, setup: ClientSetup, rng: random.Random) -> None:
        self._setup = setup
        self._rng = rng
        self._kafka = KafkaClient(setup.bootstrap, sockets=setup.sockets, timeout_s=TIMEOUT_S)
        # The ids of the bootstrap nodes are unknown. Negative numbers cannot be mistaken for them.
        self._kafka.addresses = {-number: address for number, address in enumerate(self._kafka.bootstrap, 1)}
        self._coordinator = -1

    async def find_coordinator(self) -> None:
        if self._coordinator < 0:
            response = await self._kafka.find_coordinator(
                self._rng.choice(list(self._kafka.addresses)), self._setup.group
            )
            self._coordinator, self._kafka.addresses[response.node_id] = response.node_id, address_of(response)

    async def fetch_offset(self) -> int:
        topic = offset_fetch.OffsetFetchRequestTopic(name=self._setup.topic, partition_indexes=(0,))
        request = offset_fetch.OffsetFetchRequest(group_id=self._setup.group, topics=(topic,))
        with self._rerouting():
            response = await self._kafka.call(self._coordinator, request, offset_fetch.OffsetFetchResponse, 7)
            raise_for_code(response.error_code, None, "OffsetFetch")
            (partition,) = response.topics[0].partitions
            raise_for_code(partition.error_code, None, "OffsetFetch")
        return partition.committed_offset

    async def commit_offset(self, offset: int) -> None:
        partition = offset_commit.OffsetCommitRequestPartition(committed_offset=offset)
        topic = offset_commit.OffsetCommitRequestTopic(name=self._setup.topic, partitions=(partition,))
        request = offset_commit.OffsetCommitRequest(group_id=self._setup.group, topics=(topic,))
        with self._rerouting():
            response = await self._kafka.call(self._coordinator, request, offset_commit.OffsetCommitResponse, 8)
            raise_for_code(response.topics[0].partitions[0].error_code, None, "OffsetCommit")

    async def disconnect(self) -> None:
        self._kafka.close()

    @contextmanager
    def _rerouting(self) -> Iterator[None]:
        try:
            yield
        except ClientError:
            self._coordinator = -1
            raise
