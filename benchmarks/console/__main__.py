"""Measures what the console costs a node: processor time, the latency of acks, and memory.

    .venv/bin/python -m benchmarks.console [--rounds 5] [--seconds 10] [--only idle,cpu,acks,hour]

Two clusters of three nodes run at the same time, one of them with `console.enable=false`. Rounds alternate, and each
figure is a ratio or a difference within the run.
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
from pathlib import Path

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
RUNNER = asyncio.Runner()
"""All rounds share one event loop, because gRPC keeps using a loop after its channels are closed."""
LAYOUTS = ((10, 100), (1000, 1), (20_000, 1))
"""Topics and their partitions. One group reads each topic."""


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


async def _ack_times_s(cluster: LocalCluster, seconds: float) -> list[float]:
    """Send single records at a fixed rate, whether or not earlier ones are acknowledged."""
    found: list[float] = []

    async def send(producer: ottla.Producer, number: int) -> None:
        began_s = time.perf_counter()
        await producer.send_and_wait(TOPIC, VALUE, partition=number % PARTITIONS)
        found.append(time.perf_counter() - began_s)

    async with ottla.Producer(cluster.bootstrap, linger_ms=0) as producer:
        await asyncio.gather(*(send(producer, each) for each in range(PARTITIONS)))
        found.clear()
        async with asyncio.TaskGroup() as tasks:
            began_s = time.perf_counter()
            for number in range(int(seconds * REQUESTS_PER_S)):
                await asyncio.sleep(began_s + number / REQUESTS_PER_S - time.perf_counter())
                tasks.create_task(send(producer, number))
    return found


def _cpu_per_message_us(cluster: LocalCluster, seconds: float) -> float:
    pids = [processes.pid(node) for node in cluster.nodes]
    before_s = cpu_s(pids)
    messages = len(RUNNER.run(_ack_times_s(cluster, seconds)))
    return (cpu_s(pids) - before_s) / messages * 1e6


def _p99_ms(cluster: LocalCluster, seconds: float) -> float:
    return statistics.quantiles(RUNNER.run(_ack_times_s(cluster, seconds)), n=100)[98] * 1000


def _watched_p99_ms(cluster: LocalCluster, seconds: float, watched: LocalCluster, scrapers: int) -> float:
    """Measure while another process has the tabs open and scrapes. watched: the same cluster, or another one."""
    context = multiprocessing.get_context("spawn")
    ready = context.Event()
    watcher = context.Process(
        target=watch_cluster, args=([node.http_url for node in watched.nodes], TABS, scrapers, ready)
    )
    watcher.start()
    try:
        assert ready.wait(60), "the tabs did not open"
        found = _p99_ms(cluster, seconds)
        assert watcher.is_alive(), "a tab or a scraper has failed"
        return found
    finally:
        watcher.kill()
        watcher.join()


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


def _measure_clusters(on: LocalCluster, off: LocalCluster, parts: Sequence[str], rounds: int, seconds: float) -> None:
    if "idle" in parts:
        time.sleep(IDLE_S)
        on_mb, off_mb = (statistics.median(resident_mb(processes.pid(it)) for it in each.nodes) for each in (on, off))
        sys.stdout.write(f"idle node: {on_mb:.1f} MB against {off_mb:.1f} MB; {on_mb - off_mb:.1f} MB more, target 2\n")
    for cluster in (on, off):
        RUNNER.run(_create_topic_and_group(cluster))
        _p99_ms(cluster, 1)
    if "cpu" in parts:
        pairs = [(_cpu_per_message_us(on, seconds), _cpu_per_message_us(off, seconds)) for _ in range(rounds)]
        _print_ratio(f"processor time of three nodes per message at {REQUESTS_PER_S}/s", "us", pairs, 1.03)
    if "acks" in parts:
        off.down()
        with tempfile.TemporaryDirectory() as folder, _cluster(Path(folder) / "other", has_console=True) as other:
            RUNNER.run(_create_topic_and_group(other))
            _p99_ms(other, 1)
            _measure_acks(on, other, rounds, seconds)


def _measure_acks(cluster: LocalCluster, other: LocalCluster, rounds: int, seconds: float) -> None:
    """The control watches another cluster: it shows the delay that comes from sharing the machine's cores."""
    cases = {
        "three tabs and two scrapers": (cluster, SCRAPERS),
        "three tabs only": (cluster, 0),
        "the tabs and scrapers on another cluster (control)": (other, SCRAPERS),
    }
    pairs: dict[str, list[tuple[float, float]]] = {name: [] for name in cases}
    for _ in range(rounds):
        alone_ms = _p99_ms(cluster, seconds)
        for name, case in cases.items():
            pairs[name].append((_watched_p99_ms(cluster, seconds, *case), alone_ms))
    for name, found in pairs.items():
        _print_ratio(f"p99 of acks with {name}", "ms", found, 1.2)


def main() -> None:
    """Run the chosen measurements."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=10.0)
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
            _measure_clusters(on, off, parts, options.rounds, options.seconds)


if __name__ == "__main__":
    main()
