"""Reads topics for `ottla consume`: start, end and filters."""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from ottla.cli.terminal import echo
from ottla.client.consumer import FOREVER_S, Consumer
from ottla.client.errors import ClientError, UnreadableRecordsError
from ottla.client.offsets import IsolationLevel, OffsetSpec
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.client.security.client_config import has_claim_check_url
from ottla.common.wording import counted

POLL_S = 0.1
"""A poll that reaches the end over markers or aborted records returns only after this time."""

# "earliest", "latest", an offset, -N for the last N, ("timestamp", milliseconds)
Start = Any


class Filter:
    """Selects records. Raises re.error for an invalid pattern."""

    def __init__(self, key: str = "", grep: str = "") -> None:
        self._key = key.encode() if key else None
        self._pattern = re.compile(grep.encode()) if grep else None

    def __call__(self, record: ConsumerRecord) -> bool:
        """Return whether the record matches."""
        if self._key is not None and record.key != self._key:
            return False
        return self._pattern is None or self._pattern.search(record.value or b"") is not None


async def poll_readable(consumer: Consumer, timeout_s: float, max_records: int) -> list[ConsumerRecord]:
    """Poll, and skip the records that cannot be read. Standard error names their offsets and the reason."""
    while True:
        try:
            return await consumer.poll(timeout_s, max_records)
        except UnreadableRecordsError as error:
            offsets = f"{error.offset} to {error.next_offset - 1} of {error.topic}-{error.partition}"
            echo(f"ottla: skipped the offsets {offsets}, which cannot be read: {error.reason}", err=True)
            consumer.seek((error.topic, error.partition), error.next_offset)


async def read_with_group(
    bootstrap: str,
    topic: str,
    group: str,
    matches: Filter,
    max_messages: int | None,
    *,
    isolation_level: IsolationLevel,
    show: Callable[[ConsumerRecord], None],
) -> None:
    """Show the records of a group member's partitions, and commit them. Raises OttlaError."""
    async with Consumer(
        bootstrap,
        group_id=group,
        isolation_level=isolation_level,
        max_block_s=5.0,
        resolve_claim_checks=has_claim_check_url(),
    ) as consumer:
        await consumer.subscribe([topic])
        left = max_messages
        while left != 0:
            # One at a time, so that only records that were shown are committed.
            for record in await poll_readable(consumer, FOREVER_S, 1):
                if matches(record):
                    show(record)
                    left = None if left is None else left - 1


async def read(
    bootstrap: str,
    topic: str,
    *,
    partitions: Sequence[int] | None,
    start: Start,
    matches: Filter,
    max_messages: int | None,
    exit_at_end: bool,
    isolation_level: IsolationLevel,
    show: Callable[[ConsumerRecord], None],
) -> None:
    """Show records until `max_messages`, or with `exit_at_end` up to the current end. Raises OttlaError."""
    async with Consumer(
        bootstrap, isolation_level=isolation_level, max_block_s=5.0, resolve_claim_checks=has_claim_check_url()
    ) as consumer:
        topic_partitions = await _chosen(consumer, topic, partitions)
        ends = {
            partition: listed.offset
            for partition, listed in (
                await consumer.offsets(dict.fromkeys(topic_partitions, OffsetSpec.LATEST))
            ).items()
        }
        begins = await _start_offsets(consumer, topic_partitions, start, ends)
        consumer.assign(topic_partitions)
        for partition, offset in begins.items():
            consumer.seek(partition, offset)
        left = max_messages
        while left is None or left > 0:
            if exit_at_end and _at_end(consumer, begins, ends):
                return
            for record in await poll_readable(consumer, POLL_S, 500 if left is None else min(500, left)):
                if matches(record) and left != 0:
                    show(record)
                    left = None if left is None else left - 1


async def _chosen(consumer: Consumer, topic: str, partitions: Sequence[int] | None) -> list[TopicPartition]:
    known = await consumer.partitions_of(topic)
    if not partitions:
        return known
    for partition in partitions:
        if not 0 <= partition < len(known):
            raise ClientError(
                f"{topic} has {counted(len(known), 'partition')}, numbered from 0; there is no partition {partition}"
            )
    return [TopicPartition(topic, partition) for partition in partitions]


async def _start_offsets(
    consumer: Consumer, topic_partitions: Sequence[TopicPartition], start: Start, ends: Mapping[TopicPartition, int]
) -> dict[TopicPartition, int]:
    if start == "latest":
        return dict(ends)
    earliest = {
        partition: listed.offset
        for partition, listed in (await consumer.offsets(dict.fromkeys(topic_partitions, OffsetSpec.EARLIEST))).items()
    }
    if start == "earliest":
        return earliest
    if isinstance(start, tuple):
        at_time = await consumer.offsets({partition: int(start[1]) for partition in topic_partitions})
        return {
            partition: at_time[partition].offset if at_time[partition].offset >= 0 else ends[partition]
            for partition in topic_partitions
        }
    if start < 0:
        return {partition: max(earliest[partition], ends[partition] + start) for partition in topic_partitions}
    for partition in topic_partitions:
        if not earliest[partition] <= start <= ends[partition]:
            raise ClientError(
                f"offset {start} of {partition.topic}-{partition.partition} is out of range: "
                f"the earliest offset is {earliest[partition]} and the latest is {ends[partition]}"
            )
    return {partition: int(start) for partition in topic_partitions}


def _at_end(consumer: Consumer, begins: Mapping[TopicPartition, int], ends: Mapping[TopicPartition, int]) -> bool:
    return all((consumer.position(partition) or begins[partition]) >= end for partition, end in ends.items())
