"""All share coordinators on this broker, and how other nodes find one."""

import asyncio
import random
from contextlib import suppress

from ottla.cluster.coordination.errors import CoordinatorError
from ottla.cluster.coordination.replicas import Replicas, ServablePartitions
from ottla.cluster.coordination.runtime import CoordinatorRuntime
from ottla.cluster.coordination.shard import CoordinatorShard
from ottla.cluster.peers.rpc import PeerRpc
from ottla.cluster.services.coordinator_locator import CoordinatorTopic
from ottla.cluster.services.metadata_view import MetadataView
from ottla.cluster.shares.core.coordinator import (
    DeleteTopicStates,
    ReadState,
    ShareCoordinator,
    StoredState,
    WriteState,
)
from ottla.cluster.shares.messages import SHARE_STATE
from ottla.common.clock import Clock
from ottla.common.rounds import yield_to_loop
from ottla.kraft.metadata.topic_names import SHARE_STATE_TOPIC

CLEANUP_S = 60.0
"""How often the states of deleted topics are deleted."""


class ShareCoordinators:
    """Runs the coordinator of each partition of `__share_group_state` that this broker leads."""

    def __init__(
        self,
        replicas: Replicas,
        served: ServablePartitions,
        topic: CoordinatorTopic,
        metadata_view: MetadataView,
        rpc: PeerRpc,
        clock: Clock,
        rng: random.Random,
    ) -> None:
        self.runtime = CoordinatorRuntime[ShareCoordinator](SHARE_STATE_TOPIC, self, replicas, served, clock)
        self.states = rpc.register(SHARE_STATE, self, self)
        """Sends reads and writes to the coordinator of their key. The first one creates the topic."""
        self._topic = topic
        self._metadata_view = metadata_view
        self._rng = rng

    def new_machine(self) -> ShareCoordinator:
        """Return a coordinator without states."""
        return ShareCoordinator(self._rng)

    async def find(self, request: ReadState | WriteState) -> int:
        """Return the id of a request's coordinator, or -1. Raises CoordinatorNotAvailableError."""
        number = await self._topic.partition_of(request.key)
        return self._topic.leader(self._metadata_view.image, number)

    def describe(self, request: ReadState | WriteState) -> str:
        """Name the target in a message."""
        return f"the share coordinator of {request.key}"

    async def handle_rpc(self, request: ReadState | WriteState) -> StoredState:
        """Read or write a state for the leader of its partition."""
        return await self.runtime.shard(request.key).call(request)

    async def run_coordinators(self) -> None:
        """Load new shards and delete the states of deleted topics until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.runtime.run_shards())
            while True:
                await asyncio.sleep(CLEANUP_S)
                for shard in self.runtime.served():
                    # The next round handles a shard that is loading, moving or short of replicas now.
                    with suppress(CoordinatorError, TimeoutError):
                        async with asyncio.timeout(CLEANUP_S):
                            await self._delete_unknown_topics(shard)

    async def _delete_unknown_topics(self, shard: CoordinatorShard[ShareCoordinator]) -> None:
        topic_ids = {key.topic_id for key in shard.require_loaded().snapshots}
        unknown = topic_ids - self._metadata_view.image.topics_by_id.keys()
        # A topic that this node does not know may also be new.
        if unknown and await self._metadata_view.catch_up():
            request = DeleteTopicStates(unknown - self._metadata_view.image.topics_by_id.keys())
            has_more = True
            while has_more:
                has_more = await shard.call(request)
                await yield_to_loop()
        await yield_to_loop()
