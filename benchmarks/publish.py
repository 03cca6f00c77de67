"""Measures publishing without the SDK: `python -m benchmarks.publish`.

With three local nodes, the benchmark measures single records of 1 KB, sent in turn to the partition's leader and to
another node, one client's stream with one and with a hundred records per request, and single records from many callers.
"""

import argparse
import asyncio
import os
import random
import statistics
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from uuid import uuid4

import grpc.aio

from benchmarks.record_costs import RecordCosts
from ottla import Admin
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc as rpc

VALUE = os.urandom(1000)
WARM = 100
CALLERS = 64
ONE, MANY = "one", "many"


def request(topic: str, first: int, count: int) -> pb.PublishRequest:
    """Return a request with `count` records, whose keys are numbers from `first` on."""
    records = [log_pb2.Record(key=b"%d" % (first + each), value=VALUE) for each in range(count)]
    return pb.PublishRequest(topic=topic, records=records, request_id=str(uuid4()))


async def hop(cluster: LocalCluster, leader: int, calls: int) -> None:
    """Print the latency of requests to the leader and to another node."""
    other = next(each.node_id for each in cluster.nodes if each.node_id != leader)
    took_ms: dict[int, list[float]] = {leader: [], other: []}
    channels = {each: grpc.aio.insecure_channel(cluster.node(each).grpc) for each in took_ms}
    for number in range(calls + WARM):
        for each, channel in channels.items():
            sent = request(ONE, number, 1)
            began_s = time.perf_counter()
            await rpc.MessagingServiceStub(channel).Publish(sent)
            if number >= WARM:
                took_ms[each].append((time.perf_counter() - began_s) * 1000)
    for each, channel in channels.items():
        found = statistics.quantiles(took_ms[each], n=100)
        what = "the leader" if each == leader else "another node"
        print(f"{what}: p50 {found[49]:.2f} ms, p99 {found[98]:.2f} ms")
        await channel.close()


async def stream(cluster: LocalCluster, seconds: float, count: int) -> None:
    """Print the records per second of one client's stream. count: records per request."""
    ends_s = time.perf_counter() + seconds

    def requests() -> Iterator[pb.StreamPublishRequest]:
        sent = 0
        while time.perf_counter() < ends_s:
            yield pb.StreamPublishRequest(publish=request(MANY, sent, count))
            sent += count

    async with grpc.aio.insecure_channel(cluster.nodes[0].grpc) as channel:
        call = rpc.MessagingServiceStub(channel).StreamPublish(requests())
        costs, taken = RecordCosts(cluster), 0
        async for answer in call:
            taken += len(answer.published.records)
        print(f"one stream, {count} records a request: {costs.summary(taken)}")


async def many_callers(cluster: LocalCluster, seconds: float) -> None:
    """Print the records per second of callers that each publish one record at a time."""
    ends_s, sent = time.perf_counter() + seconds, 0
    async with grpc.aio.insecure_channel(cluster.nodes[0].grpc) as channel:
        stub, costs = rpc.MessagingServiceStub(channel), RecordCosts(cluster)

        async def caller() -> None:
            nonlocal sent
            while time.perf_counter() < ends_s:
                sent += 1
                await stub.Publish(request(MANY, sent, 1))

        async with asyncio.TaskGroup() as tasks:
            for _ in range(CALLERS):
                tasks.create_task(caller())
        print(f"{CALLERS} callers, one record a call: {costs.summary(sent)}")


async def main(calls: int, seconds: float) -> None:
    """Measure all."""
    with tempfile.TemporaryDirectory() as folder:
        made = LocalCluster.init(Path(folder) / "c", base_port=free_base_port(3, random.Random()))
        try:
            await made.up()
            async with Admin(made.bootstrap) as admin:
                await admin.create_topic(ONE, partitions=1, replication_factor=3)
                await admin.create_topic(MANY, partitions=6, replication_factor=3)
                [found] = await admin.topics([ONE])
            await hop(made, found.partitions[0].leader_id, calls)
            for count in (100, 1):
                await stream(made, seconds, count)
            await many_callers(made, seconds)
        finally:
            made.down()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--calls", type=int, default=1000)
    parser.add_argument("--seconds", type=float, default=10)
    asked = parser.parse_args()
    asyncio.run(main(asked.calls, asked.seconds))
