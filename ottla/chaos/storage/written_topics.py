"""Topics with one partition and one writer, which therefore knows exactly what each topic must contain."""

import asyncio
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from ottla.client.consumer import Consumer
from ottla.client.offsets import OffsetSpec
from ottla.client.producer import Producer
from ottla.client.records import TopicPartition
from ottla.common.clock import wall_ms
from ottla.errors import ErrorCode, OttlaError

POLL_S = 0.2
RETENTION_BYTES = 2000
RETAINED_MIN = RETENTION_BYTES // 100
"""Retention keeps at least this many records, because a batch with one of them has fewer than 100 bytes."""

Entry = tuple[bytes | None, bytes | None]
"""The key and the value of a record."""


class Written(NamedTuple):
    """An acknowledged record. Both times are milliseconds since the epoch."""

    entry: Entry
    timestamp_ms: int
    acknowledged_ms: int


class Content(NamedTuple):
    """What a consumer has read from a partition: the records in [start, end) by offset."""

    start: int
    end: int
    entries: dict[int, Entry]


class WrittenTopic:
    """A topic and the records that it has acknowledged."""

    def __init__(self, name: str, config: Mapping[str, str]) -> None:
        self.name = name
        self.config = config
        self.records: list[Written] = []
        """By offset: an idempotent producer leaves no gaps."""
        self.deleted_before = 0
        """The highest offset so far that a DeleteRecords request has named, or that all groups may have committed."""

    @property
    def start_max(self) -> int:
        """The topic must still have the records from this offset on. One more record may be on its way."""
        by_size = len(self.records) + 1 - RETAINED_MIN if "retention.bytes" in self.config else 0
        return max(self.deleted_before, by_size)

    async def write(self, producer: Producer, key: object, value: object) -> str:
        """Write a record; the value None deletes its key. Returns "", or what is wrong. Raises ClientError."""
        entry, timestamp_ms = (str(key).encode(), None if value is None else str(value).encode()), wall_ms()
        result = await producer.send_and_wait(self.name, entry[1], key=entry[0], partition=0, timestamp_ms=timestamp_ms)
        expected = len(self.records)
        self.records.append(Written(entry, timestamp_ms, wall_ms()))
        return "" if result.offset == expected else f"record {expected} of {self.name} got the offset {result.offset}"

    def problems(self, content: Content, time_ms: float) -> Iterator[str]:
        """Compare with a copy that must have everything that was acknowledged before a time."""
        due = sum(record.acknowledged_ms < time_ms for record in self.records)
        if not due <= content.end <= len(self.records):
            yield f"{self.name} ends at {content.end}, but {due} to {len(self.records)} records were acknowledged"
        if content.start > self.start_max:
            yield f"{self.name} starts at {content.start}, but must keep the records from {self.start_max}"
        expected = {offset: record.entry for offset, record in enumerate(self.records[: content.end])}
        is_compacted = "cleanup.policy" in self.config
        for offset in content.entries if is_compacted else range(content.start, content.end):
            if content.entries.get(offset) != expected.get(offset):
                yield f"{self.name} has {content.entries.get(offset)} at offset {offset}, not {expected.get(offset)}"
        if is_compacted:
            values = dict(content.entries.values())
            for key, value in dict(expected.values()).items():
                if values.get(key) != value:
                    yield f"the key {key!r} of {self.name} has the final value {values.get(key)!r}, not {value!r}"


async def read_partition(bootstrap: str, topic: str, partition: int, timeout_s: float) -> Content:
    """Read the committed records of a partition. Raises TimeoutError, also if errors do not end."""
    topic_partition, last_error = TopicPartition(topic, partition), ""
    try:
        async with asyncio.timeout(timeout_s):
            while True:
                try:
                    return await _read_once(bootstrap, topic_partition)
                except OttlaError as error:
                    # Retention may overtake a reader.
                    if not error.retriable and error.code != ErrorCode.OFFSET_OUT_OF_RANGE:
                        raise
                    last_error = f": {error}"
                await asyncio.sleep(POLL_S)
    except TimeoutError:
        raise TimeoutError(f"{topic}-{partition} could not be read in {timeout_s:g} s{last_error}") from None


async def _read_once(bootstrap: str, partition: TopicPartition) -> Content:
    async with Consumer(bootstrap, auto_offset_reset="error") as consumer:
        start = (await consumer.offsets({partition: OffsetSpec.EARLIEST}))[partition].offset
        end = (await consumer.offsets({partition: OffsetSpec.LATEST}))[partition].offset
        consumer.assign([partition], start=start)
        entries: dict[int, Entry] = {}
        while (consumer.position(partition) or 0) < end:
            entries |= {record.offset: (record.key, record.value) for record in await consumer.poll(POLL_S)}
        return Content(start, end, entries)
