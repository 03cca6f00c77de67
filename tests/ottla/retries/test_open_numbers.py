"""Finding the open dead letters gives the result of reading the whole topic, at a cost that follows the open ones."""

import random

import pytest

from ottla.dead_letters.open_dead_letters import OpenDeadLetters
from ottla.retries import topic_names
from ottla.retries.core import open_numbers
from ottla.retries.core.dead_letter_index import DeadLetterIndex, DeadLetterStatus
from ottla.retries.core.dead_letter_records import (
    CHECKPOINT,
    DeadLetterVerdict,
    FailureReason,
    RecordOrigin,
    dead_letter_headers,
    decision_headers,
    read,
)
from ottla.retries.core.open_numbers import FIRST_PIECE, NumberRanges, OpenNumbers
from ottla.retries.ports import NewRecord
from ottla.testing.memory_cluster import MemoryCluster
from tests.support.seeds import seeds

pytestmark = pytest.mark.virtual_time

TOPIC = topic_names.dead_letters("g")
HEADERS = dead_letter_headers((), RecordOrigin("jobs", 0, 0, 0, "g"), FailureReason("KeyError"))


class Logs(MemoryCluster):
    """Counts the dead letters and decisions that are read."""

    records_read = 0

    async def read(self, topic, partition, offset, max_bytes=1 << 20):
        records = (await super().read(topic, partition, offset))[: max_bytes // 1000 + 1]
        self.records_read += len(records) * (topic == TOPIC)
        return records

    def reject(self, count):
        return [self.append(TOPIC, 0, NewRecord(b"key", b"job", HEADERS)) for _ in range(count)]

    def decide(self, about, checkpoint=None, verdict=DeadLetterVerdict.DISCARDED):
        extra = [] if checkpoint is None else [(CHECKPOINT, checkpoint.encode())]
        self.append(TOPIC, 0, NewRecord(None, None, [*decision_headers(verdict, about), *extra]))

    def tool(self):
        return OpenDeadLetters(self, "g")

    def everything(self):
        index = DeadLetterIndex()
        for record in self.topics[TOPIC][0].records:
            index.read(record.offset, read(*record))
        return list(index.entries())


@pytest.mark.parametrize("seed", seeds(20))
async def test_ranges_are_a_set(seed):
    rng, ranges, model = random.Random(seed), NumberRanges(), set()
    for _ in range(200):
        numbers, is_member = range(start := rng.randrange(40), start + rng.randrange(6)), rng.random() < 0.5
        ranges.set(numbers, is_member=is_member)
        model = model | set(numbers) if is_member else model - set(numbers)
        assert ([number for each in ranges for number in each], ranges.count) == (sorted(model), len(model))
        assert len(ranges) == sum(number - 1 not in model for number in model)
        assert {number for number in range(50) if number in ranges} == model


@pytest.mark.parametrize("seed", seeds(20))
async def test_tools_that_race_with_old_ones_and_with_a_retention_find_all_open_dead_letters(seed, monkeypatch):
    monkeypatch.setattr(open_numbers, "FIRST_PIECE", 3)
    monkeypatch.setattr(open_numbers, "CHECKPOINT_EVERY", 2)
    rng, logs = random.Random(seed), Logs()
    numbers, running, send = logs.reject(5), logs.tool(), logs.send

    async def send_after_another_tool(topic, partition, record):
        if topic == TOPIC and rng.random() < 0.2:
            logs.decide([rng.choice(numbers)], verdict=rng.choice(list(DeadLetterVerdict)))
        return await send(topic, partition, record)

    logs.send = send_after_another_tool
    for _ in range(60):
        tool, choice = rng.choice((running, logs.tool())), rng.random()
        if choice < 0.35:
            numbers += logs.reject(rng.randint(1, 8))
        elif choice < 0.8:
            await tool.discard(rng.sample(numbers[-15:], 4))
        elif choice < 0.9:
            await tool.edit(rng.choice(numbers), b"repaired", key=rng.randbytes(2))
        elif choice < 0.97:
            logs.decide(rng.sample(numbers, 2))
        elif len(numbers) > 10:
            del numbers[:4]
            await logs.delete_before(TOPIC, 0, numbers[0])
            running = logs.tool()
        everything = logs.everything()
        expected = [entry for entry in everything if entry.status is DeadLetterStatus.WAITING]
        assert await logs.tool().find() == await running.find() == expected
        entry = rng.choice(everything)
        assert (await logs.tool().dead_letter(entry.number))[0] == entry
    assert await logs.tool().find(status=None) == logs.everything()


@pytest.mark.parametrize("at_once", [1, 25_000])
async def test_an_old_open_dead_letter_is_found_without_the_history_after_it(at_once):
    logs = Logs()
    (oldest,), tool = logs.reject(1), logs.tool()
    for _ in range(1200 if at_once == 1 else 1):
        await tool.discard(logs.reject(at_once))
    (newest,), logs.records_read = logs.reject(1), 0
    assert [entry.number for entry in await logs.tool().find()] == [oldest, newest]
    assert logs.records_read < FIRST_PIECE + 50


@pytest.mark.parametrize("checkpoint", ["", "x", "99999", "-1", "2000,junk", "2000,1-2-3", "9" * 5000])
async def test_a_damaged_checkpoint_is_ignored(checkpoint):
    logs = Logs()
    logs.reject(2000)
    logs.decide([-5, 0, 10**30], checkpoint)
    assert len(await logs.tool().find()) == 1999


async def test_a_counter_keeps_only_the_newest_ranges():
    counted, dead_letter = OpenNumbers(0, 0), read(0, 0, None, None, HEADERS)
    for offset in range(0, 20, 2):
        counted.read(offset, dead_letter)
    counted.keep_only_count(3)
    assert (counted.numbers.count, counted.is_whole, counted.first) == (3, False, 14)
