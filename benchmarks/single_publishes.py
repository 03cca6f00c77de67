"""Measures many callers that publish one record at a time: `python -m benchmarks.single_publishes`.

Fifty callers wait for each response before they send their next record, over gRPC and without an SDK. In turn with
them, librdkafka keeps as many records in flight on the same cluster, and the callers make empty calls. These show what
Python's gRPC costs alone: no implementation of `Publish` can be faster.
"""

import argparse
import asyncio
import os
import random
import statistics
import tempfile
import time
from itertools import count
from pathlib import Path
from typing import Any
from uuid import uuid4

import confluent_kafka
import grpc.aio
from grpc_health.v1 import health_pb2, health_pb2_grpc

from benchmarks.process_usage import cpu_s
from ottla import Admin
from ottla.local import processes
from ottla.local.cluster import LocalCluster
from ottla.local.ports import free_base_port
from ottla.v1 import log_pb2
from ottla.v1 import messaging_pb2 as pb
from ottla.v1 import messaging_pb2_grpc as rpc

VALUE = os.urandom(200)


def nodes_cpu_s(cluster: LocalCluster) -> float:
    """Return the processor time of all nodes so far, in seconds."""
    return cpu_s(processes.pid(node) for node in cluster.nodes)


async def empty_calls(cluster: LocalCluster, calls: int, callers: int) -> float:
    """Return the health checks per second, spread over all nodes."""
    numbers = count()
    channels = [grpc.aio.insecure_channel(each.grpc) for each in cluster.nodes]

    async def call(stub: Any) -> None:
        while next(numbers) < calls:
            await stub.Check(health_pb2.HealthCheckRequest())

    began_s = time.perf_counter()
    async with asyncio.TaskGroup() as tasks:
        for each in range(callers):
            tasks.create_task(call(health_pb2_grpc.HealthStub(channels[each % len(channels)])))
    rate = calls / (time.perf_counter() - began_s)
    for channel in channels:
        await channel.close()
    return rate


async def over_grpc(cluster: LocalCluster, topic: str, calls: int, callers: int) -> float:
    """Return the requests per second, with one record each, spread over all nodes."""
    numbers = count()
    channels = [grpc.aio.insecure_channel(each.grpc) for each in cluster.nodes]
    stubs = [rpc.MessagingServiceStub(each) for each in channels]

    async def call(stub: "rpc.MessagingServiceAsyncStub") -> None:
        while (number := next(numbers)) < calls:
            record = log_pb2.Record(key=b"%d" % number, value=VALUE)
            await stub.Publish(pb.PublishRequest(topic=topic, records=[record], request_id=str(uuid4())))

    began_s = time.perf_counter()
    async with asyncio.TaskGroup() as tasks:
        for each in range(callers):
            tasks.create_task(call(stubs[each % len(stubs)]))
    rate = calls / (time.perf_counter() - began_s)
    for channel in channels:
        await channel.close()
    return rate


def over_kafka(cluster: LocalCluster, topic: str, calls: int, callers: int) -> float:
    """Return the records per second of librdkafka, with `callers` records in flight."""
    producer = confluent_kafka.Producer({"bootstrap.servers": cluster.nodes[0].kafka, "acks": "all"})
    numbers, done = count(), 0

    def send() -> None:
        number = next(numbers)
        if number < calls:
            producer.produce(topic, VALUE, b"%d" % number, on_delivery=delivered)

    def delivered(error: confluent_kafka.KafkaError | None, _: confluent_kafka.Message) -> None:
        nonlocal done
        assert error is None, error
        done += 1
        send()

    began_s = time.perf_counter()
    for _ in range(callers):
        send()
    while done < calls:
        producer.poll(1)
    return calls / (time.perf_counter() - began_s)


async def main(calls: int, callers: int, rounds: int, partitions: int) -> None:
    """Measure all three in turns."""
    with tempfile.TemporaryDirectory() as folder:
        made = LocalCluster.init(Path(folder) / "c", base_port=free_base_port(3, random.Random()))
        try:
            await made.up()
            async with Admin(made.bootstrap) as admin:
                await admin.create_topic("t", partitions=partitions, replication_factor=3)
            ratios = []
            for _ in range(rounds):
                began_s = nodes_cpu_s(made)
                ours = await over_grpc(made, "t", calls, callers)
                used_ms = (nodes_cpu_s(made) - began_s) * 1000 / calls
                theirs = await asyncio.to_thread(over_kafka, made, "t", calls, callers)
                ratios.append(ours / theirs)
                began_s = nodes_cpu_s(made)
                empty = await empty_calls(made, calls, callers)
                empty_ms = (nodes_cpu_s(made) - began_s) * 1000 / calls
                print(
                    f"Publish {ours:,.0f}/s ({used_ms:.2f} ms of the nodes' processors each), "
                    f"librdkafka {theirs:,.0f}/s, ratio {ratios[-1]:.2f}; "
                    f"empty calls {empty:,.0f}/s ({empty_ms:.2f} ms)"
                )
            print(f"median ratio {statistics.median(ratios):.2f}; wanted: at least 0.5")
        finally:
            made.down()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--calls", type=int, default=5000)
    parser.add_argument("--callers", type=int, default=50)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--partitions", type=int, default=6)
    asked = parser.parse_args()
    asyncio.run(main(asked.calls, asked.callers, asked.rounds, asked.partitions))
