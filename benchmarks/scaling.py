"""Draws how cost grows with partitions, connections and nodes: `python -m benchmarks.scaling`.

It needs Go, an idle machine and about four minutes. Each point is one load, which includes connecting. The producers
together buffer 16 MiB, so more partitions or producers mean smaller batches.
"""

import argparse
import tempfile
from collections.abc import Mapping
from functools import cache, partial
from pathlib import Path
from typing import NamedTuple

from confluent_kafka.admin import AdminClient

from benchmarks.compare import progress
from benchmarks.nodes import SLOW_MOTION, running_hosts
from benchmarks.process_usage import cpu_s, resident_mb
from benchmarks.workloads import CPU, REPLICAS, build_load_generator, create_topic, run_load_generator

RECORD_BYTES = 1024
HOSTS = REPLICAS
CORES, BUSY_SHARE = 16, 0.5
"""The estimate is for hosts with this many cores, of which the producers' records may use this share."""


class Setup(NamedTuple):
    """One point of a chart. Each producer connects to each node."""

    partitions: int = 24
    producers: int = 1
    nodes: int = HOSTS


class Cost(NamedTuple):
    """What was measured for a setup."""

    records_per_s: float
    records_per_batch: float
    cpu_s_per_million: float
    memory_mb: float


MOST_NODES = Setup(nodes=24)
SERIES = {
    "partitions": {count: Setup(partitions=count) for count in (3, 24, 240, 2400)},
    "connections per node": {count: Setup(producers=count) for count in (1, 10, 100, 500)},
    "nodes": {count: Setup(nodes=count) for count in (3, 6, 12, MOST_NODES.nodes)},
}


def measure(generator: Path, seconds: float, setup: Setup) -> Cost:
    """Start a cluster, and produce as fast as it accepts the records."""
    progress(str(setup))
    with running_hosts(HOSTS, setup.nodes // HOSTS, SLOW_MOTION) as (cluster, pids):
        topic = create_topic(AdminClient(cluster.client_settings), setup.partitions)
        produce = partial(run_load_generator, generator, cluster, topic, "produce-keys")
        # This also waits until all logs exist.
        produce(1000, RECORD_BYTES, 1)
        began_cpu_s = cpu_s(pids)
        records, elapsed_s, _, batches = produce(round(seconds * 1000), RECORD_BYTES, setup.producers)
        cpu_s_per_million = (cpu_s(pids) - began_cpu_s) / records * 1e6
        return Cost(records / elapsed_s, records / batches, cpu_s_per_million, max(map(resident_mb, pids)))


def section(name: str, costs: Mapping[int, Cost]) -> str:
    """Return a chart and a table in Markdown."""
    bars = [round(cost.cpu_s_per_million, 1) for cost in costs.values()]
    rows = (
        f"| {count:,} | {rate:,.0f} | {batch:.1f} | {cpu:.1f} | {memory:.0f} |\n"
        for count, (rate, batch, cpu, memory) in costs.items()
    )
    return f"""## {name.capitalize()}

```mermaid
xychart-beta
    x-axis "{name}" {list(costs)}
    title "{CPU}"
    y-axis 0 --> {round(1.1 * max(bars))}
    bar {bars}
```

| {name} | records/s | records in a batch | {CPU} | memory of the largest node, MB |
| --- | --- | --- | --- | --- |
{"".join(rows)}"""


def estimate(cost: Cost) -> str:
    """Return the rate that larger hosts would carry at this cost, in Markdown."""
    rate = round(HOSTS * CORES * BUSY_SHARE / cost.cpu_s_per_million * 1e6, -5)
    return f"""## An estimate for {HOSTS} hosts with {CORES} cores

**This is calculated, not measured.** At the cost measured with {MOST_NODES.nodes} nodes, {BUSY_SHARE:.0%} of the cores
would carry about {rate:,.0f} records of 1 KB per second. Each host would then receive
{rate * RECORD_BYTES * 8 / 1e9:.0f} Gbit/s and sync {rate * RECORD_BYTES / 1e9:.1f} GB/s to its disk.
With a slower network or disk, that is the limit. Smaller batches cost more, as the first two charts show."""


def main() -> None:
    """Print the charts and the estimate."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=5, help="the duration of each load")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="ottla-scaling-") as folder:
        cost_of = cache(partial(measure, build_load_generator(Path(folder)), options.seconds))
        for name, setups in SERIES.items():
            print(section(name, {count: cost_of(setup) for count, setup in setups.items()}), flush=True)
        print(estimate(cost_of(MOST_NODES)))


if __name__ == "__main__":
    main()
