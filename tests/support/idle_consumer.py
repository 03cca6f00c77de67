"""A Kafka consumer that waits for records."""

import asyncio

from ottla.cluster.replication.partition import Partition
from ottla.wire.codec import decode, encode
from ottla.wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from tests.support.kafka_connection import answers, framed

VERSION = 7
SOON_MS = 1
LONG_S = 600.0
"""A wait that no test lets expire."""


class Consumer:
    """Fetches one partition, by default without a fetch session."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer
        self._number = 0

    def call(
        self, offset: int = 0, wait_ms: int = SOON_MS, *, session: tuple[int, int] = (0, -1), named: bool = True
    ) -> None:
        """Send a fetch request without waiting for the response."""
        self._number += 1
        wanted = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 20)
        request = FetchRequest(
            max_wait_ms=wait_ms,
            min_bytes=1,
            max_bytes=1 << 20,
            session_id=session[0],
            session_epoch=session[1],
            topics=(FetchTopic(topic="t", partitions=(wanted,)),) if named else (),
        )
        body = bytes(encode(request, VERSION, False))
        self._writer.write(framed(1, VERSION, self._number, body, flexible=False))

    async def answer(self) -> FetchResponse:
        """Read the response to the last request."""
        ((number, body),) = await answers(self._reader, 1)
        assert number == self._number
        return decode(FetchResponse, VERSION, False, memoryview(body))

    async def poll(
        self, offset: int = 0, wait_ms: int = SOON_MS, *, session: tuple[int, int] = (0, -1), named: bool = True
    ) -> FetchResponse:
        """Send a fetch request and wait for the response."""
        self.call(offset, wait_ms, session=session, named=named)
        return await self.answer()


async def until_it_waits(partition: Partition) -> None:
    while not len(partition.on_commit):  # noqa: ASYNC110 - nothing tells it
        await asyncio.sleep(0)


def records(found: FetchResponse) -> int:
    return len(found.responses[0].partitions[0].records or b"")
