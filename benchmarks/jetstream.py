"""Compares Ottla with NATS JetStream: `python -m benchmarks.jetstream --server nats-server`. This needs `nats-py`.

Each has three nodes and three replicas, and syncs every write before it confirms it. One client publishes the same
records of 1 KB, a hundred at a time. Another one consumes and acknowledges them, with at most a thousand outstanding.

A JetStream stream is one replicated log, like a partition, so it is compared with a topic with one partition. A topic
with six partitions is measured, too.
"""

import argparse
import asyncio
import random
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from importlib import import_module
from pathlib import Path
from typing import Any

from benchmarks.consume import TOPIC, VALUE, consume, fill
from benchmarks.publish import publish_all
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.v1 import messaging_pb2 as pb

MAX_CONCURRENT_REQUESTS = 100
NODES = 3
CONFIG = """
server_name: n{number}
port: {port}
jetstream {{ store_dir: "{folder}", sync_interval: always }}
cluster {{ name: bench, port: {own}, routes: [{routes}] }}
"""


@contextmanager
def nats(server: str, folder: Path) -> Iterator[str]:
    """Run three servers. Yields the address of the first."""
    base = free_base_port(2 * NODES, random.Random())
    routes = ", ".join(f'"nats://127.0.0.1:{base + NODES + each}"' for each in range(NODES))
    with ExitStack() as ending:
        for number in range(NODES):
            file = folder / f"n{number}.conf"
            home = folder / f"n{number}"
            file.write_text(
                CONFIG.format(number=number, port=base + number, own=base + NODES + number, routes=routes, folder=home)
            )
            process = subprocess.Popen([server, "-c", str(file), "-l", str(folder / f"n{number}.log")])
            ending.callback(process.wait)
            ending.callback(process.terminate)
        yield f"nats://127.0.0.1:{base}"


async def jetstream(address: str, records: int) -> tuple[float, float]:
    """Return how many records JetStream publishes and consumes per second."""
    client: Any = import_module("nats")
    api: Any = import_module("nats.js.api")
    connection = await client.connect(address)
    stream: Any = connection.jetstream(timeout=30)
    wanted = api.StreamConfig(name=TOPIC, subjects=[f"{TOPIC}.>"], num_replicas=NODES, storage=api.StorageType.FILE)
    while True:
        try:
            await stream.add_stream(wanted)
            break
        except client.errors.Error:
            # The cluster has not formed yet.
            await asyncio.sleep(0.2)
    began_s = time.perf_counter()
    for first in range(0, records, MAX_CONCURRENT_REQUESTS):
        await asyncio.gather(
            *(stream.publish(f"{TOPIC}.{first + each}", VALUE) for each in range(MAX_CONCURRENT_REQUESTS))
        )
    published_s = time.perf_counter() - began_s
    reader = await stream.pull_subscribe(f"{TOPIC}.>", "bench")
    began_s, taken = time.perf_counter(), 0
    while taken < records:
        messages = await reader.fetch(MAX_CONCURRENT_REQUESTS)
        for each in messages:
            await each.ack()
        taken += len(messages)
    while (await reader.consumer_info()).num_ack_pending:
        # No pause is needed: the response takes a millisecond.
        continue
    consumed_s = time.perf_counter() - began_s
    await connection.close()
    return records / published_s, records / consumed_s


async def ours(folder: Path, records: int, partitions: int) -> tuple[float, float]:
    """Return how many records Ottla publishes and consumes per second."""
    cluster = LocalCluster.init(folder, base_port=free_base_port(NODES, random.Random()))
    try:
        await cluster.up()
        await fill(cluster, 0, partitions)
        address = cluster.nodes[0].grpc
        published = await publish_all(address, TOPIC, records, MAX_CONCURRENT_REQUESTS)
        order = pb.DELIVERY_ORDER_UNSPECIFIED
        return published, await consume(address, "bench", records, order)
    finally:
        cluster.down()


async def main(server: str, records: int) -> None:
    """Measure one after the other, so that each has the whole machine."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        figures = {
            f"Ottla, {partitions} partitions": await ours(folder / str(partitions), records, partitions)
            for partitions in (1, 6)
        }
        with nats(server, folder) as address:
            figures["JetStream"] = await jetstream(address, records)
    for who, (published, consumed) in figures.items():
        print(f"{who}: {published:,.0f} published, {consumed:,.0f} consumed a second")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--server", default="nats-server")
    parser.add_argument("--records", type=int, default=50_000)
    asked = parser.parse_args()
    asyncio.run(main(asked.server, asked.records))
