"""The share-partitions that this broker serves."""

import asyncio
from collections.abc import Iterator

from ottla.cluster.coordination.errors import CoordinatorLoadInProgressError
from ottla.cluster.errors import NotLeaderOrFollowerError, UnknownTopicOrPartitionError
from ottla.cluster.peers.rpc import PeerRpc
from ottla.cluster.replication.partition import Partition
from ottla.cluster.services.leader_locator import PartitionLeaderLocator
from ottla.cluster.services.served_partitions import ServedPartitions
from ottla.cluster.shares.core.records import SharePartitionKey
from ottla.cluster.shares.leader import LeaderDependencies, Outcome, SharePartitionLeader
from ottla.cluster.shares.messages import LOAD_SHARE_PARTITION, LoadSharePartition, SharePartitionOffsets
from ottla.common.concurrency import shielded

LOADS_MAX = 20_000
"""The most share-partitions that are loading. A client can invent their groups."""


class SharePartitionLeaders:
    """Loads a share-partition when it is first used, and closes it when the leader epoch of its partition ends."""

    def __init__(self, partitions: ServedPartitions, node: LeaderDependencies, rpc: PeerRpc) -> None:
        self.loads = rpc.register(LOAD_SHARE_PARTITION, self, PartitionLeaderLocator(node.metadata_view))
        """Sends a request to the leader of its partition."""
        self._partitions = partitions
        self._node = node
        self._leaders: dict[SharePartitionKey, tuple[SharePartitionLeader, asyncio.Task[None]]] = {}
        self._tasks: asyncio.TaskGroup | None = None
        self._loading: set[Outcome] = set()

    async def run_leaders(self) -> None:
        """Run the share-partitions until cancelled."""
        async with asyncio.TaskGroup() as self._tasks:
            try:
                await asyncio.Event().wait()
            finally:
                self._tasks = None
                for leader in self.all_leaders():
                    self._close(leader, NotLeaderOrFollowerError("this node is stopping"))

    def all_leaders(self, group_id: str | None = None) -> Iterator[SharePartitionLeader]:
        """Yield the share-partitions that are loading or serving: all, or those of one group."""
        return (leader for leader, _ in tuple(self._leaders.values()) if group_id in (None, leader.key.group_id))

    def roles_changed(self) -> None:
        """Close the share-partitions whose leader epoch has ended."""
        for leader in self.all_leaders():
            try:
                leader.partition.leader_in(leader.leader_epoch)
            except NotLeaderOrFollowerError as error:
                self._close(leader, error.with_traceback(None))

    def open(self, key: SharePartitionKey, partition: Partition, *, has_change: bool = False) -> SharePartitionLeader:
        """Return the share-partition of a key, which may still be loading. Raises retriable errors."""
        leader_epoch = partition.leader().leader_epoch
        if partition.identity.topic_id != key.topic_id:
            raise UnknownTopicOrPartitionError(f"{partition.name} belongs to another topic with the same name")
        if key in self._leaders:
            leader, _ = self._leaders[key]
            is_current = leader.partition is partition and leader.leader_epoch == leader_epoch
            if is_current and leader.error is None and not has_change:
                return leader
            self._close(leader, NotLeaderOrFollowerError(f"the share state of {partition.name} is loaded again"))
        if self._tasks is None:
            raise NotLeaderOrFollowerError(f"this node is starting or stopping, so it does not serve {partition.name}")
        if len(self._loading) >= LOADS_MAX:
            raise CoordinatorLoadInProgressError(f"this node is loading {LOADS_MAX} share-partitions: try again")
        leader = SharePartitionLeader(key, partition, self._node)
        self._loading.add(leader.loaded)
        leader.loaded.add_done_callback(self._loading.discard)
        self._leaders[key] = leader, self._tasks.create_task(self._run(leader, has_change=has_change))
        return leader

    async def _run(self, leader: SharePartitionLeader, *, has_change: bool) -> None:
        await leader.run_share_partition(has_change=has_change)
        del self._leaders[leader.key]

    def _close(self, leader: SharePartitionLeader, error: NotLeaderOrFollowerError) -> None:
        self._leaders.pop(leader.key)[1].cancel()
        leader.close(error)

    async def handle_rpc(self, request: LoadSharePartition) -> SharePartitionOffsets:
        """Load a share-partition for its group's coordinator, and return its progress."""
        partition = self._partitions.serve(request.topic, request.partition)
        leader = self.open(request.key, partition, has_change=request.has_change)
        if (error := await shielded(leader.loaded)) is not None:
            raise error
        return leader.offsets()
