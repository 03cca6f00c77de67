"""Compares this version with another one: `make bench-against COMMIT=...`.

Both run in turn on this machine, and only the ratio of each pair counts. Each run starts three nodes, produces records
with librdkafka, and kills the leader. A ratio above its limit is marked, and the exit code is 1.
"""

import argparse
import compileall
import json
import os
import random
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import confluent_kafka
from rich.console import Console
from rich.table import Table

from benchmarks.process_usage import cpu_s
from ottla.local.ports import free_base_port

ROOT = Path(__file__).parents[1]
IDLE_S = 3.0
KILLS = 15
"""Single failovers vary by a factor of five, so the median of a few says little."""
MEGABYTE = 1 << 20


class Load(NamedTuple):
    """Records that one producer sends as fast as it can."""

    topic: str
    partitions: int
    value_bytes: int
    records: int
    has_keys: bool


LARGE_RECORDS = Load("large", partitions=1, value_bytes=1000, records=200_000, has_keys=True)
SMALL_RECORDS = Load("small", partitions=6, value_bytes=100, records=1_500_000, has_keys=False)


class Limit(NamedTuple):
    """One figure, its unit, and its maximum ratio to the other version's value."""

    name: str
    unit: str
    ratio: float


LIMITS = (
    Limit("CPU per record of 1 KB", "us", 1.05),
    Limit("CPU per record of 100 B", "us", 1.05),
    Limit("time per record of 100 B", "us", 1.1),
    Limit("failover", "ms", 1.1),
    Limit("start-up", "s", 1.1),
    Limit("idle memory", "MB", 1.1),
)


class Version:
    """A source tree whose commands are run as a user would run them."""

    def __init__(self, tree: Path) -> None:
        self.tree = tree

    @contextmanager
    def running(self, folder: Path) -> Iterator[tuple[list[dict[str, Any]], float]]:
        """Run a new cluster. Provides its nodes as `ottla local status` lists them, and the seconds of its start."""
        began_s = time.perf_counter()
        port = free_base_port(3, random.Random())
        self._ottla("local", "init", "--dir", str(folder), "--base-port", str(port))
        self._ottla("local", "up", "--dir", str(folder))
        start_up_s = time.perf_counter() - began_s
        try:
            yield json.loads(self._ottla("local", "status", "--dir", str(folder), "--json")), start_up_s
        finally:
            self._ottla("local", "down", "--dir", str(folder))

    def measure(self, folder: Path) -> list[float]:
        """Return the figures in the order of LIMITS, from a new cluster."""
        with self.running(folder) as (nodes, start_up_s):
            time.sleep(IDLE_S)
            memory = sum(_private_bytes(node["pid"]) for node in nodes) / MEGABYTE
            large_cpu_us, _ = self._produce(LARGE_RECORDS, nodes)
            small_us = self._produce(SMALL_RECORDS, nodes)
            found = json.loads(self._ottla("bench", "failover", "--dir", str(folder), "--rounds", str(KILLS), "--json"))
            return [large_cpu_us, *small_us, found["gap_p50_s"] * 1000, start_up_s, memory]

    def _produce(self, load: Load, nodes: list[dict[str, Any]]) -> tuple[float, float]:
        """Return the nodes' processor time and the elapsed time for each record, in microseconds."""
        self._ottla("topics", "create", load.topic, f"--partitions={load.partitions}", "--bootstrap", nodes[0]["grpc"])
        producer = confluent_kafka.Producer({"bootstrap.servers": nodes[0]["kafka"], "acks": "all", "linger.ms": 5})
        producer.list_topics(load.topic, timeout=60)
        pids, value = [node["pid"] for node in nodes], os.urandom(load.value_bytes)
        cpu_before_s, began_s = cpu_s(pids), time.perf_counter()
        for number in range(load.records):
            while True:
                try:
                    producer.produce(load.topic, value, b"%d" % number if load.has_keys else None)
                    break
                except BufferError:
                    producer.poll(0.1)
        assert producer.flush(60) == 0, "some records were not delivered"
        elapsed_s = time.perf_counter() - began_s
        return (cpu_s(pids) - cpu_before_s) * 1e6 / load.records, elapsed_s * 1e6 / load.records

    def _ottla(self, *arguments: str) -> str:
        done = subprocess.run(
            [sys.executable, "-m", "ottla", *arguments],
            cwd=self.tree,
            env={**os.environ, "PYTHONPATH": str(self.tree)},
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode:
            sys.exit(f"`ottla {' '.join(arguments)}` of {self.tree} failed: {done.stderr or done.stdout}")
        return done.stdout


def _private_bytes(pid: int) -> int:
    """Return the memory of a process that it does not share. Forked nodes share what they have imported."""
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text(encoding="ascii").splitlines()
    return 1024 * sum(int(line.split()[1]) for line in lines if line.startswith(("Private_Clean", "Private_Dirty")))


@contextmanager
def other_version(commit: str) -> Iterator[Version]:
    """Check out a commit for the duration of the block."""
    with tempfile.TemporaryDirectory(prefix="ottla-against-") as folder:
        tree = Path(folder) / "tree"
        subprocess.run(["git", "worktree", "add", "--quiet", "--detach", str(tree), commit], cwd=ROOT, check=True)
        try:
            # As `make setup` does for this version. Otherwise the other one may compile its modules at every start.
            compileall.compile_dir(tree, quiet=1, rx=re.compile("/tests/"))
            yield Version(tree)
        finally:
            subprocess.run(["git", "worktree", "remove", "--force", str(tree)], cwd=ROOT, check=True)


def main(commit: str, pairs: int) -> int:
    """Print the ratios, and return the exit code."""
    console, ours = Console(), Version(ROOT)
    found: list[tuple[list[float], list[float]]] = []
    with other_version(commit) as theirs:
        for pair in range(pairs):
            order = [ours, theirs] if pair % 2 else [theirs, ours]
            measured: dict[Version, list[float]] = {}
            for version in order:
                with tempfile.TemporaryDirectory(prefix="ottla-against-") as folder:
                    measured[version] = version.measure(Path(folder) / "cluster")
            found.append((measured[ours], measured[theirs]))
            console.print(f"pair {pair + 1} of {pairs}, load {os.getloadavg()[0]:.1f}")
    return _report(console, commit, found)


def _report(console: Console, commit: str, found: list[tuple[list[float], list[float]]]) -> int:
    table = Table("figure", "now", commit, "median ratio", "quartiles", "at most")
    is_too_high = False
    for place, limit in enumerate(LIMITS):
        now, then = ([pair[side][place] for pair in found] for side in (0, 1))
        ratios = sorted(one / other for one, other in zip(now, then, strict=True))
        median = statistics.median(ratios)
        quartiles: list[Any] = statistics.quantiles(ratios, n=4) if len(ratios) > 1 else [median] * 3
        is_too_high |= median > limit.ratio
        table.add_row(
            limit.name,
            f"{statistics.median(now):.3g} {limit.unit}",
            f"{statistics.median(then):.3g} {limit.unit}",
            f"{median:.2f}" + (" (above the limit)" if median > limit.ratio else ""),
            f"{quartiles[0]:.2f} to {quartiles[2]:.2f}",
            f"{limit.ratio:.2f}",
        )
    console.print(table)
    return int(is_too_high)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit", help="a commit, branch or tag")
    parser.add_argument("--pairs", type=int, default=10)
    asked = parser.parse_args()
    sys.exit(main(asked.commit, asked.pairs))
