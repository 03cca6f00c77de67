"""Every way to read meets every event at every moment. The program gets each record that is due, or is told.

A program that an error has ended is started again, as Docker would do. Each record has its own key.
"""

import asyncio
import re
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import grpc.aio
import pytest

import ottla
from ottla.client.maintenance.group_reset import require_inactive
from ottla.common.backoff import Backoff
from ottla.simulator.cluster import until
from tests.simulation.brokers import TOPIC
from tests.simulation.interfaces import readers
from tests.simulation.interfaces.stage import PROGRAM, staged
from tests.support.seeds import seeds

OLD, HALF, NEW = 20, 10, 30
"""With more new records than old ones, an old offset is valid in a new topic."""
START = {(TOPIC, 0): 0, (TOPIC, 1): 0}


class Reader(NamedTuple):
    run: Callable
    position: str
    """Who keeps it between two runs: "group", "program" or "nobody"."""
    ends: bool = False
    """It reads what is there at its start. Its records are so large that it cannot fetch them all ahead."""


READERS = {
    "Pull": Reader(readers.pull, "group"),
    "Consume": Reader(readers.consume, "group"),
    "Read": Reader(readers.read, "program"),
    "subscribe": Reader(readers.subscribe, "group"),
    "assign": Reader(readers.assign, "group"),
    "sync": Reader(readers.blocking, "group"),
    "handlers": Reader(readers.handlers, "group"),
    "Table": Reader(readers.table, "nobody"),
    "consume": Reader(readers.command, "nobody"),
    "consume-group": Reader(partial(readers.command, group=readers.GROUP), "group"),
    "consume-exit": Reader(partial(readers.command, exits=True), "nobody", ends=True),
    "topics-copy": Reader(readers.copy, "nobody", ends=True),
}
MOMENTS = {
    "waiting": "the program has got all records, and waits for more",
    "paused": "it is halfway, and paused during the event",
    "stopped": "it stops halfway in an orderly way, and starts again after the event",
    "failed": "the same, but an exception ends it",
}


class Records:
    """What was written, and what has become of it."""

    def __init__(self, stage, producer):
        self._stage = stage
        self._producer = producer
        self.committed = set()
        """Includes those of an open transaction that is going to commit."""
        self.trimmed = set()
        self.deleted_with_topic = set()

    async def write(self, name, count, *, size=1, transaction=None):
        partitions = len((await self._stage.admin.topics([TOPIC], catch_up=True))[0].partitions)
        keys = [f"{name} {number}".encode() for number in range(count)]
        async with ottla.Producer(self._stage.bootstrap) as producer:
            send = (transaction or producer).send
            sent = [await send(TOPIC, bytes(size), key=key, partition=n % partitions) for n, key in enumerate(keys)]
            await asyncio.gather(*sent)
        if name != "aborted":
            self.committed.update(keys)

    @property
    def present(self):
        return self.committed - self.trimmed - self.deleted_with_topic

    def transaction(self):
        return self._producer.transaction()


# An event yields when a paused or stopped program may continue.


async def nothing(_stage, _records):
    yield


async def created_again(stage, records, partitions=2):
    records.deleted_with_topic |= records.committed
    await stage.admin.delete_topic(TOPIC)
    await stage.create_topic(partitions=partitions)
    await records.write("new", NEW)
    yield


def created_smaller(stage, records):
    return created_again(stage, records, partitions=1)


def created_larger(stage, records):
    return created_again(stage, records, partitions=3)


async def grown(stage, records):
    await stage.admin.create_partitions(TOPIC, 3, move_keys=True)
    await records.write("new", NEW)
    yield


async def trimmed(stage, records):
    await records.write("unread", NEW)
    records.trimmed |= records.committed
    for partition in range(2):
        await stage.admin.delete_records(TOPIC, partition)
    await records.write("new", NEW)
    yield


async def open_transaction(_, records):
    async with records.transaction() as transaction:
        await records.write("open", 2, transaction=transaction)
        await records.write("behind", NEW)
        yield
        await asyncio.sleep(10)


async def aborted_transaction(_, records):
    with pytest.raises(LookupError):  # noqa: PT012
        async with records.transaction() as transaction:
            await records.write("aborted", 2, transaction=transaction)
            await records.write("behind", NEW)
            raise LookupError
    yield


async def reset(stage, _):
    await Backoff(5).retry(partial(require_inactive, stage.admin, readers.GROUP), 120, lambda _: True)
    await stage.admin.alter_group_offsets(readers.GROUP, START)
    yield


GONE = "was deleted|created again|no topic|does not exist|has changed during the copy|has not accepted a commit"
EVENTS = {
    nothing: "",
    created_again: GONE,
    created_smaller: f"{GONE}|t-1 has no leader|there is no partition 1",
    created_larger: f"{GONE}|Keys have moved",
    grown: "Keys have moved|has changed during the copy",
    trimmed: "deleted|continues at offset|out of range|OUT_OF_RANGE",
    open_transaction: "open transaction|has changed during the copy",
    aborted_transaction: "open transaction|has changed during the copy",
    reset: "",
}
"""With all that a program may be told about each."""


def why_not(name, event, moment):
    """Return why a cell does not apply."""
    reader, is_running = READERS[name], moment in ("waiting", "paused")
    reasons = {
        "no event, and the program does not stop": event is nothing and is_running,
        "it does not wait for more records": reader.ends and moment == "waiting",
        "it has no offsets": event is reset and reader.position != "group",
        "offsets are reset only while the group's programs are stopped": event is reset and is_running,
        "the program has named its partitions": name == "assign" and event in (grown, created_larger) and is_running,
        "its next run is the same however the last one ended": (
            reader.position == "nobody" and moment == "failed" and event is not nothing
        ),
    }
    return next((reason for reason, holds in reasons.items() if holds), None)


def cells():
    for name in READERS:
        for event in EVENTS:
            for moment in MOMENTS:
                reason = why_not(name, event, moment)
                marks = [pytest.mark.skip(reason=reason)] if reason else []
                yield pytest.param(name, event, moment, id=f"{name}-{event.__name__}-{moment}", marks=marks)


class BugError(Exception):
    """The program's own."""


class Program:
    """What the runs of a reader have got, and what happens to it halfway."""

    def __init__(self, stage, records, reader, event, moment):
        self._stage, self._records, self._reader, self._event, self._moment = stage, records, reader, event, moment
        self.got = []
        self.cursor = ""
        self.limit = HALF if moment == "stopped" else None
        self.was_halfway = self.must_stop = False
        self._at_start = set()

    def note_halfway(self):
        if not self.was_halfway:
            self.was_halfway, self.must_stop = True, self._moment in ("stopped", "failed")
            if self._moment == "paused":
                asyncio.get_running_loop().pause(PROGRAM)
            elif self._moment == "failed":
                raise BugError("a bug")

    def note(self, key):
        if len(self.got) == HALF - 1:
            self.note_halfway()
        self.got.append(key)

    async def work(self, key):
        self.note(key)
        await asyncio.sleep(0.01)

    async def run(self):
        """Run the reader until it returns, or fails by its own bug."""
        while True:
            self._at_start = self._records.present
            if self._reader.position == "nobody":
                self.got.clear()
            try:
                await self._reader.run(self._stage, self)
                return
            except BugError:
                return
            except (ottla.OttlaError, grpc.aio.AioRpcError) as error:
                self._stage.tell(error)
                await asyncio.sleep(1)

    @property
    def _about_event(self):
        return {message for message in self._stage.told if re.search(EVENTS[self._event] or "^$", message)}

    @property
    def missing(self):
        """Trimmed records are due, too, unless the program was told, or has started anew without them."""
        records, due = self._records, self._at_start
        if not self._reader.ends:
            due = records.committed - records.deleted_with_topic
        if self._reader.position == "nobody":
            due = due - (records.trimmed - self._at_start)
        return due - set(self.got) - (records.trimmed if self._about_event else set())

    def check(self):
        others = [each for each in self._stage.told if each not in self._about_event]
        assert not [message for message in others if not re.search("a bug|copy is not whole", message)]
        assert not sorted(self.missing), self._stage.told
        assert not set(self.got) - self._records.committed
        if self._moment != "failed" and not self._about_event:
            assert not [key for key, count in Counter(self.got).items() if count > 1]


@pytest.mark.virtual_time
@pytest.mark.level("ci")
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize(("name", "event", "moment"), list(cells()))
async def test_a_program_gets_every_record_that_is_due_or_is_told(name, event, moment, seed, capsys):
    reader = READERS[name]
    async with (
        staged(seed, capsys) as stage,
        ottla.Producer(stage.bootstrap, transactional_id="other") as producer,
        asyncio.TaskGroup() as tasks,
    ):
        records = Records(stage, producer)
        await records.write("old", OLD, size=900_000 if reader.ends else 1)
        if event is trimmed:
            # A group that has never committed has no records that are due.
            await stage.admin.alter_group_offsets(readers.GROUP, START)
        program = Program(stage, records, reader, event, moment)
        running = stage.start(tasks, program.run())
        is_there = {"waiting": lambda: len(program.got) == OLD, "paused": lambda: program.was_halfway}
        await until(is_there.get(moment, running.done), 60, MOMENTS[moment])
        async for _ in event(stage, records):
            asyncio.get_running_loop().resume(PROGRAM)
            if running.done():
                program.limit, program.must_stop = None, False
                if event is reset:
                    program.got.clear()
                running = stage.start(tasks, program.run())
        for _ in range(120):
            await asyncio.sleep(1)
            if running.done() or not (reader.ends or program.missing):
                break
        # Time for records that must not come.
        await asyncio.sleep(2)
        program.check()
        if name == "consume":
            # It has not named its partitions, so it follows those of the topic.
            assert not [message for message in stage.told if "there is no partition" in message]
        running.cancel()
