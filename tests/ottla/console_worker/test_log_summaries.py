"""Live views read each record of a dead-letter topic once, and a long topic only in part."""

import asyncio
from collections.abc import Mapping
from typing import Any, cast

import pytest

from ottla.client.offsets import OffsetAndTime, OffsetSpec
from ottla.console_worker.failures import log_summaries
from ottla.console_worker.failures.handler_topics import LogTopic
from ottla.console_worker.failures.log_summaries import DeadLetterLogSummary, LogAccess, LogCoverage, LogSummaries
from ottla.records.record import Record
from ottla.retries.core.dead_letter_records import (
    CHECKPOINT,
    DeadLetterVerdict,
    FailureReason,
    RecordOrigin,
    dead_letter_headers,
    decision_headers,
)

HEADERS = tuple(dead_letter_headers((), RecordOrigin("orders", 0, 0, 0, "billing"), FailureReason("KeyError")))


class CountedLog:
    """A dead-letter topic that counts the records that are read, with the summaries of one worker."""

    def __init__(self, end: int) -> None:
        self.topic = LogTopic("billing.dead-letters", "first", (1,))
        self.end = end
        self.records_read = 0
        self.headers: dict[int, Any] = {}
        self._summaries = LogSummaries(DeadLetterLogSummary)

    async def offsets(self, queries: Mapping[tuple[str, int], OffsetSpec]) -> dict[tuple[str, int], OffsetAndTime]:
        return {where: OffsetAndTime(self.end * (spec is OffsetSpec.LATEST), -1) for where, spec in queries.items()}

    async def read(self, topic: str, partition: int, offset: int, max_bytes: int = 0) -> list[Record]:
        offsets = range(offset, min(offset + 3, self.end))
        found = [Record(each, 0, None, b"", self.headers.get(each, HEADERS)) for each in offsets]
        self.records_read += len(found)
        return found

    def view(self) -> tuple[list[int], LogCoverage]:
        access = LogAccess(cast("Any", self), cast("Any", self))
        found, coverage = asyncio.run(self._summaries.read_new_records(access, [self.topic]))
        return [entry.number for each in found.values() for entry in each.index.entries()], coverage


@pytest.fixture(autouse=True)
def _unhurried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_summaries, "READ_S", 1000)


def test_only_new_records_are_read_until_the_topic_is_recreated() -> None:
    log = CountedLog(10)
    log.view()
    log.end = 12
    assert log.view() == (list(range(12)), LogCoverage(logs=1))
    assert log.records_read == 12
    log.topic, log.end = log.topic._replace(topic_id="second"), 2
    assert log.view()[0] == [0, 1]


def test_a_long_topic_shows_its_newest_records_and_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_summaries, "LOG_RECORDS_MAX", 10)
    log = CountedLog(9)
    log.view()
    log.end = 100
    assert log.view() == (list(range(92, 100)), LogCoverage(skipped=92, logs=1))


def test_a_long_topic_also_shows_the_older_dead_letters_that_are_open(monkeypatch):
    monkeypatch.setattr(log_summaries, "LOG_RECORDS_MAX", 10)
    log = CountedLog(100)
    log.headers[98] = (*decision_headers(DeadLetterVerdict.DISCARDED, [97]), (CHECKPOINT, b"98,5-7"))
    assert log.view()[0] == [5, 6, *range(92, 98), 99]


def test_a_request_without_time_reads_one_batch_and_says_what_is_unread(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_summaries, "READ_S", 0)
    assert CountedLog(10).view() == ([0, 1, 2], LogCoverage(unread=7, logs=1))


def test_a_partition_without_a_leader_is_named() -> None:
    log = CountedLog(10)
    log.topic = log.topic._replace(leaders=(-1,))
    assert log.view() == ([], LogCoverage(problems=["billing.dead-letters-0 has no leader"], logs=1))
