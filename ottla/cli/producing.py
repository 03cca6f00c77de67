"""Sends lines as records, and says after a failure up to which line everything is stored."""

import asyncio
import sys
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from ottla.cli import waits
from ottla.cli.lines import LINE_BYTES_MAX, lines
from ottla.cli.terminal import echo
from ottla.client.admin import Admin
from ottla.client.batches import Delivery
from ottla.client.bulk_sender import BulkSender, record_size
from ottla.client.claim_checks.claim_check import has_claim_check
from ottla.client.errors import DENIALS, ClientError, suppress_codes
from ottla.client.json_records import JsonRecord
from ottla.client.producer import Producer
from ottla.common.clock import wall_ms
from ottla.common.concurrency import run_until_first_ends
from ottla.common.wording import counted
from ottla.errors import OttlaError
from ottla.records.batch import NO_TIMESTAMP
from ottla.records.record import Header

JSON_GROWTH = 7
"""JSON needs up to six characters for a byte, and some for the fields."""

ParseLine = Callable[[bytes], JsonRecord | None]
"""Returns None for a line that stands for no record. Raises ClientError. A record with a topic comes from there, so its
claim check is resolved."""


def say_why_it_waits(reason: str) -> None:
    """Print why the cluster makes a command wait."""
    echo(f"ottla: waiting for acknowledgement: {reason}", err=True)


class LineProducer:
    """Sends lines to one topic. The producer must know the topic. `by_key` overrides the partitions of the lines."""

    def __init__(
        self, producer: Producer, topic: str, parse: ParseLine, *, by_key: bool = False, prints_offsets: bool = False
    ) -> None:
        self._producer = producer
        self._topic = topic
        self._parse = parse
        self._by_key = by_key
        self._moved = 0
        """The records with a key that went to another partition than their line names."""
        self._sender = BulkSender(producer, topic, say_why_it_waits)
        self._unprinted = deque[Delivery]() if prints_offsets else None
        self._has_sent = asyncio.Event()
        self._number = 0
        """The last line that was parsed."""

    async def read(self, file: Path | None, what: str = "sending") -> AsyncIterator[list[bytes]]:
        """Yield the lines of a file or of standard input, and show the progress."""
        max_bytes = max(LINE_BYTES_MAX, JSON_GROWTH * self._producer.largest_value(self._topic))
        with _progress(what, file) as on_read:
            async for chunk in lines(file, max_bytes, on_read):
                yield chunk

    async def check(self, file: Path, admin: Admin) -> None:
        """Raise ClientError for the first line of a file that cannot be sent. It sends nothing."""
        timestamps = await _accepted_timestamps(admin, self._topic)
        try:
            async for chunk in self.read(file, "checking"):
                for record in self._records(chunk):
                    self._check_record(record, timestamps)
        except ClientError as error:
            raise ClientError(f"{error}. Nothing was sent") from error
        self._number = 0

    async def send(self, chunks: AsyncIterator[Sequence[bytes]], *, one_by_one: bool = False) -> int:
        """Send all lines, and return the number of records. Raises ClientError."""
        sender = self._sender

        async def send_all() -> None:
            async for chunk in chunks:
                await self._send_chunk(chunk, one_by_one=one_by_one)
            await sender.flush()

        try:
            await run_until_first_ends(send_all(), self._follow_acknowledgements())
        except (OttlaError, OSError) as error:
            try:
                await sender.flush()
            except OttlaError as failure:
                also = "" if failure is error else f"; and before that, {failure}"
                raise ClientError(f"{error}{also}. {self._outcome()}") from error
            stored = f"Everything up to line {sender.stored_up_to} is stored, and no later line"
            raise ClientError(f"{error}. {stored if sender.stored_up_to else 'Nothing was sent'}") from error
        except asyncio.CancelledError:
            echo(f"ottla: {self._outcome()}", err=True)
            raise
        finally:
            self._print_offsets()
            self._report_moved_keys()
        return sender.count

    def _report_moved_keys(self) -> None:
        if self._moved:
            echo(
                f"ottla: the key has placed {counted(self._moved, 'record')} in another partition than the line names. "
                "That is right for Ottla's and Java's producers. For those with another partitioner, such as "
                "librdkafka's default, import with --keep-partitions into an empty topic with the same number of "
                "partitions as the export",
                err=True,
            )

    async def _follow_acknowledgements(self) -> None:
        """Print offsets and notice failures, also while the input is silent."""
        while True:
            await self._has_sent.wait()
            self._has_sent.clear()
            await self._sender.flush()
            self._print_offsets()

    def _outcome(self) -> str:
        number = self._sender.stored_up_to
        if not number:
            return "No line is known to be stored, but any may be"
        return f"Everything up to line {number} is stored, and later lines may be, too"

    async def _send_chunk(self, chunk: Sequence[bytes], *, one_by_one: bool) -> None:
        sender, producer, by_key = self._sender, self._producer, self._by_key
        for record in self._records(chunk):
            headers: Sequence[Header]
            topic, value, key, partition, timestamp_ms, headers = record
            try:
                if headers and topic and has_claim_check(record):
                    value, headers = await producer.values.download(topic, record)
                if producer.stores_large_values:
                    value, headers = await producer.store_if_large(self._topic, key, value, headers)
                delivery = sender.send(self._number, key, value, None if by_key else partition, headers, timestamp_ms)
            except ClientError as error:
                raise ClientError(f"line {self._number}: {error}") from error
            if partition is not None and key is not None and delivery.batch.partition != partition:
                self._moved += 1
            if self._unprinted is not None:
                self._unprinted.append(delivery)
            if one_by_one:
                await sender.flush()
        self._has_sent.set()
        await sender.wait_for_room()
        self._print_offsets()

    def _records(self, chunk: Sequence[bytes]) -> Iterator[JsonRecord]:
        try:
            for line in chunk:
                self._number += 1
                if (record := self._parse(line)) is not None:
                    yield record
        except ClientError as error:
            raise ClientError(f"line {self._number}: {error}") from error

    def _check_record(self, record: JsonRecord, timestamps: range) -> None:
        producer, timestamp_ms = self._producer, record.timestamp_ms
        if timestamp_ms is not None and timestamp_ms != NO_TIMESTAMP and timestamp_ms not in timestamps:
            limit = f"message.timestamp.{'before' if timestamp_ms < timestamps.start else 'after'}.max.ms"
            raise ClientError(
                f"line {self._number}: {self._topic} refuses the timestamp {timestamp_ms}: give milliseconds since "
                f"1970, or raise the topic's {limit}"
            )
        size = record_size(record.key, None if producer.stores_large_values else record.value, record.headers)
        try:
            if record.headers and has_claim_check(record):
                producer.values.accept(record.topic, record)
            producer.check_fits(self._topic, None if self._by_key else record.partition, size)
        except ClientError as error:
            raise ClientError(f"line {self._number}: {error}") from error

    def _print_offsets(self) -> None:
        stored = []
        while self._unprinted and self._unprinted[0].done() and self._unprinted[0].exception() is None:
            topic, partition, offset, _ = self._unprinted.popleft().result()
            stored.append(f'{{"topic":"{topic}","partition":{partition},"offset":{offset}}}\n')
        if stored:
            sys.stdout.write("".join(stored))
            sys.stdout.flush()


async def _accepted_timestamps(admin: Admin, topic: str) -> range:
    """Return all timestamps if the topic replaces them, or its settings may not be described."""
    settings = {}
    with suppress_codes(*DENIALS):
        settings = {entry.name: entry.value for entry in await admin.topic_configs(topic)}
    if settings.get("message.timestamp.type") != "CreateTime":
        return range(-(2**63), 2**63)
    before_ms, after_ms = (int(settings[f"message.timestamp.{side}.max.ms"]) for side in ("before", "after"))
    return range(wall_ms() - before_ms, wall_ms() + after_ms + 1)


@contextmanager
def _progress(what: str, file: Path | None) -> Iterator[Callable[[int], None]]:
    if not sys.stderr.isatty() or (file is None and sys.stdin.isatty()):
        yield lambda _: None
        return
    with waits.progress_bar(what, file.stat().st_size if file is not None and file.is_file() else None) as advance:
        yield advance
