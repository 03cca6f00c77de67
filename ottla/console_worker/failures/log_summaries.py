"""Keeps what was read from retry logs and dead-letter topics, so that a request reads only the new records.

An action reads the whole log again, because a summary may lack the oldest dead letters of a key.
"""

import asyncio
from abc import ABC, abstractmethod
from collections import OrderedDict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import NamedTuple

from msgspec import Struct

from ottla.client.admin import Admin
from ottla.client.errors import DENIALS, BrokerError
from ottla.client.group_survey import bounds
from ottla.client.records import TopicPartition
from ottla.common.formats import UnknownFormatError
from ottla.console_worker.failures.handler_topics import LogTopic
from ottla.records.record import Record
from ottla.retries.core import dead_letter_records, retry_log_records
from ottla.retries.core.dead_letter_index import DeadLetterIndex
from ottla.retries.core.retry_log_state import RetryLogState
from ottla.retries.dead_letter_topic import read_older
from ottla.retries.ports import Logs, RecordGoneError

READ_S = 0.5
"""How long one request reads. The next request continues."""
LOG_RECORDS_MAX = 100_000
"""The maximum number of records in one summary."""
OLDER_AT_ONCE = 200
RECORDS_MAX, LOGS_MAX = 200_000, 10_000
"""The limits for the summaries of one kind that the present request does not need."""


class LogSummary(ABC):
    """The result of reading one partition, from `first` up to `read_to`."""

    def __init__(self, log_start: int, first: int) -> None:
        self.log_start = log_start
        self.first = self.read_to = first

    def __len__(self) -> int:
        return self.read_to - self.first

    def is_valid_for(self, log_start: int, log_end: int) -> bool:
        """Return whether reading can continue. A summary would keep deleted records, so a deletion ends it."""
        return log_start == self.log_start and log_end >= self.first

    def add_records(self, records: Sequence[Record]) -> None:
        """Apply the next records, except those that a concurrent request has applied."""
        for record in records:
            if record.offset >= self.read_to:
                self._apply_record(record)
                self.read_to = record.offset + 1

    async def read_older(self, _logs: Logs, _topic: str) -> bool:
        """Read some of what is needed from before `first`. Returns whether there was something."""
        return False

    @abstractmethod
    def _apply_record(self, record: Record) -> None: ...


class DeadLetterLogSummary(LogSummary):
    """The newest records of a dead-letter topic, and the open dead letters before them if a checkpoint names them."""

    def __init__(self, log_start: int, log_end: int) -> None:
        is_short = log_end - log_start < LOG_RECORDS_MAX
        # A long log leaves room for new records, so that it is rarely read again.
        super().__init__(log_start, log_start if is_short else log_end - LOG_RECORDS_MAX * 4 // 5)
        self.index = DeadLetterIndex(log_start, self.first)

    def is_valid_for(self, log_start: int, log_end: int) -> bool:
        """Return False also if the new records do not fit."""
        return super().is_valid_for(log_start, log_end) and log_end - self.first < LOG_RECORDS_MAX

    async def read_older(self, logs: Logs, topic: str) -> bool:
        """Read the next of the older dead letters that are open."""
        numbers = list(islice(self.index.missing(), OLDER_AT_ONCE)) if len(self.index) < LOG_RECORDS_MAX else []
        await read_older(logs, topic, self.index, numbers)
        return bool(numbers)

    def _apply_record(self, record: Record) -> None:
        self.index.read(record.offset, dead_letter_records.read(*record))


class RetryLogSummary(LogSummary):
    """A partition of a retry log, which can only be read from its start."""

    def __init__(self, log_start: int, _log_end: int) -> None:
        super().__init__(log_start, log_start)
        self.state = RetryLogState()

    def _apply_record(self, record: Record) -> None:
        if (mark := retry_log_records.read(record.headers)) is not None:
            self.state.read(record.offset, record.key, mark, record.value)


class LogCoverage(Struct):
    """What a response lacks.

    unread: records that the next requests will read. skipped: records beyond the console's limit for one partition.
    problems: why partitions could not be read. logs: how many topics it covers.
    """

    unread: int = 0
    skipped: int = 0
    problems: list[str] = []
    logs: int = 0


class LogAccess(NamedTuple):
    """The clients of one request, which act as its caller."""

    admin: Admin
    logs: Logs


class LogSummaries[SummaryT: (DeadLetterLogSummary, RetryLogSummary)]:
    """Owns the summaries of one kind. All users share them, but a request gets only those that its caller may read."""

    def __init__(self, kind: type[SummaryT]) -> None:
        self._kind: type[SummaryT] = kind
        self._cache: OrderedDict[tuple[str, int], SummaryT] = OrderedDict()

    async def read_new_records(
        self, access: LogAccess, topics: Sequence[LogTopic]
    ) -> tuple[dict[TopicPartition, SummaryT], LogCoverage]:
        """Return the summaries of those partitions that have records."""
        coverage = LogCoverage()
        leaders = {
            TopicPartition(topic.name, number): leader
            for topic in topics
            for number, leader in enumerate(topic.leaders)
        }
        coverage.problems += [
            f"{topic_partition.topic}-{topic_partition.partition} has no leader"
            for topic_partition, leader in leaders.items()
            if leader < 0
        ]
        starts, ends = await bounds(
            access.admin, [topic_partition for topic_partition, leader in leaders.items() if leader >= 0]
        )
        deadline_s = asyncio.get_running_loop().time() + READ_S
        readable: dict[TopicPartition, SummaryT] = {}
        for topic in topics:
            summaries = self._find_summaries(topic, starts, ends)
            try:
                await _read_topic(access.logs, summaries, ends, deadline_s)
            except BrokerError as error:
                if error.code not in DENIALS:
                    raise
                coverage.problems.append(str(error))
            except UnknownFormatError as error:
                coverage.problems.append(f"{topic.name}: {error}")
            else:
                readable |= summaries
                coverage.logs += 1
        for topic_partition, summary in readable.items():
            left = max(ends[topic_partition] - summary.read_to, 0)
            is_full = len(summary) >= LOG_RECORDS_MAX
            coverage.unread += 0 if is_full else left
            coverage.skipped += summary.first - summary.log_start + (left if is_full else 0)
        self._forget_oldest(len(readable))
        return readable, coverage

    def _find_summaries(
        self, topic: LogTopic, starts: Mapping[TopicPartition, int], ends: Mapping[TopicPartition, int]
    ) -> dict[TopicPartition, SummaryT]:
        summaries = {}
        for number in range(len(topic.leaders)):
            topic_partition, key = TopicPartition(topic.name, number), (topic.topic_id, number)
            if topic_partition in starts and starts[topic_partition] < ends[topic_partition]:
                summary = self._cache.pop(key, None)
                if summary is None or not summary.is_valid_for(starts[topic_partition], ends[topic_partition]):
                    summary = self._kind(starts[topic_partition], ends[topic_partition])
                summaries[topic_partition] = self._cache[key] = summary
        return summaries

    def _forget_oldest(self, needed: int) -> None:
        others = list(self._cache.items())[: max(len(self._cache) - needed, 0)]
        records = 0
        for count, (key, summary) in enumerate(reversed(others)):
            records += len(summary)
            if records > RECORDS_MAX or count >= LOGS_MAX:
                del self._cache[key]


async def _read_topic(
    logs: Logs, summaries: Mapping[TopicPartition, LogSummary], ends: Mapping[TopicPartition, int], deadline_s: float
) -> None:
    loop = asyncio.get_running_loop()
    for topic_partition in list(summaries)[:1]:
        # This fetch checks the caller's right, even if all records were read for somebody else.
        await logs.read(*topic_partition, ends[topic_partition], 1)
    has_read = False
    for topic_partition, summary in summaries.items():
        while summary.read_to < ends[topic_partition] and len(summary) < LOG_RECORDS_MAX:
            # On a slow node, the check of the right may have used up the time. Each request must still make progress.
            if has_read and loop.time() >= deadline_s:
                return
            has_read = True
            try:
                records = await logs.read(*topic_partition, summary.read_to)
            except RecordGoneError:
                # The next request sees the new log start offset, and begins again.
                break
            if not records:
                break
            summary.add_records(records)
        with suppress(RecordGoneError):
            while await summary.read_older(logs, topic_partition.topic) and loop.time() < deadline_s:
                pass
