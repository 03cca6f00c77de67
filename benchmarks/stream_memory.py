"""Measures a node's memory before and after 10,000 cancelled `Consume` streams: `python -m benchmarks.stream_memory`.

It prints the resident memory, and how much of it Python's allocator and malloc have given to objects. Growth of the
second figure is a leak; the difference between the two is fragmentation. Needs Linux and glibc 2.33.
"""

import argparse
import asyncio
import ctypes
import random
import re
import signal
import sys
import tempfile
from pathlib import Path

import grpc.aio
from rich.progress import track

from benchmarks.process_usage import resident_mb
from ottla import Admin
from ottla.local import processes
from ottla.local.cluster import LocalCluster
from ottla.local.layout import LocalNode
from ottla.local.ports import free_base_port
from ottla.v1 import log_pb2, messaging_pb2, messaging_pb2_grpc

TOPIC = "t"
MB = 1 << 20
STATISTICS = re.compile(r"in allocated blocks += +([\d,]+).*?Total += +([\d,]+).*?malloc: (\d+)\n", re.DOTALL)


class MallocInfo(ctypes.Structure):
    """glibc's `struct mallinfo2`."""

    _fields_ = tuple(
        (name, ctypes.c_size_t)
        for name in "arena ordblks smblks hblks hblkhd usmblks fsmblks uordblks fordblks keepcost".split()  # noqa: SIM905
    )


def log_statistics(*_: object) -> None:
    """Write the statistics of both allocators to standard error. A forked node inherits this signal handler."""
    mallinfo = ctypes.CDLL(None).mallinfo2
    mallinfo.restype = MallocInfo
    info = mallinfo()
    sys._debugmallocstats()  # noqa: SLF001 - documented, in spite of its name
    print(f"malloc: {info.uordblks + info.hblkhd}", file=sys.stderr, flush=True)


async def print_memory(node: LocalNode, when: str) -> None:
    """Ask a node for its statistics, and print them."""
    skipped = len(node.log.read_text("utf-8"))
    pid = processes.send(node, signal.SIGUSR1)
    async with asyncio.timeout(10):
        while not (found := STATISTICS.search(node.log.read_text("utf-8"), skipped)):  # noqa: ASYNC110 - a file
            await asyncio.sleep(0.1)
    objects, arenas, malloc = (int(each.replace(",", "")) / MB for each in found.groups())
    print(f"{when}: resident {resident_mb(pid):.0f} MB, allocated {objects + malloc:.1f} MB, ", end="")
    print(f"free in Python's arenas {arenas - objects:.1f} MB", flush=True)


async def consume_and_cancel(client: "messaging_pb2_grpc.MessagingServiceAsyncStub", group: int) -> None:
    """Open a stream, wait for records, and cancel it without an acknowledgement."""
    stream = client.Consume()
    subscription = messaging_pb2.Subscription(group=f"g{group}", topics=[TOPIC])
    await stream.write(messaging_pb2.ConsumeRequest(subscribe=subscription))
    async for response in stream:
        if response.records:
            stream.cancel()
            return
    raise AssertionError("the node has ended a stream")


async def measure(cluster: LocalCluster, asked: argparse.Namespace) -> None:
    """Create the groups one by one, so that they count as "before"; then run the streams."""
    node = cluster.nodes[0]
    await cluster.up()
    async with Admin(cluster.bootstrap) as admin:
        await admin.create_topic(TOPIC, partitions=3)
    async with grpc.aio.insecure_channel(node.grpc) as channel:
        client = messaging_pb2_grpc.MessagingServiceStub(channel)
        records = [log_pb2.Record(key=b"%d" % key, value=b"x" * 1000) for key in range(30)]
        await client.Publish(messaging_pb2.PublishRequest(topic=TOPIC, records=records))
        for group in range(asked.concurrent):
            await consume_and_cancel(client, group)
        await asyncio.sleep(5)
        await print_memory(node, "before")
        for _ in track(range(asked.streams // asked.concurrent), "streams", transient=True):
            await asyncio.gather(*(consume_and_cancel(client, group) for group in range(asked.concurrent)))
        await print_memory(node, f"after {asked.streams} streams")
    await asyncio.sleep(asked.settle)
    await print_memory(node, f"{asked.settle:g} s later")


def main() -> None:
    """Measure on a new node."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--streams", type=int, default=10_000)
    parser.add_argument("--concurrent", type=int, default=100, help="streams at a time, each in its own group")
    parser.add_argument("--settle", type=float, default=400, help="idle seconds; request ids expire after 300")
    asked = parser.parse_args()
    signal.signal(signal.SIGUSR1, log_statistics)
    with tempfile.TemporaryDirectory(prefix="ottla-bench-") as folder:
        cluster = LocalCluster.init(Path(folder) / "cluster", nodes=1, base_port=free_base_port(1, random.Random()))
        try:
            cluster.start_stopped()
            asyncio.run(measure(cluster, asked))
        finally:
            cluster.down()


if __name__ == "__main__":
    main()
