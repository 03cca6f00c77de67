"""A member does not use a retry log that was deleted, even if its replicas still answer."""

import pytest

from ottla.retries.core.retry_log_records import RetryLogRecord, RetryRecordType
from ottla.retries.dead_letter_topic import SourcePartition
from ottla.retries.ports import FencedError, NewRecord
from ottla.retries.retry_log import RetryLog
from ottla.testing.memory_cluster import MemoryCluster, MemoryLogReader, MemoryPartition

pytestmark = pytest.mark.virtual_time

SOURCE, LOG = SourcePartition("billing", "orders", 0), "billing.orders.retry-log"


def claim_of(member: str) -> NewRecord:
    return NewRecord(None, None, RetryLogRecord(RetryRecordType.CLAIM, how=member).headers())


class LateReader(MemoryCluster):
    """Readers get the records of the log's predecessor."""

    def follow(self, topic: str, partition: int, start: int | None = None) -> MemoryLogReader:
        predecessor = MemoryPartition()
        predecessor.append(claim_of("former/1"), 0)
        return MemoryLogReader(predecessor, start)


async def test_a_member_must_read_its_own_claim() -> None:
    logs = LateReader()
    with pytest.raises(FencedError, match="recreated"):
        await RetryLog(logs, SOURCE).claim(0, "a/1", "", "new")
