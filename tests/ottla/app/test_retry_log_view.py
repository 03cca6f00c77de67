"""A redrive knows which of its records in the retry log are valid."""

import asyncio
from collections.abc import Awaitable, Sequence

import pytest

from ottla.dead_letters.retry_log_view import RetryLogView
from ottla.retries.core.redrive import Redrive
from ottla.retries.core.retry_log_records import RetryLogRecord, RetryRecordType
from ottla.retries.ports import NewRecord
from ottla.testing.memory_cluster import MemoryCluster

TOPIC = "billing.orders.retry-log"


class Claimed(MemoryCluster):
    """A cluster in which other workers claim the partition between the sent records."""

    def __init__(self, before: Sequence[int]) -> None:
        super().__init__()
        self._before = before
        self._sent = 0

    def claim(self) -> None:
        """Append another worker's claim to the retry log."""
        claim = NewRecord(None, None, RetryLogRecord(RetryRecordType.CLAIM).headers())
        self.topics[TOPIC][0].append(claim, 0)

    async def send(self, topic: str, partition: int, record: NewRecord) -> Awaitable[int]:
        if self._sent in self._before:
            self.claim()
        self._sent += 1
        return await super().send(topic, partition, record)


@pytest.mark.parametrize(("before", "count"), [((), 3), ((1,), 1), ((0, 2), 0), ((1, 2), 1)])
def test_records_behind_the_first_new_claim_do_not_count(before: Sequence[int], count: int) -> None:
    async def work() -> int:
        cluster = Claimed(before)
        cluster.claim()
        view = RetryLogView(cluster, TOPIC, 0)
        await view.read_on()
        return await view.write([(b"ann", Redrive())] * 3)

    assert asyncio.run(work()) == count
