"""The count of dead letters at its real thresholds, on a log that needs no disk."""

from types import SimpleNamespace

import pytest

from ottla.cluster.metrics import dead_letter_counts
from ottla.cluster.metrics.dead_letter_counts import BEHIND_MAX, ENOUGH, DeadLetterCount
from ottla.records.record import Record
from ottla.retries.core.dead_letter_records import (
    DeadLetterVerdict,
    FailureReason,
    RecordOrigin,
    dead_letter_headers,
    decision_headers,
)

pytestmark = pytest.mark.virtual_time

DEAD_LETTER = dead_letter_headers((), RecordOrigin("jobs", 0, 0, 0, "g"), FailureReason())


class Log:
    def __init__(self):
        self.log, self.headers, self.records_read = SimpleNamespace(local_start_offset=0), [], 0

    @property
    def high_watermark(self):
        return len(self.headers)

    def read_to_high_watermark(self, offset, _max_bytes):
        return SimpleNamespace(batches=b"%d" % offset, next_offset=min(offset + 500, self.high_watermark))

    def decode(self, batches, max_bytes):
        start = int(batches)
        found = [Record(at, 0, None, None, each) for at, each in enumerate(self.headers[start : start + 500], start)]
        self.records_read += len(found)
        return found


@pytest.fixture
def log(monkeypatch):
    async def call(function):
        return function()

    made = Log()
    monkeypatch.setattr(dead_letter_counts, "read_without_blocking", call)
    monkeypatch.setattr(dead_letter_counts, "decode_batches", made.decode)
    return made


async def counted(count, reads_max=10**9):
    while reads_max and await count.read_more():
        reads_max -= 1
    return count.waiting


@pytest.mark.level("ci")
async def test_a_flood_is_a_lower_bound_at_once_and_is_not_read_to_its_start(log):
    count = DeadLetterCount(log)
    log.headers += [DEAD_LETTER] * 20 * ENOUGH
    assert await counted(count, 3) == (1000, True)
    total, is_lower_bound = await counted(count)
    assert (total >= ENOUGH, is_lower_bound, log.records_read < 2 * ENOUGH) == (True, True, True)


async def test_a_history_without_checkpoints_is_unknown_until_it_is_read_and_never_counts_as_open(log):
    count = DeadLetterCount(log)
    log.headers += [DEAD_LETTER] * (BEHIND_MAX + 1)
    log.headers.append(decision_headers(DeadLetterVerdict.DISCARDED, range(1, BEHIND_MAX + 1)))
    seen = {count.waiting}
    while await count.read_more():
        seen.add(count.waiting)
    assert seen | {count.waiting} == {(None, False), (1, False)}
    log.log.local_start_offset = 1
    assert await counted(count) == (0, False)
