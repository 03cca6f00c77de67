"""Measures `Consume` without the SDK: `python -m benchmarks.consume`.

One stream reads all records of a topic from three local nodes. It acknowledges the records of each message together.
"""

import argparse
import asyncio
import os
import random
import tempfile
import time
from pathlib import Path

import grpc.aio

from ottla import Admin, Producer
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc as rpc

VALUE = os.urandom(1000)
TOPIC = "full"
KEYS = 10_000


async def fill(cluster: LocalCluster, records: int, partitions: int = 6) -> None:
    """Create the topic and write records to it."""
    async with Admin(cluster.bootstrap) as admin:
        await admin.create_topic(TOPIC, partitions=partitions, replication_factor=3)
    async with Producer(cluster.bootstrap) as producer:
        for number in range(records):
            await producer.send(TOPIC, VALUE, key=b"%d" % (number % KEYS))


async def consume(address: str, group: str, records: int, order: "pb.DeliveryOrder.ValueType") -> float:
    """Return the records per second, from the first message until all acknowledgements are confirmed."""
    async with grpc.aio.insecure_channel(address) as channel:
        call = rpc.MessagingServiceStub(channel).Consume()
        wanted = pb.Subscription(group=group, topics=[TOPIC], order=order)
        await call.write(pb.ConsumeRequest(subscribe=wanted))
        began_s, acked = 0.0, 0
        while acked < records:
            answer: object = await call.read()
            assert isinstance(answer, pb.ConsumeResponse)
            began_s = began_s or time.perf_counter()
            if answer.records:
                await call.write(pb.ConsumeRequest(ack=[each.ack_id for each in answer.records]))
            acked += len(answer.acked)
        took_s = time.perf_counter() - began_s
        call.cancel()
    return records / took_s


async def main(records: int, rounds: int) -> None:
    """Measure both delivery orders."""
    with tempfile.TemporaryDirectory() as folder:
        made = LocalCluster.init(Path(folder) / "c", base_port=free_base_port(3, random.Random()))
        try:
            await made.up()
            await fill(made, records)
            for number in range(rounds):
                for name in ("UNSPECIFIED", "PIPELINED"):
                    order = pb.DeliveryOrder.Value(f"DELIVERY_ORDER_{name}")
                    rate = await consume(made.nodes[0].grpc, f"{name}-{number}", records, order)
                    print(f"{name.lower()}: {rate:,.0f} records/s")
        finally:
            made.down()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=200_000)
    parser.add_argument("--rounds", type=int, default=2)
    asked = parser.parse_args()
    asyncio.run(main(asked.records, asked.rounds))
