"""How far a node reads ahead of a client."""

import asyncio
from itertools import count, islice
from unittest.mock import AsyncMock, Mock, patch

from ottla.app.sdk import SdkClock
from ottla.cluster.messaging.consumers.in_flight_records import InFlightLimit, InFlightRecords
from ottla.cluster.messaging.consumers.record_memory import GroupConsumer, RecordMemory
from ottla.records.record import Record
from ottla.retries.core.key_scheduler import HandlerLimits
from ottla.retries.core.policy import Retry
from ottla.retries.dead_letter_topic import SourcePartition
from ottla.retries.dispatcher import Dispatcher, DispatchSettings
from ottla.simulator.loop import simulate
from ottla.testing.memory_cluster import MemoryCluster

PORTION = 300


def test_a_backlog_is_read_only_when_the_client_asks_for_records() -> None:
    """All records of a portion have the same key, so the second delivery needs the second portion."""
    backlog = (Record(offset=n, timestamp_ms=0, key=b"%d" % (n // PORTION), value=b"", headers=()) for n in count())
    reader = Mock(position=0, advance=AsyncMock(side_effect=lambda: list(islice(backlog, PORTION))))

    async def run() -> None:
        settings = DispatchSettings(Retry(), HandlerLimits())
        dispatcher = Dispatcher(
            SourcePartition("g", "t", 0), settings, MemoryCluster(), Mock(), AsyncMock(), SdkClock()
        )
        await dispatcher.claim((0, ""), "member", "", "")
        records = InFlightRecords("1", dispatcher, reader, InFlightLimit(10, 1 << 20), RecordMemory(1 << 30), Mock())
        for portion in range(2):
            await asyncio.sleep(1)
            assert reader.advance.await_count == portion + 1
            assert [each.record.offset for each in records.deliver(10, 1 << 20)] == [portion * PORTION]
        await records.drain(0)

    simulate(run())


def test_a_stall_is_reported_although_the_nacked_records_wait_in_other_partitions() -> None:
    memory, queue = RecordMemory(1 << 20), Mock()
    memory.change(GroupConsumer("g", queue), memory.budget_bytes)

    async def run() -> None:
        settings = DispatchSettings(Retry(), HandlerLimits())
        dispatcher = Dispatcher(
            SourcePartition("g", "t", 0), settings, MemoryCluster(), Mock(), AsyncMock(), SdkClock()
        )
        await dispatcher.claim((0, ""), "member", "", "")
        records = InFlightRecords("1", dispatcher, Mock(), InFlightLimit(10, 1 << 20), memory, queue)
        assert not records.deliver(10, 1 << 20)
        await asyncio.sleep(1)
        await records.drain(0)

    with patch.object(memory, "report_stall") as report_stall:
        simulate(run())
    report_stall.assert_called_once_with(GroupConsumer("g", queue))
