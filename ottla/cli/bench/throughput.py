"""Measures the throughput of producing and consuming."""

import asyncio
import time
from collections.abc import Callable

from ottla.cli.bench.figures import Latencies, Throughput
from ottla.client.batches import Batch, Delivery
from ottla.client.consumer import Consumer
from ottla.client.errors import ClientError
from ottla.client.producer import CompressionName, Producer

Progress = Callable[[int], None]
# The number of records between two checks of the clock and the event loop.
RECORDS_PER_STEP = 500
MAX_WAIT_S = 30.0


async def produce(
    bootstrap: str,
    topic: str,
    *,
    records: int,
    size: int,
    compression: CompressionName,
    linger_ms: float,
    progress: Progress,
) -> Throughput:
    """Produce as fast as all in-sync replicas acknowledge. Raises OttlaError."""
    value = bytes(range(256)) * (size // 256 + 1)
    value = value[:size]
    latencies = Latencies()
    watched: dict[Batch, float] = {}

    def watch(delivery: Delivery) -> None:
        batch = delivery.batch
        if batch not in watched:
            began_s = watched[batch] = time.perf_counter()
            batch.done.add_done_callback(lambda _: latencies.add(time.perf_counter() - began_s))

    async with Producer(bootstrap, compression=compression, linger_ms=linger_ms) as producer:
        await producer.partitions_for(topic)
        began_s = time.perf_counter()
        for start in range(0, records, RECORDS_PER_STEP):
            count = min(RECORDS_PER_STEP, records - start)
            for _ in range(count):
                delivery = await producer.send(topic, value)
            watch(delivery)
            await asyncio.sleep(0)
            progress(count)
        await producer.flush()
        seconds = time.perf_counter() - began_s
        for batch in watched:
            batch.done.result()
    return Throughput(records, records * size, seconds, latencies.ms(50), latencies.ms(99))


async def consume(bootstrap: str, topic: str, *, records: int, progress: Progress) -> Throughput:
    """Consume a topic from the beginning. Raises OttlaError, also if it has too few records."""
    size = consumed = 0
    async with Consumer(bootstrap, max_buffer_bytes=32 << 20) as consumer:
        consumer.assign(await consumer.partitions_of(topic))
        began_s = time.perf_counter()
        while consumed < records:
            polled = await consumer.poll(timeout_s=MAX_WAIT_S, max_records=5000)
            if not polled:
                raise ClientError(f"{topic} returned {consumed} of {records} records, then none for {MAX_WAIT_S:g} s")
            consumed += len(polled)
            size += sum(len(record.value or b"") for record in polled)
            progress(len(polled))
        seconds = time.perf_counter() - began_s
    return Throughput(consumed, size, seconds)
