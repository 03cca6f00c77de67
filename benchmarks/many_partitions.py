"""Measures whether a failover takes longer if there are many partitions.

    .venv/bin/python -m benchmarks.many_partitions

The benchmark starts two clusters of three nodes, one after the other: one with 100 partitions, one with 10,000, with
three replicas each. In both, a producer sends to one partition while its leader is killed. The result is the longest
time between two acknowledgements. This partition is created last: if it were idle, the controller would change it last,
too.
"""

import argparse
import asyncio
import random
import tempfile
from pathlib import Path
from statistics import median

from ottla.bench.failover import failover
from ottla.client.admin import Admin
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port

FEW, MANY = 100, 10_000
PER_TOPIC = 500
NODES = 3
RATE = 200


async def measure(partitions: int, rounds: int) -> list[float]:
    """Return the gap of each failover in seconds."""
    with tempfile.TemporaryDirectory(prefix="ottla-many-") as name:
        folder = Path(name) / "c"
        cluster = LocalCluster.init(folder, nodes=NODES, base_port=free_base_port(NODES, random.Random()))
        try:
            await cluster.up()
            async with Admin(cluster.bootstrap) as admin:
                for first in range(0, partitions, PER_TOPIC):
                    count = min(PER_TOPIC, partitions - first)
                    await admin.create_topic(f"other-{first}", partitions=count, replication_factor=NODES)
                await admin.create_topic("measured", partitions=1, replication_factor=NODES)
            # The metadata contain the partitions long before all their logs are created.
            made = 0
            while made < NODES * (partitions + 1):
                await asyncio.sleep(1)
                made = len(list(folder.glob("node?/*/partition.meta")))
            found = await failover(cluster, "measured", how="kill", rounds=rounds, rate=RATE, progress=lambda _: None)
        finally:
            await asyncio.to_thread(cluster.down)
    assert found.lost == found.duplicates == found.out_of_order == 0, found
    return [each.gap_s for each in found.rounds]


def main() -> None:
    """Print both medians and their ratio."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--partitions", type=int, default=MANY)
    options = parser.parse_args()
    medians = []
    for partitions in (FEW, options.partitions):
        gaps = asyncio.run(measure(partitions, options.rounds))
        medians.append(median(gaps))
        print(f"{partitions} partitions: median {medians[-1]:.3f} s of", *(f"{s:.3f}" for s in gaps))
    print(f"{medians[1] / medians[0]:.1f} times as long")


if __name__ == "__main__":
    main()
