"""Measures whether a failover takes longer if there are many partitions.

    .venv/bin/python -m benchmarks.many_partitions

The benchmark starts two clusters of three nodes, one after the other: one with 100 partitions, one with 10,000, with
three replicas each. In both, a producer sends to one partition while its leader is killed. The result is the longest
time between two acknowledgements. This partition is created last: if it were idle, the controller would change it last,
too. With `--busy`, all other partitions also count as busy, so that the controller cannot prefer this one.
"""

import argparse
import asyncio
import random
import tempfile
from pathlib import Path
from statistics import median

from ottla.cli.bench.failover import failover
from ottla.client.admin import Admin
from ottla.client.producer import Producer
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port

FEW, MANY = 100, 10_000
PER_TOPIC = 500
NODES = 3
RATE = 200


async def send_to_all(bootstrap: str, partitions: int) -> None:
    """Send one record to each of the other partitions."""
    async with Producer(bootstrap) as producer:
        for first in range(0, partitions, PER_TOPIC):
            numbers = range(min(PER_TOPIC, partitions - first))
            await asyncio.gather(*(producer.send_and_wait(f"other-{first}", b"x", partition=each) for each in numbers))


async def measure(partitions: int, rounds: int, *, busy: bool) -> list[float]:
    """Return the gap of each failover in seconds."""
    gaps = []
    with tempfile.TemporaryDirectory(prefix="ottla-many-") as name:
        folder = Path(name) / "c"
        cluster = LocalCluster.init(folder, nodes=NODES, base_port=free_base_port(NODES, random.Random()))
        try:
            await cluster.up()
            async with Admin(cluster.bootstrap) as admin:
                for first in range(0, partitions, PER_TOPIC):
                    count = min(PER_TOPIC, partitions - first)
                    await admin.create_topic(f"other-{first}", partitions=count, replication_factor=NODES)
            # The metadata contain the partitions long before all their logs are created.
            made = 0
            while made < NODES * partitions:
                await asyncio.sleep(1)
                made = len(list(folder.glob("node?/*/partition.meta")))
            for number in range(rounds):
                topic = f"measured-{number}"
                async with Admin(cluster.bootstrap) as admin:
                    await admin.create_topic(topic, partitions=1, replication_factor=NODES)
                if busy:
                    await send_to_all(cluster.bootstrap, partitions)
                found = await failover(cluster, topic, how="kill", rounds=1, rate=RATE, progress=lambda _: None)
                assert found.lost == found.duplicates == found.out_of_order == 0, found
                gaps.append(found.rounds[0].gap_s)
        finally:
            await asyncio.to_thread(cluster.down)
    return gaps


def main() -> None:
    """Print both medians and their ratio."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--partitions", type=int, default=MANY)
    parser.add_argument("--busy", action="store_true", help="send a record to every partition before each kill")
    options = parser.parse_args()
    medians = []
    for partitions in (FEW, options.partitions):
        gaps = asyncio.run(measure(partitions, options.rounds, busy=options.busy))
        medians.append(median(gaps))
        print(f"{partitions} partitions: median {medians[-1]:.3f} s of", *(f"{s:.3f}" for s in gaps))
    print(f"{medians[1] / medians[0]:.1f} times as long")


if __name__ == "__main__":
    main()
