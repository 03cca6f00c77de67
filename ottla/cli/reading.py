"""Reads topics for `ottla consume`: start, end and filters."""

import asyncio
import math
import re
import signal
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from typing import Any, NamedTuple

import typer

from ottla.cli.terminal import echo
from ottla.client.admin import Admin
from ottla.client.consumer import Consumer
from ottla.client.errors import ClientError, NoPartitionError, UnreadableRecordsError
from ottla.client.fetching.end_offsets import END_POLL_S, EndOffsets, log_ends, offsets_of
from ottla.client.maintenance.scheduled_counts import list_command, scheduled_counts
from ottla.client.offsets import IsolationLevel, OffsetSpec
from ottla.client.open_transactions import OpenTransactions
from ottla.client.records import ConsumerRecord, TopicPartition
from ottla.client.security.client_config import has_claim_check_url
from ottla.common.wording import counted

POLL_RECORDS = 500
PARTITIONS_CHECK_S = 5.0

# "earliest", "latest", an offset, -N for the last N, ("timestamp", milliseconds)
Start = Any


class Filter:
    """Selects records. Raises re.error for an invalid pattern."""

    def __init__(self, key: str = "", grep: str = "", searched_text: Callable[[bytes], bytes] = bytes) -> None:
        self._searched_text = searched_text
        self._key = key.encode() if key else None
        self._pattern = re.compile(grep.encode()) if grep else None

    def __call__(self, record: ConsumerRecord) -> bool:
        """Return whether the record matches."""
        if self._key is not None and record.key != self._key:
            return False
        if self._pattern is None:
            return True
        return self._pattern.search(b"" if record.value is None else self._searched_text(record.value)) is not None


async def poll_readable(
    consumer: Consumer, timeout_s: float, max_records: int, on_skip: Callable[[int], None] = lambda _: None
) -> list[ConsumerRecord]:
    """Poll, and skip the records that cannot be read. Standard error names their offsets and the reason."""
    while True:
        try:
            return await consumer.poll(timeout_s, max_records)
        except UnreadableRecordsError as error:
            offsets = f"{error.offset} to {error.next_offset - 1} of {error.topic}-{error.partition}"
            echo(f"ottla: skipped the offsets {offsets}, which cannot be read: {error.reason}", err=True)
            consumer.seek((error.topic, error.partition), error.next_offset)
            on_skip(error.next_offset - error.offset)


@contextmanager
def cancelled_by_sigterm() -> Iterator[None]:
    """Cancel the current task at SIGTERM, as Ctrl-C does, so that its consumer commits. A second one ends the process,
    even while a write to standard output blocks the event loop.
    """
    task, loop = asyncio.current_task(), asyncio.get_running_loop()
    assert task is not None

    def cancel(*_: object) -> None:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        loop.call_soon_threadsafe(task.cancel)

    earlier = signal.signal(signal.SIGTERM, cancel)
    try:
        yield
    except asyncio.CancelledError:
        if signal.getsignal(signal.SIGTERM) is cancel:
            raise
        raise typer.Exit(128 + signal.SIGTERM) from None
    finally:
        signal.signal(signal.SIGTERM, earlier)


class Reading(NamedTuple):
    """Which records to show. With a group, `partitions` and `start` are not used."""

    topic: str
    group: str
    partitions: Sequence[int]
    start: Start
    matches: Filter
    max_messages: int | None
    exits_at_end: bool
    isolation_level: IsolationLevel

    async def show_records(self, bootstrap: str, show: Callable[[Sequence[ConsumerRecord]], None]) -> None:
        """Show records until `max_messages`, or up to the current end. Raises OttlaError."""
        skipped: list[int] = []
        consumer = Consumer(
            bootstrap,
            group_id=self.group or None,
            isolation_level=self.isolation_level,
            max_block_s=5.0,
            resolve_claim_checks=has_claim_check_url(),
            # An export must not pass over records that are deleted while it runs.
            auto_offset_reset="error" if self.exits_at_end and not self.group else "earliest",
        )
        with cancelled_by_sigterm() if self.group else nullcontext():
            async with consumer:
                await self._begin(consumer)
                if self.exits_at_end:
                    await _say_what_is_scheduled(bootstrap, self.topic)
                ends = await EndOffsets.of(consumer, _say) if self.exits_at_end else None
                left, now_s = self.max_messages or math.inf, asyncio.get_running_loop().time
                check_s = now_s() + PARTITIONS_CHECK_S
                while left and not (ends is not None and await ends.are_reached()):
                    if now_s() >= check_s and self._follows_partitions:
                        await _assign_present_partitions(consumer, self.topic)
                        check_s = now_s() + PARTITIONS_CHECK_S
                    timeout_s = PARTITIONS_CHECK_S if ends is None else END_POLL_S
                    try:
                        polled = await poll_readable(consumer, timeout_s, int(min(left, POLL_RECORDS)), skipped.append)
                    except NoPartitionError:
                        if not self._follows_partitions:
                            raise
                        # The topic was created again, with fewer partitions.
                        polled, check_s = [], now_s()
                    show(records := list(filter(self.matches, polled)))
                    left -= len(records)
        if skipped and self.exits_at_end:
            raise ClientError(f"the output is not whole: {counted(sum(skipped), 'offset')} could not be read")

    @property
    def _follows_partitions(self) -> bool:
        return not (self.group or self.partitions or self.exits_at_end)

    async def _begin(self, consumer: Consumer) -> None:
        if self.group:
            await consumer.subscribe([self.topic])
            return
        partitions = await _chosen(consumer, self.topic, self.partitions)
        if self.exits_at_end and self.start != "earliest" and self.isolation_level == "read_committed":
            # The start may lie behind an open transaction, where no lookup finds it.
            ends = await log_ends(consumer.view, partitions)
            await (await OpenTransactions.before(consumer.view, ends, _say)).wait()
        _read_from(consumer, await _start_offsets(consumer, partitions, self.start))


def _say(message: str) -> None:
    echo(f"ottla: {message}", err=True)


async def _say_what_is_scheduled(bootstrap: str, topic: str) -> None:
    async with Admin(bootstrap) as admin:
        count = (await scheduled_counts(admin, [topic])).records(topic)
    if count != 0:
        records = "any scheduled records" if count is None else counted(count, "scheduled record")
        _say(f"the output lacks {records}: `{list_command(topic)}` shows what waits")


async def _assign_present_partitions(consumer: Consumer, topic: str) -> None:
    # The next check tries again. If the error lasts, it stops the reading, too, which reports it.
    with suppress(ClientError):
        consumer.assign(await consumer.partitions_of(topic), start="earliest")


def _read_from(consumer: Consumer, offsets: Mapping[TopicPartition, int]) -> None:
    consumer.assign(())
    consumer.assign(offsets)
    for partition, offset in offsets.items():
        consumer.seek(partition, offset)


async def _chosen(consumer: Consumer, topic: str, partitions: Sequence[int]) -> list[TopicPartition]:
    known = await consumer.partitions_of(topic)
    if not partitions:
        return known
    for partition in partitions:
        if (absence := consumer.view.absence(topic, partition)) is not None:
            raise absence
    return [TopicPartition(topic, partition) for partition in partitions]


async def _start_offsets(
    consumer: Consumer, partitions: Sequence[TopicPartition], start: Start
) -> dict[TopicPartition, int]:
    ends = await offsets_of(consumer, partitions, OffsetSpec.LATEST)
    if start == "latest":
        return ends
    earliest = await offsets_of(consumer, partitions, OffsetSpec.EARLIEST)
    if start == "earliest":
        return earliest
    if isinstance(start, tuple):
        at_time = await offsets_of(consumer, partitions, int(start[1]))
        return {partition: offset if offset >= 0 else ends[partition] for partition, offset in at_time.items()}
    if start < 0:
        return await _offsets_of_last(consumer, -start, earliest, ends)
    for partition in partitions:
        if not earliest[partition] <= start <= ends[partition]:
            raise ClientError(
                f"offset {start} of {partition.topic}-{partition.partition} is out of range: "
                f"the earliest offset is {earliest[partition]} and the latest is {ends[partition]}"
            )
    return dict.fromkeys(partitions, int(start))


async def _offsets_of_last(
    consumer: Consumer, count: int, earliest: Mapping[TopicPartition, int], ends: Mapping[TopicPartition, int]
) -> dict[TopicPartition, int]:
    """Return where the last records begin. Transactions and compaction leave offsets without a record, so this reads
    ever more of each partition's end.
    """
    starts, span = dict(earliest), count
    searched = [partition for partition in ends if ends[partition] - earliest[partition] > count]
    while searched:
        begins = {partition: max(ends[partition] - span, earliest[partition]) for partition in searched}
        found = {partition: deque[int](maxlen=count) for partition in searched}
        _read_from(consumer, begins)
        reading = EndOffsets(consumer, {partition: ends[partition] for partition in searched})
        while not await reading.are_reached():
            for record in await poll_readable(consumer, END_POLL_S, POLL_RECORDS):
                if record.offset < ends[partition := TopicPartition(record.topic, record.partition)]:
                    found[partition].append(record.offset)
        starts |= {partition: offsets[0] for partition, offsets in found.items() if len(offsets) == count}
        searched = [each for each in searched if len(found[each]) < count and begins[each] > earliest[each]]
        span *= 4
    return starts
