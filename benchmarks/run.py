"""Measures memory, throughput, latency and failover with the SDK, on a new local cluster: `make bench`.

The machine should be idle. Compare figures only within one run, because machines differ.
"""

import argparse
import json
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from rich.console import Console
from rich.table import Table

from benchmarks.process_usage import cpu_s, resident_mb
from ottla.local import processes
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port

NODES = 3
IDLE_SETTLE_S = 10
IDLE_S = 30
PARTITIONS_FOR_MEMORY = 1000
IDLE_CONNECTIONS = 10_000


class Figure(NamedTuple):
    """One measured value."""

    name: str
    value: float
    unit: str


class Bench:
    """A cluster and the commands that measure it."""

    def __init__(self, cluster: LocalCluster, rounds: int) -> None:
        self._cluster = cluster
        self._rounds = rounds

    def ottla(self, *words: str) -> Mapping[str, Any]:
        """Run an `ottla bench` command and return its results. Raises CalledProcessError."""
        done = subprocess.run(
            [sys.executable, "-m", "ottla", "bench", *words, "--json"],
            env={**os.environ, "OTTLA_BOOTSTRAP": self._cluster.bootstrap},
            stdout=subprocess.PIPE,
            check=True,
        )
        facts: Mapping[str, Any] = json.loads(done.stdout)
        return facts

    def memory_mb(self) -> float:
        """Return the memory of the largest node in MB."""
        return max(resident_mb(processes.pid(node)) for node in self._cluster.nodes)

    def cpu_s(self) -> float:
        """Return the processor time of all nodes so far, in seconds."""
        return cpu_s(processes.pid(node) for node in self._cluster.nodes)

    def idle(self) -> Iterator[Figure]:
        """Measure the memory and the processor time of idle nodes."""
        time.sleep(IDLE_SETTLE_S)
        before = self.cpu_s()
        time.sleep(IDLE_S)
        percent = (self.cpu_s() - before) / IDLE_S * 100
        yield Figure("memory of an idle node", round(self.memory_mb()), "MB")
        yield Figure("idle cluster of three", round(percent, 1), "% of a core")

    def throughput(self) -> Iterator[Figure]:
        """Measure one producer with acks=all."""
        for size, records in ((1024, 300_000), (100, 1_000_000)):
            facts = self.ottla("produce", "--size", str(size), "-n", str(records))
            yield Figure(f"produce {size} B", facts["records_per_s"], "records/s")

    def latency(self) -> Iterator[Figure]:
        """Measure the latency of unary calls at a steady rate."""
        facts = self.ottla("latency", "--seconds", "20")
        yield Figure("unary produce at 200/s, p50", facts["p50_ms"], "ms")
        yield Figure("unary produce at 200/s, p99", facts["p99_ms"], "ms")

    def failover(self) -> Iterator[Figure]:
        """Measure the gaps after leaders were killed, paused and stopped."""
        for how in ("kill", "pause", "stop"):
            words = ("--dir", str(self._cluster.folder), "--how", how, "--rounds", str(self._rounds))
            facts = self.ottla("failover", *words)
            yield Figure(f"gap after {how}, p50", facts["gap_p50_s"], "s")
            yield Figure(f"gap after {how}, worst", facts["gap_max_s"], "s")
            wrong = facts["failed"] + facts["lost"] + facts["duplicates"] + facts["out_of_order"]
            yield Figure(f"records failed or wrong after {how}", wrong, "")

    def connections(self) -> Iterator[Figure]:
        """Measure the cost of idle Kafka connections to one node."""
        kafka = self._cluster.nodes[0].kafka
        assert kafka is not None
        host, _, port = kafka.rpartition(":")
        quiet = self.ottla("latency", "--seconds", "20")["p99_ms"]
        before = self.memory_mb()
        many = [sys.executable, "-m", "benchmarks.idle_connections", host, port]
        with subprocess.Popen([*many, str(IDLE_CONNECTIONS)], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as clients:
            assert clients.stdin is not None
            assert clients.stdout is not None
            assert clients.stdout.readline() == b"open\n"
            more = self.memory_mb() - before
            busy = self.ottla("latency", "--seconds", "20")["p99_ms"]
            clients.stdin.close()
        name = f"{IDLE_CONNECTIONS:,} idle connections"
        yield Figure(f"memory of {name}", round(more), "MB")
        ratio = round(busy / quiet, 2)
        yield Figure(f"p99 of unary produce with {name}", ratio, "times as long")

    def partitions(self) -> Iterator[Figure]:
        """Measure the memory with many replicas. This runs last, because the topic is not deleted."""
        subprocess.run(
            [
                *(sys.executable, "-m", "ottla", "topics", "create", "many"),
                *("--partitions", str(PARTITIONS_FOR_MEMORY), "--replication-factor", str(NODES)),
            ],
            env={**os.environ, "OTTLA_BOOTSTRAP": self._cluster.bootstrap},
            check=True,
            capture_output=True,
        )
        time.sleep(IDLE_SETTLE_S)
        name = f"memory of a node with {PARTITIONS_FOR_MEMORY} replicas"
        yield Figure(name, round(self.memory_mb()), "MB")


@contextmanager
def _cluster(folder: Path) -> Iterator[tuple[LocalCluster, float]]:
    """Run a cluster. Yields it, and the seconds from its start to the first acknowledged record."""
    import asyncio

    from ottla import Admin, Producer

    cluster = LocalCluster.init(folder, nodes=NODES, base_port=free_base_port(NODES, random.Random()))

    async def first_ack() -> float:
        began = time.perf_counter()
        cluster.start_stopped()
        await cluster.wait_serving([node.node_id for node in cluster.nodes])
        async with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap) as producer:
            await admin.create_topic("first", partitions=1, replication_factor=NODES)
            await producer.send_and_wait("first", b"hello")
            return time.perf_counter() - began

    try:
        yield cluster, asyncio.run(first_ack())
    finally:
        cluster.down()


def show(figures: Sequence[Figure]) -> None:
    """Print a table."""
    table = Table("figure", "measured")
    for figure in figures:
        table.add_row(figure.name, f"{figure.value:,} {figure.unit}")
    Console().print(table)


def main() -> None:
    """Measure all figures, or only the given ones."""
    parser = argparse.ArgumentParser(description=__doc__)
    names = ("idle", "latency", "throughput", "connections", "failover", "partitions")
    parser.add_argument("only", nargs="*", help=f"figures to measure: {', '.join(names)}; by default all")
    parser.add_argument("--rounds", type=int, default=20, help="failures of each kind")
    parser.add_argument("--json", action="store_true")
    wanted = parser.parse_args()
    figures = []
    with tempfile.TemporaryDirectory(prefix="ottla-bench-") as folder, _cluster(Path(folder) / "cluster") as started:
        cluster, first_ack_s = started
        figures.append(Figure("start to first ack", round(first_ack_s, 2), "s"))
        bench = Bench(cluster, wanted.rounds)
        for name in wanted.only or names:
            measure: Callable[[], Iterator[Figure]] = getattr(bench, name)
            for figure in measure():
                figures.append(figure)
                print(f"{figure.name}: {figure.value:,} {figure.unit}", file=sys.stderr, flush=True)
    if wanted.json:
        print(json.dumps([figure._asdict() for figure in figures], indent=2))
    else:
        show(figures)


if __name__ == "__main__":
    main()
