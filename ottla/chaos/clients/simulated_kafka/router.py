"""Finds leaders and coordinators, and sends requests to them."""

import random
from collections.abc import Iterator
from contextlib import contextmanager

from ottla.chaos.clients.ports import ClientSetup
from ottla.client.errors import ClientError, NoBrokerError
from ottla.client.kafka.client import GROUP_KEY, KafkaClient, metadata_request
from ottla.client.kafka.errors import raise_for_code
from ottla.wire.messages import offset_fetch
from ottla.wire.messages.metadata import MetadataResponse
from ottla.wire.schema import Request, Response

TIMEOUT_S = 3.0


class KafkaRouter(KafkaClient):
    """Remembers where the requests of one simulated client go. Its seed chooses the nodes that it asks."""

    def __init__(self, setup: ClientSetup, key_type: int = GROUP_KEY) -> None:
        """`key_type` says whether `setup.group` is a group or a transactional id."""
        super().__init__(setup.bootstrap, sockets=setup.sockets, timeout_s=TIMEOUT_S)
        self.addresses = dict(enumerate(self.bootstrap, 1))
        self._key_type = key_type
        self._setup = setup
        self._rng = random.Random(setup.seed)
        self._leaders: dict[int, tuple[int, int]] = {}
        self._coordinator: int | None = None
        self._silent_node: int | None = None

    @contextmanager
    def any_node(self) -> Iterator[int]:
        """Choose a random node for a request, but not the one that last let such a request time out."""
        node = self._rng.choice([node for node in self.addresses if node != self._silent_node] or [*self.addresses])
        try:
            yield node
        except NoBrokerError as error:
            self._silent_node = node if isinstance(error.__cause__, TimeoutError) else None
            raise

    async def call_coordinator[R: Response](
        self, request: Request, response_type: type[R], version: int, timeout_s: float | None = None
    ) -> R:
        """Send a request to the coordinator of the client's group."""
        if self._coordinator is None:
            with self.any_node() as node:
                self._coordinator = (await self.find_coordinator(node, self._setup.group, self._key_type)).node_id
        return await self.call(self._coordinator, request, response_type, version, timeout_s)

    async def committed_offset(self, partition: int) -> int:
        """Return the offset at which the group continues."""
        topic = offset_fetch.OffsetFetchRequestTopic(name=self._setup.topic, partition_indexes=(partition,))
        request = offset_fetch.OffsetFetchRequest(group_id=self._setup.group, topics=(topic,), require_stable=True)
        with self.rerouting():
            response = await self.call_coordinator(request, offset_fetch.OffsetFetchResponse, 7)
            raise_for_code(response.error_code, None, "OffsetFetch")
            (committed,) = response.topics[0].partitions
            raise_for_code(committed.error_code, None, "OffsetFetch")
        return max(0, committed.committed_offset)

    async def leader(self, partition: int) -> tuple[int, int]:
        """Return the leader of a partition and its epoch."""
        if partition not in self._leaders:
            with self.any_node() as node:
                (topic,) = (await self.call(node, metadata_request([self._setup.topic]), MetadataResponse, 12)).topics
            for state in topic.partitions:
                if state.leader_id >= 0:
                    self._leaders.setdefault(state.partition_index, (state.leader_id, state.leader_epoch))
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
