"""Measures how a compaction affects producers: `python -m benchmarks.compaction`.

Three nodes compact a large log with many versions of each key at the same time. The benchmark measures the memory that
this takes, and the latency of acknowledgements in another topic, in turns with and without a compaction.
"""

import argparse
import asyncio
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from benchmarks.run import NODES, Bench
from ottla import Admin, Producer
from ottla.local import processes
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port

CHECK_MS = 500
VALUE = bytes(1000)
A_TURN = 1000
RESET_PEAK = "5"
"""Resets the peak memory of a process (proc(5), clear_refs)."""


class BigLog:
    """A topic with one partition on all nodes, which is compacted after `begin`."""

    def __init__(self, cluster: LocalCluster, name: str) -> None:
        self._cluster = cluster
        self._name = name

    async def fill(self, records: int, keys: int) -> None:
        """Write `records` records, each with one of `keys` keys at random."""
        rng = random.Random(1)
        async with Admin(self._cluster.bootstrap) as admin:
            await admin.create_topic(self._name, replication_factor=NODES, configs={"segment.bytes": str(64 << 20)})
        async with Producer(self._cluster.bootstrap) as producer:
            for start in range(0, records, A_TURN):
                for _ in range(min(A_TURN, records - start)):
                    await producer.send(self._name, VALUE, key=b"%d" % rng.randrange(keys))
                await asyncio.sleep(0)

    async def begin(self) -> None:
        """Enable compaction. The nodes begin at their next check of the log."""
        async with Admin(self._cluster.bootstrap) as admin:
            await admin.alter_topic_configs(self._name, set_={"cleanup.policy": "compact"})
        await asyncio.sleep(2 * CHECK_MS / 1000)

    def done(self) -> int:
        """Return how many nodes have compacted the log."""
        told = (node.log.read_text(encoding="utf-8") for node in self._cluster.nodes)
        return sum(
            any("compacted " in line and f"={self._name}-0" in line for line in each.splitlines()) for each in told
        )


class Memory:
    """Measures how much the nodes' peak memory grows."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._folders = [Path(f"/proc/{processes.pid(node)}") for node in cluster.nodes]
        for each in self._folders:
            (each / "clear_refs").write_text(RESET_PEAK, encoding="ascii")
        self._before = self._peaks()

    def more_mb(self) -> float:
        """Return by how many MB the peak has grown since this object was created, on the node with most growth."""
        return max(now - then for now, then in zip(self._peaks(), self._before, strict=True))

    def _peaks(self) -> list[float]:
        found = []
        for each in self._folders:
            lines = (each / "status").read_text(encoding="ascii").splitlines()
            found.append(int(next(line for line in lines if "VmHWM" in line).split()[1]) / 1024)
        return found


def measure(
    cluster: LocalCluster, asked: argparse.Namespace
) -> tuple[Sequence[Mapping[str, Any]], Sequence[Mapping[str, Any]], float]:
    """Return the latencies without a compaction, those during one, and the memory that it takes, in MB."""
    bench = Bench(cluster, rounds=0)
    words = ("latency", "--seconds", str(asked.seconds), "--rate", str(asked.rate))
    alone, beside, more_mb = [], [], 0.0
    for turn in range(asked.repeats):
        log = BigLog(cluster, f"big-{turn}")
        asyncio.run(log.fill(asked.records, asked.keys))
        alone.append(bench.ottla(*words))
        memory = Memory(cluster)
        asyncio.run(log.begin())
        began_s = time.perf_counter()
        found = bench.ottla(*words)
        if log.done():
            raise SystemExit("a compaction ended before the measurement: increase --records")
        beside.append(found)
        while log.done() < NODES:
            time.sleep(CHECK_MS / 1000)
        more_mb = max(more_mb, memory.more_mb())
        print(
            f"p99 {alone[-1]['p99_ms']} ms alone, {found['p99_ms']} ms during the compaction, which took "
            f"{time.perf_counter() - began_s:.0f} s with {memory.more_mb():.0f} MB",
            file=sys.stderr,
            flush=True,
        )
    return alone, beside, more_mb


def main() -> None:
    """Measure on a new cluster."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=400_000, help="of 1 KB, in each log")
    parser.add_argument("--keys", type=int, default=50_000)
    parser.add_argument("--seconds", type=float, default=10, help="of each measurement")
    parser.add_argument("--rate", type=int, default=200, help="records a second")
    parser.add_argument("--repeats", type=int, default=3)
    asked = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="ottla-bench-") as folder:
        cluster = LocalCluster.init(
            Path(folder) / "cluster",
            base_port=free_base_port(NODES, random.Random()),
            settings={"log.retention.check.interval.ms": str(CHECK_MS)},
        )
        try:
            asyncio.run(cluster.up())
            alone, beside, more_mb = measure(cluster, asked)
        finally:
            cluster.down()
    for name, runs in (("alone", alone), ("during a compaction", beside)):
        middle = [statistics.median(run[key] for run in runs) for key in ("p50_ms", "p99_ms")]
        print(f"acknowledgements {name}: p50 {middle[0]:.2f} ms, p99 {middle[1]:.2f} ms")
    ratio = statistics.median(b["p99_ms"] / a["p99_ms"] for a, b in zip(alone, beside, strict=True))
    print(f"p99 {ratio:.2f} times as long; {more_mb:.0f} MB more in a node")


if __name__ == "__main__":
    main()
