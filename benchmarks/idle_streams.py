"""Measures the cost of idle `Consume` streams: `python -m benchmarks.idle_streams`.

They are opened at a steady pace, evenly over three nodes. The benchmark measures the nodes' memory and processor time,
how many streams the nodes end, and the latency of a producer at the same time.
"""

import argparse
import asyncio
import gc
import random
import tempfile
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from statistics import median
from typing import Any

import grpc.aio
import uvloop

from benchmarks.run import Bench
from ottla import Admin
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc as rpc

TOPIC = "idle"
PARTITIONS = 6
NODES = 3
ROUNDS = 5
"""The number of rounds of each measurement."""
ON_A_CONNECTION = 90
"""The number of streams per connection. A node accepts at most 100 concurrent calls on each."""
SETTLE_S = 300.0
IDLE_S = 20.0
"""How long the nodes' processor time is measured."""
MOST = 30_000


class Streams:
    """Clients that subscribe and read."""

    def __init__(self, cluster: LocalCluster, groups: int) -> None:
        self._addresses = [each.grpc for each in cluster.nodes]
        self._groups = groups
        self._channels: list[grpc.aio.Channel] = []
        self.ended: Counter[str] = Counter()
        """The number of streams that ended, by the node's error message."""

    async def hold(self, number: int) -> None:
        """Keep one stream open until the node ends it."""
        node, place = number % NODES, number // NODES
        connection = place // ON_A_CONNECTION * NODES + node
        while len(self._channels) <= connection:
            address = self._addresses[len(self._channels) % NODES]
            options = [("grpc.use_local_subchannel_pool", 1)]
            self._channels.append(grpc.aio.insecure_channel(address, options))
        call = rpc.MessagingServiceStub(self._channels[connection]).Consume()
        subscription = pb.Subscription(group=f"g{number % self._groups}", topics=[TOPIC])
        try:
            await call.write(pb.ConsumeRequest(subscribe=subscription))
            while await call.read() is not grpc.aio.EOF:
                pass
            self.ended["without an error"] += 1
        except grpc.aio.AioRpcError as error:
            self.ended[f"{error.code().name}: {error.details()}"] += 1

    async def close(self) -> None:
        """Close all connections."""
        for each in self._channels:
            await each.close()


async def acknowledgements(bench: Bench, when: str, seconds: float) -> float:
    """Return a producer's p99 latency in milliseconds: the median of several rounds, because other machines disturb
    some.
    """
    rounds: list[Mapping[str, Any]] = [
        await asyncio.to_thread(bench.ottla, "latency", "--seconds", str(seconds / ROUNDS)) for _ in range(ROUNDS)
    ]
    p50_ms = median(float(each["p50_ms"]) for each in rounds)
    p99_ms = median(float(each["p99_ms"]) for each in rounds)
    each_ms = ", ".join(f"{each['p99_ms']:.1f}" for each in rounds)
    print(f"acknowledgements {when}: p50 {p50_ms:.1f} ms, p99 {p99_ms:.1f} ms ({each_ms})", flush=True)
    return p99_ms


async def opened(streams: Streams, group: asyncio.TaskGroup, asked: argparse.Namespace) -> list[asyncio.Task[None]]:
    """Open all streams at the requested pace, and return their tasks."""
    loop, tasks = asyncio.get_running_loop(), []
    began_s = loop.time()
    for number in range(asked.streams):
        tasks.append(group.create_task(streams.hold(number)))
        await asyncio.sleep(began_s + number / asked.pace - loop.time())
    print(f"opened in {loop.time() - began_s:.0f} s", flush=True)
    return tasks


async def joined(admin: Admin, streams: Streams, asked: argparse.Namespace) -> None:
    """Wait until each stream is a member of its group."""
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    async with asyncio.timeout(SETTLE_S):
        members = 0
        while members < asked.streams - streams.ended.total():
            await asyncio.sleep(2)
            described = [await admin.describe_group(f"g{each}") for each in range(asked.groups)]
            members = sum(len(each.members) for each in described)
    print(f"all of them were members {loop.time() - began_s:.0f} s later", flush=True)


async def measure(cluster: LocalCluster, asked: argparse.Namespace) -> None:
    """Measure before the streams are opened, while they are open, and afterwards."""
    async with Admin(cluster.bootstrap) as admin:
        await admin.create_topic(TOPIC, partitions=PARTITIONS, replication_factor=NODES)
    bench = Bench(cluster, rounds=0)
    alone_ms = await acknowledgements(bench, "alone", asked.seconds)
    streams, before_mb = Streams(cluster, asked.groups), bench.memory_mb()
    async with asyncio.TaskGroup() as group:
        tasks = await opened(streams, group, asked)
        async with Admin(cluster.bootstrap) as admin:
            await joined(admin, streams, asked)
        before_s = bench.cpu_s()
        await asyncio.sleep(IDLE_S)
        percent = (bench.cpu_s() - before_s) / IDLE_S * 100 / NODES
        each_kb = (bench.memory_mb() - before_mb) * 1024 * NODES / asked.streams
        print(f"{each_kb:.0f} KB per stream on the largest node, {percent:.1f} % of a core per node", flush=True)
        beside_ms = await acknowledgements(bench, "beside them", asked.seconds)
        print(f"ended by a node: {streams.ended.total()}")
        for words, count in streams.ended.most_common(3):
            print(f"  {count} {words}")
        for task in tasks:
            task.cancel()
    await streams.close()
    again_ms = await acknowledgements(bench, "alone again", asked.seconds)
    print(
        f"with the streams, p99 is {beside_ms / max(alone_ms, again_ms):.1f} to "
        f"{beside_ms / min(alone_ms, again_ms):.1f} times as long"
    )


def main() -> None:
    """Measure on a new cluster."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--streams", type=int, default=10_000)
    parser.add_argument("--groups", type=int, default=100)
    parser.add_argument("--pace", type=int, default=300, help="streams opened per second")
    parser.add_argument("--seconds", type=float, default=50, help="of each measurement")
    asked = parser.parse_args()
    if not 0 < asked.streams <= MOST:
        parser.error(f"--streams goes up to {MOST:,}")
    with tempfile.TemporaryDirectory(prefix="ottla-bench-") as folder:
        cluster = LocalCluster.init(Path(folder) / "cluster", base_port=free_base_port(NODES, random.Random()))
        try:
            asyncio.run(cluster.up())
            # The clients run on the same cores as the nodes, so they should use little processor time.
            gc.disable()
            uvloop.run(measure(cluster, asked))
        finally:
            cluster.down()


if __name__ == "__main__":
    main()
