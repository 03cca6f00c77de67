"""Reading single records from a retry log."""

import asyncio
from unittest.mock import Mock

import pytest

from ottla.records.record import Record
from ottla.retries.record_lookup import RecordLookup


@pytest.mark.virtual_time
async def test_records_that_are_due_together_share_their_reads() -> None:
    log = [Record(offset=offset, timestamp_ms=0, key=None, value=b"order", headers=()) for offset in range(250)]
    read_offsets = []

    async def read(_topic: str, _partition: int, offset: int, _max_bytes: int) -> list[Record]:
        read_offsets.append(offset)
        await asyncio.sleep(0.01)
        return log[offset : offset + 100]

    lookup = RecordLookup(Mock(read=read), "retries", 0)
    assert await asyncio.gather(*(lookup.record(record.offset) for record in log)) == log
    assert read_offsets == [0, 100, 200]
