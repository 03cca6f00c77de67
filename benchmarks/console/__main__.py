"""Measures what the console costs a node: processor time, the latency of acks, and memory.

    .venv/bin/python -m benchmarks.console [--rounds 5] [--seconds 10] [--pairs 30] [--only idle,cpu,acks,hour]

Two clusters of three nodes run at the same time, one of them with `console.enable=false`. Rounds alternate, and each
figure is a ratio or a difference within the run.

The latency of acks is measured on one cluster, with tabs and scrapers switched on and off every few seconds. The p99 of
a short round depends on a few slow fsyncs, so the benchmark takes the p99 of all rounds together.
"""

import argparse
import asyncio
import multiprocessing
import random
import statistics
import sys
import tempfile
import time
import tracemalloc
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from multiprocessing.synchronize import Event
from pathlib import Path
from typing import NamedTuple

import ottla
from benchmarks.console.watchers import watch_cluster
from benchmarks.process_usage import cpu_s, resident_mb
from ottla.cluster.console.history import sampler
from ottla.cluster.console.history.series import HOUR_S, SampleSeries, SeriesKey, SeriesStore
from ottla.local import processes
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port

TOPIC, PARTITIONS = "orders", 6
REQUESTS_PER_S = 200
VALUE = bytes(100)
TABS = (("/overview", "/history"), ("/topics",), ("/groups",))
"""The live paths of three tabs, besides the health in the header."""
SCRAPERS = 2
IDLE_S = 12
SETTLE_S, ACKS_S = 1.5, 3.0
"""A round does not count the acks of its first seconds, while tabs open or close. Then it measures."""
RESAMPLES = 400
RUNNER = asyncio.Runner()
"""All rounds share one event loop, because gRPC keeps using a loop after its channels are closed."""
LAYOUTS = ((10, 100), (1000, 1), (20_000, 1))
"""Topics and their partitions. One group reads each topic."""


class AckTimes(NamedTuple):
    """The latencies of two rounds that followed each other: without and with tabs and scrapers."""

    alone_s: list[float]
    watched_s: list[float]


@contextmanager
def _cluster(folder: Path, *, has_console: bool) -> Iterator[LocalCluster]:
    settings = {"console.enable": str(has_console).lower()}
    cluster = LocalCluster.init(folder, base_port=free_base_port(3, random.Random()), settings=settings)
    try:
        RUNNER.run(cluster.up())
        yield cluster
    finally:
        cluster.down()


async def _create_topic_and_group(cluster: LocalCluster) -> None:
    async with ottla.Admin(cluster.bootstrap) as admin, ottla.Consumer(cluster.bootstrap, group_id="billing") as group:
        await admin.create_topic(TOPIC, partitions=PARTITIONS)
        await group.commit({ottla.TopicPartition(TOPIC, each): 0 for each in range(PARTITIONS)})


async def _ack_times_s(producer: ottla.Producer, seconds: float) -> list[float]:
    """Send single records at a fixed rate, whether or not earlier ones are acknowledged."""
    found: list[float] = []

    async def send(number: int) -> None:
        began_s = time.perf_counter()
        await producer.send_and_wait(TOPIC, VALUE, partition=number % PARTITIONS)
        found.append(time.perf_counter() - began_s)

    async with asyncio.TaskGroup() as tasks:
        began_s = time.perf_counter()
        for number in range(int(seconds * REQUESTS_PER_S)):
            await asyncio.sleep(began_s + number / REQUESTS_PER_S - time.perf_counter())
            tasks.create_task(send(number))
    return found


async def _cpu_per_message_us(cluster: LocalCluster, seconds: float) -> float:
    pids = [processes.pid(node) for node in cluster.nodes]
    async with ottla.Producer(cluster.bootstrap, linger_ms=0) as producer:
        await _ack_times_s(producer, SETTLE_S)
        before_s = cpu_s(pids)
        messages = len(await _ack_times_s(producer, seconds))
        return (cpu_s(pids) - before_s) / messages * 1e6


async def _pairs_of_ack_times(cluster: LocalCluster, is_watching: Event, count: int) -> list[AckTimes]:
    async def measure(*, is_watched: bool) -> list[float]:
        (is_watching.set if is_watched else is_watching.clear)()
        await _ack_times_s(producer, SETTLE_S)
        return await _ack_times_s(producer, ACKS_S)

    async with ottla.Producer(cluster.bootstrap, linger_ms=0) as producer:
        # The first tab loads the console's code.
        await measure(is_watched=True)
        return [AckTimes(await measure(is_watched=False), await measure(is_watched=True)) for _ in range(count)]


def _p99s_ms(pairs: Sequence[AckTimes]) -> tuple[float, float]:
    """Return the p99 of all watched acks, and that of all others."""
    watched = [each for pair in pairs for each in pair.watched_s]
    alone = [each for pair in pairs for each in pair.alone_s]
    return statistics.quantiles(watched, n=100)[98] * 1000, statistics.quantiles(alone, n=100)[98] * 1000


def _measure_acks(cluster: LocalCluster, count: int) -> None:
    """The interval is the middle 90 % of the ratios of random samples of the pairs (a bootstrap)."""
    context = multiprocessing.get_context("spawn")
    is_watching = context.Event()
    urls = [node.http_url for node in cluster.nodes]
    watcher = context.Process(target=watch_cluster, args=(urls, TABS, SCRAPERS, is_watching))
    watcher.start()
    try:
        pairs = RUNNER.run(_pairs_of_ack_times(cluster, is_watching, count))
        assert watcher.is_alive(), "a tab or a scraper has failed"
    finally:
        watcher.kill()
        watcher.join()
    watched_ms, alone_ms = _p99s_ms(pairs)
    samples = (_p99s_ms(random.choices(pairs, k=count)) for _ in range(RESAMPLES))
    low, *_, high = statistics.quantiles([watched / alone for watched, alone in samples], n=20)
    sys.stdout.write(
        f"p99 of acks with three tabs and two scrapers: {watched_ms:.1f} ms against {alone_ms:.1f} ms; ratio "
        f"{watched_ms / alone_ms:.2f} (90 % interval {low:.2f} to {high:.2f}, {count} pairs), target 1.2\n"
    )


def _print_ratio(what: str, unit: str, pairs: Sequence[tuple[float, float]], target: float) -> None:
    ratios = sorted(changed / base for changed, base in pairs)
    changed, base = (statistics.median(each) for each in zip(*pairs, strict=True))
    sys.stdout.write(
        f"{what}: {changed:.1f} {unit} against {base:.1f} {unit}; ratio {statistics.median(ratios):.2f} "
        f"({ratios[0]:.2f} to {ratios[-1]:.2f} in {len(ratios)} rounds), target {target}\n"
    )


def hour_of_samples_mb(topics: int, partitions: int) -> float:
    """Return the most memory that 70 minutes of samples take, in the sampler's layout, if every value changes."""
    tracemalloc.start()
    store, recent, coarse = SeriesStore(), SampleSeries(sampler.RECENT_S), SampleSeries(HOUR_S)
    columns = sampler.NodeColumn.ACKS + sampler.LAST_BUCKET - sampler.FIRST_BUCKET + 1
    for now_s in range(1, HOUR_S + 600):
        for series in (recent,) if now_s % sampler.COARSE_STEP_S else (recent, coarse):
            series.add_sample(now_s, [now_s] * columns)
        if store.begin_round(now_s):
            for name in (f"topic-{each}" for each in range(topics)):
                store.add_sample(SeriesKey("topic", name), [now_s] * (sampler.TOPIC_HIGH_WATERMARKS + partitions))
                store.add_sample(SeriesKey("offsets", name, "group"), [now_s] * partitions)
            store.end_round()
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    return peak / 1e6


def _measure_clusters(on: LocalCluster, off: LocalCluster, options: argparse.Namespace) -> None:
    parts = options.only.split(",")
    if "idle" in parts:
        time.sleep(IDLE_S)
        on_mb, off_mb = (statistics.median(resident_mb(processes.pid(it)) for it in each.nodes) for each in (on, off))
        sys.stdout.write(f"idle node: {on_mb:.1f} MB against {off_mb:.1f} MB; {on_mb - off_mb:.1f} MB more, target 2\n")
    for cluster in (on, off):
        RUNNER.run(_create_topic_and_group(cluster))
    if "cpu" in parts:
        used_us = [RUNNER.run(_cpu_per_message_us(each, options.seconds)) for each in (on, off) * options.rounds]
        pairs = list(zip(used_us[::2], used_us[1::2], strict=True))
        _print_ratio(f"processor time of three nodes per message at {REQUESTS_PER_S}/s", "us", pairs, 1.03)
    if "acks" in parts:
        off.down()
        _measure_acks(on, options.pairs)


def main() -> None:
    """Run the chosen measurements."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=10.0)
    parser.add_argument("--pairs", type=int, default=30, help="of rounds for the latency of acks; each takes 9 s")
    parser.add_argument("--only", default="idle,cpu,acks,hour")
    options = parser.parse_args()
    parts = options.only.split(",")
    for topics, partitions in LAYOUTS if "hour" in parts else ():
        used_mb = hour_of_samples_mb(topics, partitions)
        sys.stdout.write(f"an hour of {topics} topics with {partitions} partitions: {used_mb:.1f} MB, target 15\n")
    if set(parts) - {"hour"}:
        with (
            RUNNER,
            tempfile.TemporaryDirectory() as folder,
            _cluster(Path(folder) / "on", has_console=True) as on,
            _cluster(Path(folder) / "off", has_console=False) as off,
        ):
            _measure_clusters(on, off, options)


if __name__ == "__main__":
    main()
