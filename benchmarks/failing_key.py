"""Measures the effects of a key whose handler fails for minutes: `python -m benchmarks.failing_key`.

A thousand records arrive per second, one in a hundred with the failing key. The benchmark measures how many records of
other keys are handled before and during the failures, and the memory of the worker. It checks that the failing key's
records are handled in order afterwards.
"""

import argparse
import asyncio
import os
import random
import subprocess
import sys
import tempfile
from pathlib import Path

from benchmarks.process_usage import resident_mb
from ottla import Admin, App, Exponential, Message, Producer, Retry
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port

RATE, SHARE, KEYS = 1_000, 100, 5_000
BAD = b"bad"
VALUE = bytes(1000)
SLICE_S = 0.05
WARM_S = 10
"""In this time, the worker catches up with the records that were sent before it started."""
TOPIC = "orders"


async def produce(bootstrap: str, seconds: float) -> None:
    """Send RATE records per second."""
    loop = asyncio.get_running_loop()
    async with Producer(bootstrap) as producer:
        began_s, sent = loop.time(), 0
        while loop.time() - began_s < seconds:
            while sent < (loop.time() - began_s) * RATE:
                key = b"%d" % (sent % KEYS) if sent % SHARE else BAD
                await producer.send(TOPIC, VALUE, key=key)
                sent += 1
            await asyncio.sleep(SLICE_S)


class Worker:
    """Handles orders; those of one key fail while `broken`."""

    def __init__(self, bootstrap: str, expected: int) -> None:
        self._expected = expected
        self.well = asyncio.Event()
        self.app = App("billing", bootstrap=bootstrap)
        self.app.listen(TOPIC, retry=Retry(attempts=10_000, backoff=Exponential("1s", "30s")))(self.handle)
        self.broken = False
        self.others = 0
        self.bad: list[tuple[int, int]] = []

    async def handle(self, message: Message) -> None:
        """Handle one order."""
        if message.key != BAD:
            self.others += 1
        elif self.broken:
            raise ConnectionError("the bank does not know this customer")
        else:
            self.bad.append((message.partition, message.offset))
            if len(self.bad) == self._expected:
                self.well.set()

    async def rate(self, seconds: float) -> float:
        """Return how many records of other keys are handled per second."""
        before = self.others
        await asyncio.sleep(seconds)
        return (self.others - before) / seconds


async def measure(bootstrap: str, asked: argparse.Namespace, expected: int) -> None:
    """Print the figures. expected: the number of records with the failing key."""
    worker = Worker(bootstrap, expected)
    async with worker.app:
        await worker.rate(WARM_S)
        before = await worker.rate(asked.before)
        before_mb = resident_mb(os.getpid())
        worker.broken = True
        meanwhile = await worker.rate(asked.seconds)
        more_mb = resident_mb(os.getpid()) - before_mb
        worker.broken = False
        print(f"other keys: {before:.0f} records/s before, {meanwhile:.0f} during the failures")
        print(f"{meanwhile / before:.1%} of before; {more_mb:.1f} MB more", flush=True)
        async with asyncio.timeout(asked.seconds + 120):
            await worker.well.wait()
    assert worker.bad == sorted(worker.bad), "the key has lost its order"
    print(f"the key works again: {len(worker.bad)} records in order")


async def make_topic(bootstrap: str) -> None:
    """Create the topic for the orders."""
    async with Admin(bootstrap) as admin:
        await admin.create_topic(TOPIC, partitions=4)


def main() -> None:
    """Measure on a new cluster."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--before", type=float, default=20)
    parser.add_argument("--seconds", type=float, default=600, help="how long the key fails")
    parser.add_argument("--produce", help=argparse.SUPPRESS)
    asked = parser.parse_args()
    if asked.produce:
        asyncio.run(produce(asked.produce, asked.seconds))
        return
    with tempfile.TemporaryDirectory(prefix="ottla-bench-") as folder:
        cluster = LocalCluster.init(Path(folder) / "cluster", base_port=free_base_port(3, random.Random()))
        try:
            asyncio.run(cluster.up())
            asyncio.run(make_topic(cluster.bootstrap))
            total_s = WARM_S + asked.before + asked.seconds
            words = [sys.executable, "-m", "benchmarks.failing_key", "--produce", cluster.bootstrap]
            with subprocess.Popen([*words, "--seconds", str(total_s)]):
                asyncio.run(measure(cluster.bootstrap, asked, int(total_s * RATE / SHARE) - 1))
        finally:
            cluster.down()


if __name__ == "__main__":
    main()
