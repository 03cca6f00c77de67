"""The records of one client, over all its partitions."""

import asyncio
from typing import Any
from unittest.mock import Mock

from ottla.cluster.messaging.consumers.in_flight_records import InFlightLimit, RecordMemory
from ottla.cluster.messaging.consumers.outstanding_records import OutstandingRecords
from ottla.lab.loop import simulate
from ottla.retries.dead_letter_topic import SourcePartition


def test_a_consumer_that_ends_abruptly_releases_its_open_partitions() -> None:
    async def run() -> None:
        memory = RecordMemory(1000)
        records = OutstandingRecords("c", InFlightLimit(1, 1), memory, Mock(), asyncio.Event(), {}, Mock())
        dispatcher: Any = Mock(source=SourcePartition("g", "t", 0))
        await records.open_partition(dispatcher, Mock()).drain(0)
        assert memory.partitions == 1
        records.release_records()
        assert (records._latest, memory.partitions) == ({}, 0)

    simulate(run())
