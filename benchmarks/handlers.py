"""Compares Ottla's handlers with FastStream's: `python -m benchmarks.handlers`.

Both read the same records of 1 KB from the same three nodes, in turns. Then Ottla's handlers are compared with 16
concurrent keys and with one. `--small` instead compares the processor time for 100,000 records of 100 bytes
with that of aiokafka: for async handlers, batches, and plain functions.
"""

import argparse
import asyncio
import json
import random
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from pathlib import Path

from ottla import Admin, Producer
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port

CLIENTS = ("ottla", "faststream-confluent", "faststream-aiokafka")
PARTITIONS, KEYS = 4, 10_000
VALUE, SMALL_VALUE = bytes(1000), bytes(100)
SMALL_CLIENTS = ("aiokafka", "ottla", "ottla-batches", "ottla-plain")
SMALL_RECORDS = 100_000
LIMIT_S = 300


async def fill(bootstrap: str, topic: str, records: int, partitions: int, value: bytes = VALUE) -> None:
    """Create a topic with records of many keys."""
    async with Admin(bootstrap) as admin:
        await admin.create_topic(topic, partitions=partitions)
    async with Producer(bootstrap) as producer:
        for number in range(records):
            await producer.send(topic, value, key=b"%d" % (number % KEYS))


def run(client: str, cluster: LocalCluster, topic: str, records: int, *words: str) -> dict[str, float]:
    """Run one client and return its results. Raises CalledProcessError, TimeoutExpired."""
    kafka = not client.startswith("ottla")
    done = subprocess.run(
        [
            *(sys.executable, "-m", "benchmarks.handler_clients", client),
            *("--bootstrap", ",".join(each.kafka for each in cluster.nodes) if kafka else cluster.bootstrap),
            *("--topic", topic, "--records", str(records)),
            *("--group", f"{client}-{random.Random().randrange(10**9)}", *words),
        ],
        stdout=subprocess.PIPE,
        timeout=LIMIT_S,
        check=True,
    )
    facts: dict[str, float] = json.loads(done.stdout.splitlines()[-1])
    return facts


def measure(cluster: LocalCluster, asked: argparse.Namespace) -> None:
    """Print a line for each client, and the ratios."""
    asyncio.run(fill(cluster.bootstrap, "orders", asked.records, PARTITIONS))
    asyncio.run(fill(cluster.bootstrap, "slow", asked.slow, 1))
    rates, costs = defaultdict(list), defaultdict(list)
    for _ in range(asked.repeats):
        for client in CLIENTS:
            facts = run(client, cluster, "orders", asked.records)
            rates[client].append(facts["records"] / facts["seconds"])
            costs[client].append(facts["cpu_s"] / facts["records"] * 1e6)
    for client in CLIENTS:
        rate, cost = statistics.median(rates[client]), statistics.median(costs[client])
        print(f"{client}: {rate:,.0f} records/s, {cost:.0f} us of processor time each")
    for client in CLIENTS[1:]:
        pairs = zip(rates["ottla"], rates[client], strict=True)
        ratio = statistics.median(ours / theirs for ours, theirs in pairs)
        print(f"{ratio:.1f} times the records of {client}")
    by_one = run("ottla", cluster, "slow", asked.slow // 16, "--waits", "--concurrency", "1")
    by_many = run("ottla", cluster, "slow", asked.slow, "--waits", "--concurrency", "16")
    ratio = by_many["records"] / by_many["seconds"] / (by_one["records"] / by_one["seconds"])
    print(f"handlers that wait 20 ms: 16 keys at once are {ratio:.1f} times as fast as one")


def measure_small(cluster: LocalCluster, repeats: int) -> None:
    """Print the processor time of the clients, for the whole process, and its ratio to aiokafka's in the same round."""
    asyncio.run(fill(cluster.bootstrap, "small", SMALL_RECORDS, PARTITIONS, SMALL_VALUE))
    rounds = [
        {client: run(client, cluster, "small", SMALL_RECORDS)["process_cpu_s"] for client in SMALL_CLIENTS}
        for _ in range(repeats)
    ]
    for client in SMALL_CLIENTS:
        cost = statistics.median(each[client] for each in rounds)
        ratio = statistics.median(each[client] / each["aiokafka"] for each in rounds)
        print(f"{client}: {cost:.2f} s of processor time, {ratio:.1f} times aiokafka's")


def main() -> None:
    """Measure on a new cluster."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=20_000)
    parser.add_argument("--slow", type=int, default=4_800)
    parser.add_argument("--repeats", type=int, default=3)
    parser.add_argument("--small", action="store_true", help="compare the processor time for small records")
    asked = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="ottla-bench-") as folder:
        cluster = LocalCluster.init(Path(folder) / "cluster", base_port=free_base_port(3, random.Random()))
        try:
            asyncio.run(cluster.up())
            if asked.small:
                measure_small(cluster, asked.repeats)
            else:
                measure(cluster, asked)
        finally:
            cluster.down()


if __name__ == "__main__":
    main()
