"""Measures the cost of metrics: counting one request, and a scrape of 10,000 series.

    .venv/bin/python -m benchmarks.scrape

A node runs in this process, with enough partitions for 10,000 series in `/metrics`. The benchmark measures the longest
iteration of its event loop, because that blocks all requests. It counts processor time, so that a busy machine has no
effect.
"""

import asyncio
import gc
import statistics
import subprocess
import sys
import tempfile
import time
import timeit
import urllib.request
from pathlib import Path

import uvloop

from benchmarks.in_process import Turns, one_node
from ottla.cluster.counters import RequestDurations, TrafficCounters

PARTITIONS = 1_250
SCRAPES = 20
PAGES = ("/metrics", "/metrics/cluster", "/public_metrics")


def count_one() -> None:
    """Count a produce request for one partition, as a node does."""
    began_ns = time.perf_counter_ns()
    counters = TRAFFIC.served("topic")
    counters.produces += 1
    counters.records_in += 10
    counters.bytes_in += 1000
    REQUESTS.took("Produce", time.perf_counter_ns() - began_ns)


TRAFFIC, REQUESTS = TrafficCounters(), RequestDurations()


def _fetch(url: str) -> bytes:
    with urllib.request.urlopen(url, timeout=60) as answer:
        data: bytes = answer.read()
        return data


async def _scrapes(address: str, page: str) -> None:
    longest, used, series = [], [], 0
    for number in range(2 * SCRAPES):
        # A response is cached for a second.
        await asyncio.sleep(1.1)
        turns = Turns() if number % 2 else None
        before_s = time.process_time()
        text = await asyncio.to_thread(_fetch, f"http://{address}{page}")
        if turns is None:
            used.append(time.process_time() - before_s)
        else:
            longest.append(turns.stop())
        series = sum(not line.startswith(b"#") for line in text.splitlines())
    sys.stdout.write(
        f"{page}: {series} series, {statistics.median(used) * 1000:.0f} ms of processor time, with the reader's; "
        f"longest iteration of the loop: median {statistics.median(longest) * 1000:.2f} ms, worst "
        f"{max(longest) * 1000:.2f} ms\n"
    )


async def _main(folder: str) -> None:
    async with one_node(folder) as listeners:
        words = ["topics", "create", "many", "--partitions", str(PARTITIONS)]
        words += ["--bootstrap", f"127.0.0.1:{listeners.grpc}"]
        await asyncio.to_thread(subprocess.run, [sys.executable, "-m", "ottla", *words], check=True)
        gc.collect()
        gc.freeze()
        for page in PAGES:
            await _scrapes(f"127.0.0.1:{listeners.http}", page)


if __name__ == "__main__":
    times = timeit.repeat(count_one, number=100_000, repeat=9)
    sys.stdout.write(f"one counted request: {min(times) / 100_000 * 1e9:.0f} ns\n")
    with tempfile.TemporaryDirectory() as made:
        uvloop.run(_main(str(Path(made))))
