"""A replica manager of node 1 on a simulated disk. The test plays its peers."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from ottla.cluster.counters import IsrChanges
from ottla.cluster.peers.network import Peer, PeerStream
from ottla.cluster.replication.frames import FollowerFrame, decode_follower_frame
from ottla.cluster.replication.isr_proposals import IsrAnswer, RequestedIsr
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.replica_manager import ReplicaManager
from ottla.kraft.metadata.image import PartitionRegistration
from ottla.simulator.cluster import until
from ottla.simulator.disk import SimDisk
from ottla.storage.log_config import LogConfig
from ottla.storage.log_directory import LogDirectory
from tests.cluster.replication.replicas import TOPIC_ID, Pipe, pipes
from tests.storage.batches import NOW_MS
from tests.support.clocks import LoopSetClock

T0 = TopicIdPartition(TOPIC_ID, 0)


class Harness:
    """A replica manager of node 1 on a disk; the streams that it opens, and the ISR changes that it proposes."""

    def __init__(self, directory: LogDirectory) -> None:
        self.directory = directory
        self.streams: dict[int, Pipe] = {}
        self.proposed: list[RequestedIsr] = []
        self.logs_lost = 0
        self.node_id = 1
        self.broker_epoch = 10
        self.metadata_level = 1
        self.unfit: set[int] = set()
        self.clock = LoopSetClock()
        self.manager = ReplicaManager(
            directory,
            self,
            self.clock,
            random.Random(1),
            incarnation=self,
            addresses=self,
            controller=self,
            isr_changes=IsrChanges(),
        )
        self.manager.on_log_lost.add(self._lost)

    @classmethod
    async def opened(cls, on: SimDisk) -> Harness:
        directory = await LogDirectory.open(on, node_id=1)
        await directory.load(lambda _: LogConfig(), now_ms=NOW_MS)
        return cls(directory)

    @asynccontextmanager
    async def open_stream(self, peer: Peer, _method: str) -> AsyncIterator[PeerStream]:
        """Stand in for the peer network's method. The leader's end of the stream goes into `streams`."""
        self.streams[peer.node_id], here = pipes()
        yield here

    def find(self, node_id: int) -> Peer:
        return Peer(node_id, f"node{node_id}:9190")

    def eligible(self, node_id: int, _broker_epoch: int) -> bool:
        return node_id not in self.unfit

    async def propose(self, proposals: list[RequestedIsr]) -> list[IsrAnswer]:
        self.proposed += proposals
        return []

    def _lost(self) -> None:
        self.logs_lost += 1

    async def have(self, config: LogConfig | None = None) -> Partition:
        """The replica of partition 0."""
        await self.manager.prepare([(T0, "t", config or LogConfig())])
        return self.manager.partitions[T0]

    async def hears(self, leader: int) -> FollowerFrame:
        """Return the next frame that this node sends to a leader, skipping greetings."""
        await until(lambda: leader in self.streams, 5.0, f"a stream to node {leader}")
        while True:
            async with asyncio.timeout(5.0):
                frame = decode_follower_frame(await self.streams[leader].receive())
            if frame != FollowerFrame(broker_epoch=self.broker_epoch):
                return frame


def led_by(
    leader: int, epoch: int, *, isr: tuple[int, ...] = (1, 2, 3), partition_epoch: int = 0
) -> PartitionRegistration:
    return PartitionRegistration(
        replicas=(1, 2, 3), isr=isr, leader=leader, leader_epoch=epoch, partition_epoch=partition_epoch
    )
