"""Measures how long SDK consumers of one group wait for their first record: `python -m benchmarks.first_record`.

Three local nodes have a topic with records in each partition. The benchmark measures the time from the start of the
consumers until each has received a record, and then the same for one more consumer.
"""

import argparse
import asyncio
import random
import tempfile
import time
from pathlib import Path
from statistics import median

from ottla import Admin, Consumer, Producer
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port

PARTITIONS_EACH = 3
LIMIT_S = 120.0


async def first_record(bootstrap: str, topic: str, group: str, found: asyncio.Event) -> None:
    """Read until cancelled. Sets `found` at the first record."""
    async with Consumer(bootstrap, group_id=group, enable_auto_commit=False) as consumer:
        await consumer.subscribe([topic])
        while True:
            if await consumer.poll(1.0):
                found.set()


async def measure(bootstrap: str, topic: str, group: str, count: int) -> tuple[float, float]:
    """Return the seconds until all consumers have a record, and until one more consumer has one."""
    async with asyncio.timeout(LIMIT_S), asyncio.TaskGroup() as tasks:
        reading = []
        seconds = []
        for more in (count, 1):
            began_s = time.perf_counter()
            found = [asyncio.Event() for _ in range(more)]
            reading += [tasks.create_task(first_record(bootstrap, topic, group, each)) for each in found]
            for each in found:
                await each.wait()
            seconds.append(time.perf_counter() - began_s)
        for task in reading:
            task.cancel()
    return seconds[0], seconds[1]


async def main(counts: list[int], repeats: int, delay_ms: int) -> None:
    """Measure groups of several sizes, several times each."""
    with tempfile.TemporaryDirectory(prefix="ottla-bench-") as folder:
        cluster = LocalCluster.init(
            Path(folder) / "c",
            base_port=free_base_port(3, random.Random()),
            settings={"group.initial.rebalance.delay.ms": str(delay_ms)},
        )
        try:
            await cluster.up()
            async with Admin(cluster.bootstrap) as admin:
                for count in counts:
                    topic = f"first-{count}"
                    partitions = PARTITIONS_EACH * (count + 1)
                    await admin.create_topic(topic, partitions=partitions, replication_factor=3)
                    async with Producer(cluster.bootstrap) as producer:
                        for number in range(partitions):
                            await producer.send(topic, b"x", partition=number)
                    found = [
                        await measure(cluster.bootstrap, topic, f"{topic}-{number}", count) for number in range(repeats)
                    ]
                    for what, each in zip(("together", "one more"), zip(*found, strict=True), strict=True):
                        shown = ", ".join(f"{seconds:.2f}" for seconds in each)
                        print(f"{count} members, {what}: median {median(each):.2f} s of {shown}", flush=True)
        finally:
            cluster.down()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--members", type=int, nargs="+", default=[1, 100])
    parser.add_argument("--repeats", type=int, default=5)
    parser.add_argument("--delay-ms", type=int, default=3000, help="group.initial.rebalance.delay.ms")
    asked = parser.parse_args()
    asyncio.run(main(asked.members, asked.repeats, asked.delay_ms))
