"""The records of one client, over all its partitions."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from ottla.app.sdk import SdkClock
from ottla.cluster.messaging.consumers.in_flight_records import InFlightLimit
from ottla.cluster.messaging.consumers.outstanding_records import OutstandingRecords
from ottla.cluster.messaging.consumers.record_memory import RecordMemory
from ottla.kraft.metadata.errors import InvalidRequestError
from ottla.records.record import Record
from ottla.retries.core.key_scheduler import HandlerLimits
from ottla.retries.core.policy import Retry
from ottla.retries.dead_letter_topic import SourcePartition
from ottla.retries.dispatcher import Dispatcher, DispatchSettings
from ottla.retries.record_lookup import size_of
from ottla.testing.memory_cluster import MemoryCluster

pytestmark = pytest.mark.virtual_time

BACKLOG = [Record(offset, 0, None, b"value", ()) for offset in range(50)]
SIZE = size_of(BACKLOG[0])
PLENTY = 1 << 20


@asynccontextmanager
async def backlog(
    topics: str, limit: InFlightLimit, commits: Mock, fed: list[Record] = BACKLOG
) -> AsyncIterator[OutstandingRecords]:
    """topics: one letter for each."""
    records = OutstandingRecords("1-c", limit, RecordMemory(PLENTY), commits, asyncio.Event(), {}, Mock())
    partitions = []
    for topic in topics:
        source, settings = SourcePartition("g", topic, 0), DispatchSettings(Retry(), HandlerLimits(len(BACKLOG)))
        dispatcher = Dispatcher(source, settings, MemoryCluster(), Mock(), AsyncMock(), SdkClock())
        await dispatcher.claim((0, ""), "member", "", "")
        dispatcher.feed(fed)
        partitions.append(records.open_partition(dispatcher, Mock(advance=asyncio.Event().wait)))
        partitions[-1].wake()
    yield records
    for partition in partitions:
        await partition.drain(0)


@pytest.mark.parametrize(("in_flight", "in_response"), [(11, PLENTY), (PLENTY, 11)])
async def test_partitions_share_the_room_for_records(in_flight: int, in_response: int) -> None:
    async with backlog("ab", InFlightLimit(in_flight, PLENTY), Mock()) as records:
        response = records.take_records(PLENTY, in_response)
        assert Counter(delivery.source.topic for delivery in response) == {"a": 6, "b": 5}


async def test_a_turn_ends_at_the_byte_limits_of_the_response_and_of_the_client() -> None:
    async with backlog("a", InFlightLimit(PLENTY, 7 * SIZE + 1), Mock()) as records:
        for offsets in ([0, 1, 2], [3, 4, 5], [6, 7], []):
            assert [delivery.record.offset for delivery in records.take_records(3 * SIZE, PLENTY)] == offsets


async def test_a_response_has_room_for_header_values_as_bytes_and_as_text() -> None:
    fed = [record._replace(headers=(("id", b"x" * 10_000),)) for record in BACKLOG]
    async with backlog("a", InFlightLimit(PLENTY, PLENTY), Mock(), fed) as records:
        assert len(records.take_records(50_000, PLENTY)) == 2


async def test_only_the_id_of_the_delivery_in_flight_acknowledges_a_record() -> None:
    commits = Mock()
    async with backlog("a", InFlightLimit(1, PLENTY), commits) as records:
        [delivery] = records.take_records(PLENTY, PLENTY)
        for malformed in ("x", delivery.ack_id + "x"):
            with pytest.raises(InvalidRequestError, match="is not an ack_id"):
                records.acknowledge([malformed])
        other_attempt = delivery.ack_id + "0"
        records.acknowledge([other_attempt])
        assert records.is_in_flight(delivery)
        records.acknowledge([delivery.ack_id] * 2)
        commits.add_late_ack.assert_called_once_with(other_attempt)
        assert len(records.take_records(PLENTY, PLENTY)) == 1


async def test_a_consumer_that_ends_abruptly_releases_its_open_partitions() -> None:
    memory = RecordMemory(1000)
    records = OutstandingRecords("c", InFlightLimit(1, 1), memory, Mock(), asyncio.Event(), {}, Mock())
    dispatcher: Any = Mock(source=SourcePartition("g", "t", 0))
    await records.open_partition(dispatcher, Mock()).drain(0)
    assert memory.partitions == 1
    records.release_records()
    assert (records._latest, memory.partitions) == ({}, 0)
