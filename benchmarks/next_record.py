"""Measures how long consumers without the SDK wait after a failure: `python -m benchmarks.next_record`.

Three local nodes have one partition with a steady stream of records, and two of them have a consumer. The benchmark
kills the partition's leader, the node to which the reading consumer is connected, or that consumer itself. It measures
the longest time without a record afterwards.
"""

import argparse
import asyncio
import contextlib
import random
import tempfile
import time
from itertools import pairwise
from pathlib import Path
from statistics import median

import grpc.aio

from ottla import Admin
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc as rpc

TOPIC = "lives"
PAUSE_S = 0.005
AGAIN_S = 0.05
"""The pause between two streams of a consumer."""
WATCHED_S = 3.0
"""How long the records are observed after each kill."""
CALM_S = 12.0
"""After this time, all replicas are in sync and all members have joined."""


class Consumer:
    """A consumer that connects to the next node when its stream has ended."""

    def __init__(self, addresses: list[str], first: int, seen: list[tuple[float, "Consumer"]]) -> None:
        self._addresses = addresses
        self._seen = seen
        self.at = first
        """The index of its node."""
        self.begin()

    def begin(self) -> None:
        """Start, or start again after a kill."""
        self.life = asyncio.get_running_loop().create_task(self._run())

    async def _run(self) -> None:
        while True:
            async with grpc.aio.insecure_channel(self._addresses[self.at]) as channel:
                with contextlib.suppress(grpc.aio.AioRpcError):
                    await self._consume(rpc.MessagingServiceStub(channel).Consume())
            self.at = (self.at + 1) % len(self._addresses)
            await asyncio.sleep(AGAIN_S)

    async def _consume(self, call: grpc.aio.StreamStreamCall[pb.ConsumeRequest, pb.ConsumeResponse]) -> None:
        await call.write(pb.ConsumeRequest(subscribe=pb.Subscription(group="g", topics=[TOPIC])))
        while isinstance(answer := await call.read(), pb.ConsumeResponse):
            if answer.records:
                self._seen.append((time.perf_counter(), self))
                await call.write(pb.ConsumeRequest(ack=[each.ack_id for each in answer.records]))


async def publish(addresses: list[str]) -> None:
    """Publish a record every few milliseconds, to a random node, without waiting for earlier ones."""
    async with contextlib.AsyncExitStack() as open_ones, asyncio.TaskGroup() as tasks:
        listeners = [
            rpc.MessagingServiceStub(await open_ones.enter_async_context(grpc.aio.insecure_channel(each)))
            for each in addresses
        ]
        record = log_pb2.Record(value=bytes(100))
        rng = random.Random()

        async def one() -> None:
            with contextlib.suppress(grpc.aio.AioRpcError):
                await rng.choice(listeners).Publish(pb.PublishRequest(topic=TOPIC, records=[record]), timeout=5)

        while True:
            tasks.create_task(one())
            await asyncio.sleep(PAUSE_S)


async def without_a_record(cluster: LocalCluster, what: str, seen: list[tuple[float, Consumer]]) -> float:
    """Kill the leader, the consumer's node, or the consumer. Returns the longest time without a record, in seconds."""
    reader, killed = seen[-1][1], 0
    async with Admin(cluster.bootstrap) as admin:
        leader = (await admin.topics([TOPIC]))[0].partitions[0].leader_id
    if what == "consumer":
        reader.life.cancel()
    else:
        killed = leader if what == "leader" else reader.at + 1
        cluster.kill(killed)
    began_s = time.perf_counter()
    await asyncio.sleep(WATCHED_S)
    times = [began_s, *(when for when, _ in seen if when > began_s), time.perf_counter()]
    longest_s = max(after - before for before, after in pairwise(times))
    if killed:
        cluster.start(killed)
        await cluster.wait_serving([killed])
    else:
        reader.begin()
    await asyncio.sleep(CALM_S)
    return longest_s


async def main(rounds: int) -> None:
    """Measure each kind of failure several times."""
    with tempfile.TemporaryDirectory(prefix="ottla-bench-") as folder:
        cluster = LocalCluster.init(Path(folder) / "c", base_port=free_base_port(3, random.Random()))
        try:
            await cluster.up()
            async with Admin(cluster.bootstrap) as admin:
                await admin.create_topic(TOPIC, partitions=1, replication_factor=3)
            addresses = [each.grpc for each in cluster.nodes]
            seen: list[tuple[float, Consumer]] = []
            consumers = [Consumer(addresses, first, seen) for first in (0, 1)]
            async with asyncio.TaskGroup() as tasks:
                publishing = tasks.create_task(publish(addresses))
                await asyncio.sleep(CALM_S)
                for what in ("leader", "asked node", "consumer"):
                    found = [await without_a_record(cluster, what, seen) for _ in range(rounds)]
                    shown = ", ".join(f"{each:.2f}" for each in sorted(found))
                    print(f"{what} killed: median {median(found):.2f} s of {shown}", flush=True)
                publishing.cancel()
            for each in consumers:
                each.life.cancel()
        finally:
            cluster.down()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    asyncio.run(main(parser.parse_args().rounds))
