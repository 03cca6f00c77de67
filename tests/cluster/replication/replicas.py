"""Replicas on simulated disks and a stream in memory, for the tests of replication and handlers."""

import asyncio
import random
from uuid import UUID

from ottla.cluster.peers.network import PeerGoneError
from ottla.cluster.replication.disk_guard import DiskGuard
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.partition_state import LeaderState
from ottla.cluster.replication.replication_quota import ReplicationQuota
from ottla.simulator.disk import SimDisk
from ottla.storage.log_config import LogConfig
from ottla.storage.partition_log import PartitionLog
from tests.storage.batches import NOW_MS, batch
from tests.support.clocks import LoopSetClock

TOPIC_ID = UUID(int=7)


def disk() -> SimDisk:
    return SimDisk(random.Random(1))


def replica(
    node_id: int, index: int = 0, *, on: SimDisk | None = None, guard: DiskGuard | None = None, topic: str = "t"
) -> Partition:
    """An empty replica of `t-<index>`."""
    log = PartitionLog.create(on or disk(), f"t-{index}", LogConfig(), now_ms=NOW_MS)
    return Partition(TopicIdPartition(TOPIC_ID, index), topic, log, node_id, guard or DiskGuard(log.disk))


def lead(
    partition: Partition,
    epoch: int,
    *,
    isr: tuple[int, ...] = (1, 2),
    min_isr: int = 2,
    node_id: int = 1,
    replicas: tuple[int, ...] = (1, 2),
) -> LeaderState:
    """Begin to lead."""
    state = LeaderState.elected(
        node_id=node_id,
        leader_epoch=epoch,
        partition_epoch=epoch,
        replicas=replicas,
        isr=isr,
        log_end_offset=partition.log.log_end_offset,
        flushed_offset=partition.log.flushed_offset,
        high_watermark=partition.high_watermark,
        min_insync_replicas=min_isr,
        now_ms=0,
    )
    partition.become_leader(state)
    return state


def append(partition: Partition, *values: bytes) -> int:
    """Append at a leader, durably. Returns the base offset."""
    appended = partition.append_as_leader(batch(*values), acks_all=False, now_wall_ms=NOW_MS, now_ms=0)
    flush(partition)
    return appended.base_offset


def flush(partition: Partition) -> None:
    """Flush at once, like group commit."""
    log = partition.log
    pending_reply = log.state.begin_flush()
    for file in pending_reply.files:
        file.node.saved(file.node.mark)
    log.state.complete_flush(pending_reply)
    partition.flushed()


def quota(node_id: int = 1) -> ReplicationQuota:
    """Return a quota that throttles nothing yet and uses the event loop's time."""
    return ReplicationQuota(node_id, LoopSetClock())


class Pipe:
    """One side of a stream in memory."""

    def __init__(self, peer_id: int, out: asyncio.Queue[bytes], into: asyncio.Queue[bytes]) -> None:
        self.peer_id = peer_id
        self.out = out
        self.into = into
        self.frames = 0
        self.bytes = 0

    async def send(self, frame: bytes) -> None:
        self.frames += 1
        self.bytes += len(frame)
        await self.out.put(frame)

    async def receive(self) -> bytes:
        frame = await self.into.get()
        if frame == b"end":
            raise PeerGoneError("the stream has ended")
        return frame


def pipes() -> tuple[Pipe, Pipe]:
    """The leader's (node 1) and the follower's (node 2) side."""
    there: asyncio.Queue[bytes] = asyncio.Queue()
    back: asyncio.Queue[bytes] = asyncio.Queue()
    return Pipe(2, there, back), Pipe(1, back, there)


class Led:
    """The partitions of a leader, and those whose followers its sessions have reported as caught up or stuck."""

    def __init__(self, *leaders: Partition) -> None:
        self.partitions = {each.identity: each for each in leaders}
        self.caught_up: list[Partition] = []
        self.stuck: list[Partition] = []

    def consider_join(self, partition: Partition) -> None:
        self.caught_up.append(partition)

    def consider_leave(self, partition: Partition) -> None:
        self.stuck.append(partition)
