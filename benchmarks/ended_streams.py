"""Measures the effects of killing a proxy with thousands of `Consume` streams: `python -m benchmarks.ended_streams`.

A separate process opens the streams and is killed with SIGKILL. The benchmark measures the longest time that a producer
waits for an acknowledgement, and how often a broker is fenced or loses its lease.
"""

import argparse
import asyncio
import gc
import random
import re
import sys
import tempfile
import time
from pathlib import Path

import uvloop

import ottla
from benchmarks.idle_streams import NODES, PARTITIONS, TOPIC, Streams, opened
from ottla import Admin
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port

PRODUCED = "produced"
PAUSE_S = 0.005
LOST = re.compile(r"fencing a broker|lease not renewed|not serving|peer is gone")


async def hold(cluster: LocalCluster, asked: argparse.Namespace) -> None:
    """Open the streams, print "ready", and keep them until this process is killed."""
    streams = Streams(cluster, asked.groups)
    async with asyncio.TaskGroup() as group:
        await opened(streams, group, asked)
        await asyncio.sleep(asked.settle)
        print(f"ready {streams.ended.total()}", flush=True)


async def longest_wait_s(bootstrap: str, over: asyncio.Event) -> float:
    """Send a record every 5 ms until `over` is set. Returns the longest time until an acknowledgement, in seconds."""
    longest_s = 0.0

    async def send(producer: ottla.Producer, number: int) -> None:
        nonlocal longest_s
        began_s = time.perf_counter()
        await (await producer.send(PRODUCED, b"%d" % number))
        longest_s = max(longest_s, time.perf_counter() - began_s)

    async with ottla.Producer(bootstrap) as producer, asyncio.TaskGroup() as tasks:
        number = 0
        while not over.is_set():
            tasks.create_task(send(producer, number))
            number += 1
            await asyncio.sleep(PAUSE_S)
    return longest_s


def complaints(cluster: LocalCluster, sizes: dict[int, int]) -> list[str]:
    """Return the lines about lost leases in the nodes' logs. sizes: how much of each log to skip, by node id."""
    found = []
    for node in cluster.nodes:
        text = node.log.read_text(encoding="utf-8")
        found += [
            f"node {node.node_id}: {line[:150]}"
            for line in text[sizes.get(node.node_id, 0) :].splitlines()
            if LOST.search(line)
        ]
    return found


async def measure(cluster: LocalCluster, asked: argparse.Namespace) -> None:
    """Open the streams, kill their process, and print the effects."""
    async with Admin(cluster.bootstrap) as admin:
        for topic in (TOPIC, PRODUCED):
            await admin.create_topic(topic, partitions=PARTITIONS, replication_factor=NODES)
    holder = await asyncio.create_subprocess_exec(
        sys.executable,
        "-m",
        "benchmarks.ended_streams",
        "--hold",
        str(cluster.folder),
        *("--streams", str(asked.streams), "--pace", str(asked.pace)),
        *("--groups", str(asked.groups), "--settle", str(asked.settle)),
        stdout=asyncio.subprocess.PIPE,
    )
    assert holder.stdout is not None
    while not (line := await holder.stdout.readline()).startswith(b"ready"):
        print(line.decode().strip())
    print(f"{asked.streams} streams are open; ended by a node: {line.split()[1].decode()}")
    print(f"while they were opened: {len(complaints(cluster, {}))} lines about lost leases")
    sizes = {each.node_id: len(each.log.read_text("utf-8")) for each in cluster.nodes}
    over = asyncio.Event()
    async with asyncio.TaskGroup() as tasks:
        waiting = tasks.create_task(longest_wait_s(cluster.bootstrap, over))
        await asyncio.sleep(3)
        holder.kill()
        await asyncio.sleep(15)
        over.set()
    await holder.wait()
    found = complaints(cluster, sizes)
    print(f"a producer waited {waiting.result():.2f} s at most; {len(found)} lines about lost leases")
    print("\n".join(found[:10]))


def main() -> None:
    """Measure on a new cluster."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--streams", type=int, default=10_000)
    parser.add_argument("--groups", type=int, default=100)
    parser.add_argument("--pace", type=int, default=300, help="streams opened per second")
    parser.add_argument("--settle", type=float, default=20, help="seconds until the streams are killed")
    parser.add_argument("--hold", help=argparse.SUPPRESS)
    asked = parser.parse_args()
    gc.disable()
    if asked.hold:
        uvloop.run(hold(LocalCluster(Path(asked.hold)), asked))
        return
    with tempfile.TemporaryDirectory(prefix="ottla-bench-") as folder:
        cluster = LocalCluster.init(Path(folder) / "cluster", base_port=free_base_port(NODES, random.Random()))
        try:
            asyncio.run(cluster.up())
            uvloop.run(measure(cluster, asked))
        finally:
            cluster.down()


if __name__ == "__main__":
    main()
