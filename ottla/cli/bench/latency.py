"""Measures the time from send to acknowledgement, at a steady rate."""

import asyncio
import time
from collections.abc import Awaitable, Callable

from ottla.cli.bench.figures import Latencies
from ottla.client.cluster_view import ClusterView
from ottla.client.errors import BrokerError, NoBrokerError
from ottla.client.producer import Producer
from ottla.v1 import log_pb2 as pb
from ottla.v1 import log_pb2_grpc

Progress = Callable[[int], None]
Send = Callable[[], Awaitable[None]]
TIMEOUT_S = 30.0


async def unary(bootstrap: str, topic: str, *, rate: int, seconds: float, size: int, progress: Progress) -> Latencies:
    """Send each record with a unary Produce call and acks from all in-sync replicas. Raises OttlaError."""
    view = ClusterView(bootstrap)
    try:
        await view.refresh([topic])
        leader = view.leader(topic, 0)
        if leader.node_id < 0:
            raise view.errors.get(topic) or NoBrokerError(f"{topic}-0 has no leader")
        stub = log_pb2_grpc.LogServiceStub(view.channel_to(leader.node_id))
        part = pb.PartitionProduce(topic=topic, partition=0, records=[pb.Record(value=bytes(size))])
        request = pb.ProduceRequest(acks=pb.ACKS_ALL, partitions=[part])

        async def send() -> None:
            reply = await stub.Produce(request, timeout=TIMEOUT_S)
            if reply.partitions[0].HasField("error"):
                raise BrokerError(reply.partitions[0].error)

        return await _send_at_rate(send, rate, seconds, progress)
    finally:
        await view.close()


async def sdk(bootstrap: str, topic: str, *, rate: int, seconds: float, size: int, progress: Progress) -> Latencies:
    """Send each record with the SDK's idempotent producer, without linger. Raises OttlaError."""
    value = bytes(size)
    async with Producer(bootstrap, linger_ms=0) as producer:
        await producer.send_and_wait(topic, value, partition=0)

        async def send() -> None:
            await producer.send_and_wait(topic, value, partition=0)

        return await _send_at_rate(send, rate, seconds, progress)


async def _send_at_rate(send: Send, rate: int, seconds: float, progress: Progress) -> Latencies:
    """Send at a steady rate without waiting for responses (open loop), so that slow responses are not hidden.

    A measurement starts when the record is sent, because the event loop's timers are coarse.
    """
    latencies = Latencies()

    async def measure(sent_s: float) -> None:
        await send()
        latencies.add(time.perf_counter() - sent_s)
        progress(1)

    began_s = time.perf_counter()
    async with asyncio.TaskGroup() as tasks:
        for number in range(int(rate * seconds)):
            await asyncio.sleep(max(0.0, began_s + number / rate - time.perf_counter()))
            tasks.create_task(measure(time.perf_counter()))
    return latencies
