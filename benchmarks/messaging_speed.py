"""Compares single `Publish` calls with larger requests and Kafka's client: `python -m benchmarks.messaging_speed`.

The same records of 1 KB are sent to one cluster in each way, and read with `Consume` and with librdkafka. All take
turns, so that the ratios are also valid on a busy machine.
"""

import argparse
import asyncio
import random
import statistics
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

import confluent_kafka
import grpc.aio

from benchmarks.consume import TOPIC, consume, fill
from benchmarks.publish import VALUE, request
from ottla import Admin
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc as rpc

PUBLISHED = "published"


async def publish(address: str, records: int, callers: int, size: int) -> float:
    """Return the records per second with `size` records per request. Each caller waits for its response."""
    firsts = iter(range(0, records, size))

    async def call(stub: "rpc.MessagingServiceAsyncStub") -> None:
        for first in firsts:
            await stub.Publish(request(PUBLISHED, first, size))

    async with grpc.aio.insecure_channel(address) as channel:
        began_s = time.perf_counter()
        async with asyncio.TaskGroup() as tasks:
            for _ in range(callers):
                tasks.create_task(call(rpc.MessagingServiceStub(channel)))
        return records / (time.perf_counter() - began_s)


async def stream(address: str, records: int, size: int) -> float:
    """Return the records per second over one `StreamPublish` call."""

    def requests() -> Iterator[pb.StreamPublishRequest]:
        for first in range(0, records, size):
            yield pb.StreamPublishRequest(publish=request(PUBLISHED, first, size))

    async with grpc.aio.insecure_channel(address) as channel:
        began_s = time.perf_counter()
        async for _ in rpc.MessagingServiceStub(channel).StreamPublish(requests()):
            pass
        return records / (time.perf_counter() - began_s)


def produce_kafka(bootstrap: str, records: int) -> float:
    """Return the records per second that librdkafka produces."""
    producer = confluent_kafka.Producer({"bootstrap.servers": bootstrap, "acks": "all", "linger.ms": 5})
    began_s = time.perf_counter()
    for number in range(records):
        while True:
            try:
                producer.produce(PUBLISHED, VALUE, b"%d" % number)
                break
            except BufferError:
                producer.poll(0.01)
    left = producer.flush(60)
    assert not left, f"{left} records were not acknowledged within a minute"
    return records / (time.perf_counter() - began_s)


def consume_kafka(bootstrap: str, group: str, records: int) -> float:
    """Return the records per second that librdkafka consumes, from the first record to the commit of the last one."""
    consumer = confluent_kafka.Consumer(
        {"bootstrap.servers": bootstrap, "group.id": group, "auto.offset.reset": "earliest"}
    )
    consumer.subscribe([TOPIC])
    began_s, got = 0.0, 0
    while got < records:
        got += len(consumer.consume(10_000, timeout=0.1))
        began_s = began_s or (time.perf_counter() if got else 0.0)
    consumer.commit(asynchronous=False)
    took_s = time.perf_counter() - began_s
    consumer.close()
    return records / took_s


async def main(records: int, rounds: int) -> None:
    """Measure all in turns, and print the medians."""
    found: dict[str, list[float]] = defaultdict(list)
    with tempfile.TemporaryDirectory() as folder:
        made = LocalCluster.init(Path(folder) / "c", base_port=free_base_port(3, random.Random()))
        try:
            await made.up()
            async with Admin(made.bootstrap) as admin:
                await admin.create_topic(PUBLISHED, partitions=6, replication_factor=3)
            await fill(made, records)
            node, order = made.nodes[0], pb.DELIVERY_ORDER_UNSPECIFIED
            for number in range(rounds):
                for name, rate in (
                    ("Publish, one at a time", await publish(node.grpc, records // 100, 1, 1)),
                    ("Publish, 50 callers", await publish(node.grpc, records // 20, 50, 1)),
                    ("Publish, 100 records each", await publish(node.grpc, records // 10, 1, 100)),
                    ("StreamPublish, 100 records each", await stream(node.grpc, records, 100)),
                    ("librdkafka", await asyncio.to_thread(produce_kafka, node.kafka, records)),
                    ("Consume", await consume(node.grpc, f"c{number}", records, order)),
                    (
                        "librdkafka's consumer",
                        await asyncio.to_thread(consume_kafka, node.kafka, f"k{number}", records),
                    ),
                ):
                    found[name].append(rate)
        finally:
            made.down()
    for name, rates in found.items():
        print(f"{name}: {statistics.median(rates):,.0f} records/s")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=3)
    asked = parser.parse_args()
    asyncio.run(main(asked.records, asked.rounds))
