"""Finds leaders and coordinators, and sends requests to them."""

import random
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TypeVar

from ottla.chaos.clients.ports import ClientSetup
from ottla.chaos.kafka_connections import GROUP_KEY, KafkaConnectionPool
from ottla.client.errors import ClientError, NoBrokerError
from ottla.lab.outside.brokers import check
from ottla.wire.messages import offset_fetch
from ottla.wire.messages.find_coordinator import FindCoordinatorRequest, FindCoordinatorResponse
from ottla.wire.messages.metadata import MetadataRequest, MetadataRequestTopic, MetadataResponse
from ottla.wire.schema import Request, Response

TIMEOUT_S = 3.0

R = TypeVar("R", bound=Response)


class KafkaRouter:
    """The connections and the metadata of one client. It sends each request once; all methods raise ClientError."""

    def __init__(self, setup: ClientSetup, key_type: int = GROUP_KEY) -> None:
        """key_type: whether `setup.group` is a group or a transactional id."""
        self._key_type = key_type
        self._setup = setup
        self._rng = random.Random(setup.seed)
        self.pool = KafkaConnectionPool(setup.sockets)
        self.pool.addresses = dict(enumerate(setup.bootstrap.split(","), 1))
        self._leaders: dict[int, tuple[int, int]] = {}
        self._coordinator: int | None = None
        self._silent_node: int | None = None

    async def call_any(self, request: Request, response: type[R], version: int) -> R:
        """Send a request to a random node, but not to the one that last let such a request time out."""
        node = self._rng.choice(
            [node for node in self.pool.addresses if node != self._silent_node] or [*self.pool.addresses]
        )
        try:
            return await self.pool.call(node, request, response, version, TIMEOUT_S)
        except NoBrokerError as error:
            self._silent_node = node if isinstance(error.__cause__, TimeoutError) else None
            raise

    async def ask_coordinator(
        self, request: Request, response: type[R], version: int, timeout_s: float = TIMEOUT_S
    ) -> R:
        """Send a request to the coordinator of the client's group."""
        if self._coordinator is None:
            lookup = FindCoordinatorRequest(key=self._setup.group, key_type=self._key_type)
            found = await self.call_any(lookup, FindCoordinatorResponse, 3)
            check(found.error_code, found.error_message, "FindCoordinator")
            self._coordinator = found.node_id
        return await self.pool.call(self._coordinator, request, response, version, timeout_s)

    async def committed_offset(self, partition: int) -> int:
        """Return the offset at which the group continues."""
        topic = offset_fetch.OffsetFetchRequestTopic(name=self._setup.topic, partition_indexes=(partition,))
        request = offset_fetch.OffsetFetchRequest(group_id=self._setup.group, topics=(topic,), require_stable=True)
        with self.rerouting():
            response = await self.ask_coordinator(request, offset_fetch.OffsetFetchResponse, 7)
            check(response.error_code, None, "OffsetFetch")
            (found,) = response.topics[0].partitions
            check(found.error_code, None, "OffsetFetch")
        return max(0, found.committed_offset)

    async def leader(self, partition: int) -> tuple[int, int]:
        """Return the leader of a partition and its epoch."""
        if partition not in self._leaders:
            topics = (MetadataRequestTopic(name=self._setup.topic),)
            request = MetadataRequest(topics=topics, allow_auto_topic_creation=False)
            (found,) = (await self.call_any(request, MetadataResponse, 12)).topics
            for each in found.partitions:
                if each.leader_id >= 0:
                    self._leaders.setdefault(each.partition_index, (each.leader_id, each.leader_epoch))
        if partition not in self._leaders:
            raise NoBrokerError(f"partition {partition} has no leader")
        return self._leaders[partition]

    @contextmanager
    def rerouting(self, partition: int | None = None) -> Iterator[None]:
        """After an error in the block, look up the leader of this partition again, or else the coordinator."""
        try:
            yield
        except ClientError:
            if partition is None:
                self._coordinator = None
            else:
                self._leaders.pop(partition, None)
            raise
