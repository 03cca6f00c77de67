"""A connection keeps its order when a thread validates its records."""

import asyncio

from ottla.cluster.listeners.kafka.server import KafkaListener
from ottla.records.compression import Compression
from ottla.storage.log_config import LogConfig
from ottla.wire.codec import decode
from ottla.wire.messages.produce import ProduceResponse
from tests.cluster.replication.replicas import lead, replica
from tests.storage.batches import batch
from tests.support.kafka_connection import answers, connected, heartbeat, produce, with_listener


def test_a_slow_produce_is_appended_before_later_ones() -> None:
    """The records of a compacted topic are decoded, and that is done in a thread."""
    partition = replica(1)
    partition.log.reconfigure(LogConfig(cleanup_policy="compact"))
    lead(partition, 1, isr=(1,), min_isr=1)
    many = batch(*[b""] * 20_000, key=b"k", compression=Compression.GZIP)
    sent = [many, batch(b"one", key=b"k"), batch(b"no key"), many, batch(b"two", key=b"k")]

    async def use(listener: KafkaListener) -> None:
        async with connected(listener) as (reader, writer):
            writer.write(b"".join(produce(n, 1, data) for n, data in enumerate(sent)))
            writer.write(heartbeat(5))
            found = await answers(reader, len(sent) + 1)
        assert [number for number, _ in found] == list(range(6))
        bases = [
            decode(ProduceResponse, 8, False, memoryview(body)).responses[0].partition_responses[0].base_offset
            for _, body in found[:-1]
        ]
        assert bases == [0, 20_000, -1, 20_001, 40_001]

    asyncio.run(with_listener(use, lookup=lambda _topic, _index: partition))
