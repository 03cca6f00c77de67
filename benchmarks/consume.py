"""Measures `Consume` without the SDK: `python -m benchmarks.consume`.

One stream reads all records of a topic from three local nodes. It acknowledges the records of each message together.
"""

import argparse
import asyncio
import os
import random
import tempfile
from pathlib import Path

import grpc.aio

from benchmarks.record_costs import RecordCosts
from ottla import Admin, Producer
from ottla.common.http_proxy import NO_GRPC_PROXY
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


async def consume(cluster: LocalCluster, group: str, records: int, order: pb.DeliveryOrder.ValueType) -> str:
    """Return the rate and its costs, from the first message until all acknowledgements are confirmed."""
    async with grpc.aio.insecure_channel(cluster.nodes[0].grpc, [NO_GRPC_PROXY]) as channel:
        call = rpc.MessagingServiceStub(channel).Consume()
        wanted = pb.Subscription(group=group, topics=[TOPIC], order=order)
        await call.write(pb.ConsumeRequest(subscribe=wanted))
        costs: RecordCosts | None = None
        acked = 0
        while costs is None or acked < records:
            answer: object = await call.read()
            assert isinstance(answer, pb.ConsumeResponse)
            costs = costs or RecordCosts(cluster)
            if answer.records:
                await call.write(pb.ConsumeRequest(ack=[each.ack_id for each in answer.records]))
            acked += len(answer.acked)
        summary = costs.summary(records)
        call.cancel()
    return summary


async def main(records: int, rounds: int) -> None:
    """Measure both delivery orders."""
    with tempfile.TemporaryDirectory() as folder:
        made = LocalCluster.init(Path(folder) / "c", base_port=free_base_port(3, random.Random()))
        try:
            await made.up()
            await fill(made, records)
            for number in range(rounds):
                for name in ("BY_KEY", "PIPELINED"):
                    order = pb.DeliveryOrder.Value(f"DELIVERY_ORDER_{name}")
                    summary = await consume(made, f"{name}-{number}", records, order)
                    print(f"{name.lower()}: {summary}")
        finally:
            made.down()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--records", type=int, default=200_000)
    parser.add_argument("--rounds", type=int, default=2)
    asked = parser.parse_args()
    asyncio.run(main(asked.records, asked.rounds))
