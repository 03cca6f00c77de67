"""Measures the cost of consumers that have read everything: `python -m benchmarks.idle_consumers`.

Each polls again after each empty response, twice per second. The benchmark measures the nodes' processor time per poll,
and a producer's latency: alone, beside the consumers, and beside as many clients of a process that is not a broker. The
last case shows the effect of the clients' own processor time.
"""

import argparse
import asyncio
import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from benchmarks.group_members import Connection
from benchmarks.pollers import Leader
from benchmarks.run import Bench
from ottla import Admin
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.wire.messages.metadata import MetadataRequest, MetadataRequestTopic

TOPIC = "quiet"
NODES = 3
SETTLE_S = 2.0
LOWEST = 19
"""The lowest priority in Linux."""
LIMITS = {"consumers": 30_000, "seconds": 120.0, "rate": 2_000, "repeats": 50}


async def quiet_topic(cluster: LocalCluster) -> list[Leader]:
    """Create an empty topic of which each node leads one partition. Returns the leaders."""
    async with Admin(cluster.bootstrap) as admin:
        await admin.create_topic(TOPIC, partitions=NODES, replication_factor=NODES)
    host, port = str(cluster.nodes[0].kafka).rsplit(":", 1)
    connection = await Connection.to((host, int(port)))
    try:
        request = MetadataRequest(topics=(MetadataRequestTopic(name=TOPIC),))
        found = await connection.call(request, 12)
    finally:
        connection.close()
    nodes = {each.node_id: (each.host, each.port) for each in found.brokers}
    topic = found.topics[0]
    return [Leader(*nodes[each.leader_id], str(topic.topic_id), each.partition_index, 0) for each in topic.partitions]


def give_way(pid: int) -> None:
    """Give a process the lowest priority. If Linux first divides the processors among sessions (autogroup), a process's
    own niceness has no effect on other sessions, so that of its session is set, too.
    """
    os.setpriority(os.PRIO_PROCESS, pid, LOWEST)
    group = Path(f"/proc/{pid}/autogroup")
    if group.exists():
        group.write_text(str(LOWEST), encoding="ascii")


class Helper:
    """A process of benchmarks.pollers. It has the lowest priority, because real clients would run on other machines."""

    def __init__(self, asked: Mapping[str, Any]) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-m", "benchmarks.pollers"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        give_way(self._process.pid)
        self.first = self.say(json.dumps(asked))

    def say(self, line: str) -> str:
        """Send a line to the process, and return its answer."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(line + "\n")
        self._process.stdin.flush()
        return self._process.stdout.readline()

    def end(self) -> None:
        """End the process by closing its input."""
        assert self._process.stdin is not None
        self._process.stdin.close()
        self._process.wait()


@contextmanager
def consumers(leaders: list[Leader], asked: argparse.Namespace, *, broker: bool = True) -> Iterator[Helper]:
    """Run the consumers. broker: if False, they poll a process that is not a broker."""
    stand_in = None if broker else Helper({"wait_ms": asked.wait_ms})
    if stand_in is not None:
        leaders = [each._replace(port=int(stand_in.first)) for each in leaders]
    pollers = Helper(
        {"leaders": leaders, "count": asked.consumers, "wait_ms": asked.wait_ms, "sessions": asked.sessions}
    )
    try:
        time.sleep(SETTLE_S)
        yield pollers
    finally:
        pollers.end()
        if stand_in is not None:
            stand_in.end()


def cost_us(bench: Bench, leaders: list[Leader], asked: argparse.Namespace) -> float:
    """Return the nodes' processor time per poll, in microseconds, without what they need when idle."""
    before_s = bench.cpu_s()
    time.sleep(asked.seconds)
    idle_s = bench.cpu_s() - before_s
    with consumers(leaders, asked) as pollers:
        before_s, polls = bench.cpu_s(), int(pollers.say(""))
        time.sleep(asked.seconds)
        busy_s, polls = bench.cpu_s() - before_s, int(pollers.say("")) - polls
    print(f"{polls / asked.seconds:,.0f} polls a second", file=sys.stderr, flush=True)
    return (busy_s - idle_s) / polls * 1e6


def acknowledgements(
    bench: Bench, leaders: list[Leader], asked: argparse.Namespace
) -> Mapping[str, list[Mapping[str, float]]]:
    """Return the latencies of acknowledgements, by what ran beside the producer."""
    found: dict[str, list[Mapping[str, float]]] = {"nobody": [], "no broker": [], "consumers": []}
    words = ("latency", "--seconds", str(asked.seconds), "--rate", str(asked.rate))
    for _ in range(asked.repeats):
        found["nobody"].append(bench.ottla(*words))
        for name in ("no broker", "consumers"):
            with consumers(leaders, asked, broker=name == "consumers"):
                found[name].append(bench.ottla(*words))
        for name, runs in found.items():
            last = runs[-1]
            print(f"{name}: p50 {last['p50_ms']} ms, p99 {last['p99_ms']} ms", file=sys.stderr, flush=True)
    return found


def main() -> None:
    """Measure on a new cluster."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--consumers", type=int, default=5000)
    parser.add_argument("--wait-ms", type=int, default=500, help="how long a poll waits")
    parser.add_argument("--sessions", action="store_true", help="use fetch sessions, as Java clients do")
    parser.add_argument("--seconds", type=float, default=15, help="of each measurement")
    parser.add_argument("--rate", type=int, default=200, help="records a second")
    parser.add_argument("--repeats", type=int, default=3, help="0: measure only the cost of a poll")
    asked = parser.parse_args()
    for name, most in LIMITS.items():
        if not 0 <= getattr(asked, name) <= most:
            parser.error(f"--{name} goes up to {most:,}")
    with tempfile.TemporaryDirectory(prefix="ottla-bench-") as folder:
        cluster = LocalCluster.init(Path(folder) / "cluster", base_port=free_base_port(NODES, random.Random()))
        try:
            asyncio.run(cluster.up())
            leaders = asyncio.run(quiet_topic(cluster))
            bench = Bench(cluster, rounds=0)
            print(f"an empty poll: {cost_us(bench, leaders, asked):.0f} us of processor time")
            found = acknowledgements(bench, leaders, asked) if asked.repeats else {}
        finally:
            cluster.down()
    for name, runs in found.items():
        middle = [statistics.median(run[key] for run in runs) for key in ("p50_ms", "p99_ms")]
        print(f"acknowledgements beside {name}: p50 {middle[0]:.2f} ms, p99 {middle[1]:.2f} ms")


if __name__ == "__main__":
    main()
