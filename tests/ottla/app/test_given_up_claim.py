"""An abandoned claim leaves the retry log to the next one."""

import asyncio
from collections.abc import Sequence

import pytest

from ottla.app.sdk import SdkClock
from ottla.client.records import TopicPartition
from ottla.records.record import Record
from ottla.retries.core.key_scheduler import HandlerLimits
from ottla.retries.core.policy import Retry
from ottla.retries.dead_letter_topic import DeadLetterTopic, SourcePartition
from ottla.retries.dispatcher import Dispatcher, DispatchSettings
from ottla.testing.memory_cluster import MemoryCluster, MemoryLogReader


class Nowhere:
    """Fails every commit."""

    async def commit(self, position: tuple[int, str]) -> bool:
        return False


class Endless(MemoryLogReader):
    """A log reader whose reads never return."""

    closed = False

    async def read(self) -> Sequence[Record]:
        nothing: asyncio.Future[Sequence[Record]] = asyncio.get_running_loop().create_future()
        return await nothing

    def close(self) -> None:
        self.closed = True


class Silent(MemoryCluster):
    """A cluster that accepts records but never delivers any."""

    def follow(self, topic: str, partition: int, start: int | None = None) -> Endless:
        self.tail = Endless(self.topics[topic][partition], start)
        return self.tail


def test_a_claim_that_is_cancelled_reads_no_further() -> None:
    async def work() -> bool:
        logs = Silent()
        where = TopicPartition("orders", 0)
        dispatcher = Dispatcher(
            SourcePartition("billing", *where),
            DispatchSettings(Retry(), HandlerLimits()),
            logs,
            DeadLetterTopic(logs, "billing"),
            Nowhere(),
            SdkClock(),
        )
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.01):
                await dispatcher.claim((0, ""), "member", "", "")
        return logs.tail.closed

    assert asyncio.run(work())
