"""A well-behaved client beside the fuzzer: it is always served, and its acknowledged records survive."""

import asyncio
import itertools

from ottla import Admin, Consumer, Producer, TopicPartition
from tests.support.timeouts import LIMIT_S

TOPIC = "honest"
PAUSE_S = 0.02
# Set explicitly, so that the fuzzer's changes to broker defaults do not affect this topic.
SETTINGS = {
    "cleanup.policy": "delete",
    "retention.ms": "-1",
    "retention.bytes": "-1",
    "min.insync.replicas": "1",
    "max.message.bytes": "1048588",
    "segment.bytes": "1048576",
    "flush.policy": "sync",
}


class Witness:
    """Writes the numbers 0, 1, 2, ... to its own topic. `acknowledged` counts the acknowledged records."""

    def __init__(self, address: str) -> None:
        self._address = address
        self.acknowledged = 0
        self.longest_s = 0.0

    async def prepare(self) -> None:
        """Create the topic."""
        async with Admin(self._address) as admin:
            await admin.create_topic(TOPIC, partitions=1, configs=SETTINGS)

    async def write(self) -> None:
        """Write one record at a time until cancelled. Raises the producer's errors."""
        loop = asyncio.get_running_loop()
        async with Producer(self._address, delivery_timeout_s=LIMIT_S) as producer:
            for number in itertools.count():
                began_s = loop.time()
                await (await producer.send(TOPIC, str(number).encode()))
                self.longest_s = max(self.longest_s, loop.time() - began_s)
                self.acknowledged = number + 1
                await asyncio.sleep(PAUSE_S)

    async def check(self, address: str) -> None:
        """Check that all acknowledged records exist once and in order. An unacknowledged one may follow them."""
        found: list[int] = []
        async with asyncio.timeout(LIMIT_S), Consumer(address) as consumer:
            consumer.assign([TopicPartition(TOPIC, 0)])
            while len(found) < self.acknowledged:
                found += [int(each.value or b"") for each in await consumer.poll(timeout_s=1)]
        assert found == list(range(len(found))), f"{TOPIC}: {len(found)} records, not in order"
