"""A leader and a follower on one replication stream."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from ottla.cluster.event_loop.pace import Pace
from ottla.cluster.peers.network import Peer, PeerStream
from ottla.cluster.replication.leader_session import LeaderSession
from ottla.cluster.replication.partition import Partition, TopicIdPartition
from ottla.cluster.replication.replica_fetcher import ReplicaFetcher
from ottla.simulator.cluster import until
from tests.cluster.replication.replicas import Led, Pipe, flush, pipes, quota
from tests.storage.batches import batches_of
from tests.support.clocks import SetClock


class Pair:
    """A leader (node 1) and a follower (node 2) with the same partitions, joined by a stream."""

    def __init__(self, leaders: list[Partition], followers: list[Partition]) -> None:
        self.leaders, self.followers = leaders, followers
        self.led = Led(*leaders)
        self.streams = 0
        self.broker_epoch = 20
        self.metadata_level = 1
        self.pipes: tuple[Pipe, Pipe] | None = None
        self.leading, self.following = quota(1), quota(2)
        self.fetcher = ReplicaFetcher(
            self, Peer(1, "node1:9190"), self, self, SetClock(), random.Random(1), self.following, self
        )

    async def before_truncation(self, partition: Partition, offset: int) -> None:
        """Keep nothing: tests/simulation/lost_metadata tests stray logs."""

    def copy_again(self, identity: TopicIdPartition, reason: str, *, may_be_in_sync: bool) -> None:
        raise AssertionError(f"{identity} would be copied again: {reason}")

    async def save_high_watermarks(self) -> None:
        """Store nothing: no node restarts here."""

    def request_flush(self, partition: Partition) -> None:
        flush(partition)
        self.fetcher.flushed(partition.identity)

    @asynccontextmanager
    async def open_stream(self, peer: Peer, method: str) -> AsyncIterator[PeerStream]:
        """Stand in for the peer network's method. Both ends of the stream live until the block exits."""
        self.streams += 1
        self.pipes = there, here = pipes()
        self.led.partitions = {each.identity: each for each in self.leaders}
        session = LeaderSession(there, self.led, SetClock(), self.leading, Pace())
        serving = asyncio.get_running_loop().create_task(session.serve_follower())
        try:
            yield here
        finally:
            serving.cancel()
            await asyncio.wait([serving])
            if not serving.cancelled():
                serving.exception()

    async def run(self, work: Callable[[], object]) -> None:
        """Replicate all partitions in their leaders' epochs while `work` runs. `work` may be a coroutine function."""
        fetching = asyncio.get_running_loop().create_task(self.fetcher.fetch_from_leader())
        for leader, follower in zip(self.leaders, self.followers, strict=True):
            follower.become_follower(1, leader.leader_epoch)
            self.fetcher.follow(follower, leader.leader_epoch)
        try:
            result = work()
            if asyncio.iscoroutine(result):
                await result
        finally:
            fetching.cancel()
            await asyncio.wait([fetching])

    async def equal(self) -> None:
        """Wait until the follower has everything and knows that it is committed."""

        def same() -> bool:
            return all(
                batches_of(a.log) == batches_of(b.log) and a.high_watermark == b.high_watermark
                for a, b in zip(self.leaders, self.followers, strict=True)
            )

        await until(same, 10.0, "equal logs")
