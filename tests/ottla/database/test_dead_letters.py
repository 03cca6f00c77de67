"""The database copy matches the dead-letter topic, even after replays, and can be searched."""

import asyncio
from collections.abc import Coroutine, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from sqlalchemy import Engine, select

from ottla.client.admin import Admin
from ottla.client.producer import Producer
from ottla.database import Database, DeadLetterTable
from ottla.database.copier import Copier
from ottla.database.errors import DatabaseError
from ottla.database.tables import dead_letters as table
from ottla.retries import topic_names
from ottla.retries.core.dead_letter_index import DeadLetterStatus
from ottla.retries.core.dead_letter_records import (
    DeadLetterDecision,
    DeadLetterRecord,
    DeadLetterVerdict,
    FailureReason,
    RecordOrigin,
    dead_letter_headers,
    decision_headers,
)
from ottla.test_cluster.cluster import Cluster
from tests.ottla.database.postgres import Postgres
from tests.support.timeouts import LIMIT_S

NOON = datetime(2026, 5, 1, 12, tzinfo=UTC)
NOON_MS = int(NOON.timestamp() * 1000)
ORIGIN = RecordOrigin("orders", 3, 77, NOON_MS - 5000, "billing")
REASON = FailureReason("app.BankError", "the bank does not answer", "Traceback ...", 5)


def dead_letter(number: int, **changes: Any) -> DeadLetterRecord:
    """Return a dead letter with this number, and a time that many minutes after noon."""
    made = DeadLetterRecord(number, ORIGIN, REASON, b"anna", b'{"n": 1}', (("a", b"\xff"),), NOON_MS + number * 60_000)
    return made._replace(**changes)


def decision(number: int, verdict: DeadLetterVerdict, *about: int, value: bytes | None = None) -> DeadLetterDecision:
    """Return a decision about dead letters, with a key and a value if `value` is given."""
    return DeadLetterDecision(number, verdict, about, b"anna" if value else None, value, (), NOON_MS)


def run[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine with the test's time limit."""

    async def limited() -> T:
        async with asyncio.timeout(LIMIT_S):
            return await work

    return asyncio.run(limited())


@pytest.fixture
def dead_letters(database: Database) -> DeadLetterTable:
    """An empty dead-letter table."""
    return DeadLetterTable(database)


def test_a_dead_letter_is_read_back_unchanged(dead_letters: DeadLetterTable, engine: Engine) -> None:
    strange = dead_letter(1, key=None, value=b"\xff\x00", headers=(), died_ms=NOON_MS + 1)
    run(dead_letters.take("billing", 0, [dead_letter(0), strange], 2))
    assert [each.dead_letter for each in run(dead_letters.find())] == [dead_letter(0), strange]
    with engine.connect() as connection:
        row = connection.execute(select(table).order_by(table.c.id)).first()
        assert (row.value_text, row.key_text) == ('{"n": 1}', "anna")


def test_values_that_fit_no_column_do_not_stop_the_copy(dead_letters: DeadLetterTable) -> None:
    far = 2**63 - 1
    worst = DeadLetterRecord(
        0,
        RecordOrigin("\0" * 300, -(2**31), far, -far, "\0"),
        FailureReason("\0", "\ufffd", "\0", 10**30),
        b"\0",
        b"\0",
        (("\0", b"\0"),),
        far,
    )
    run(dead_letters.take("billing", 0, [worst, dead_letter(1, died_ms=-far)], 2))
    found = run(dead_letters.find())
    assert found[0].dead_letter.headers == worst.headers
    assert found[0].dead_letter.origin.offset == far
    assert found[1].dead_letter.died_ms == 0


def test_decisions_count_in_their_order_and_once(dead_letters: DeadLetterTable) -> None:
    entries: Sequence[DeadLetterRecord | DeadLetterDecision] = [
        *map(dead_letter, range(4)),
        decision(4, DeadLetterVerdict.REDRIVEN, 0, 1),
        decision(5, DeadLetterVerdict.DISCARDED, 2, 99),
        decision(6, DeadLetterVerdict.EDITED, 1, value=b"better"),
    ]
    told = [
        (DeadLetterStatus.REDRIVEN, b'{"n": 1}'),
        (DeadLetterStatus.WAITING, b"better"),
        (DeadLetterStatus.DISCARDED, b'{"n": 1}'),
        (DeadLetterStatus.WAITING, b'{"n": 1}'),
    ]

    def state() -> list[tuple[DeadLetterStatus, bytes | None]]:
        return [(each.status, each.dead_letter.value) for each in run(dead_letters.find(group="billing", status=None))]

    run(dead_letters.take("billing", 0, entries, 7))
    run(dead_letters.take("shipping", 0, entries[:4], 4))
    assert state() == told
    # Replay entries, like a copier that died without knowing its position.
    for start, end in ((0, 5), (3, 7)):
        run(dead_letters.take("billing", start, entries[start:end], end))
        assert state() == told
    assert run(dead_letters.position("billing")) == 7
    with pytest.raises(DatabaseError, match="up to 7"):
        run(dead_letters.take("billing", 8, [dead_letter(8)], 9))
    assert {each.status for each in run(dead_letters.find(group="shipping"))} == {DeadLetterStatus.WAITING}


def test_each_filter_finds_its_dead_letters(dead_letters: DeadLetterTable) -> None:
    others = [
        dead_letter(0),
        dead_letter(1, key=b"otto"),
        dead_letter(2, origin=ORIGIN._replace(topic="returns")),
        dead_letter(3, reason=REASON._replace(message="100% wrong")),
        dead_letter(4, reason=REASON._replace(exception="app.NoStockError")),
    ]
    run(dead_letters.take("billing", 0, [*others, decision(5, DeadLetterVerdict.DISCARDED, 0)], 6))
    run(dead_letters.take("shipping", 0, [dead_letter(0)], 1))

    def numbers(**wanted: Any) -> list[int]:
        return [each.dead_letter.number for each in run(dead_letters.find(**wanted))]

    assert numbers(group="shipping") == [0]
    assert numbers(key="otto") == numbers(key=b"otto") == [1]
    assert numbers(topic="returns") == [2]
    assert numbers(exception="100%") == [3]
    assert numbers(exception="nostock") == [4]
    assert numbers(status=DeadLetterStatus.DISCARDED) == [0]
    minute = timedelta(minutes=1)
    assert numbers(since=NOON + minute, until=NOON + 3 * minute) == [1, 2]
    assert numbers(group="billing", newest_first=True) == [4, 3, 2, 1]


@pytest.mark.parametrize("newest_first", [False, True])
def test_pages_follow_on_each_other(dead_letters: DeadLetterTable, newest_first: bool) -> None:
    run(dead_letters.take("billing", 0, [dead_letter(each) for each in range(10)], 10))
    found: list[int] = []
    after = None
    while page := run(dead_letters.find(after=after, limit=3, newest_first=newest_first)):
        found += [each.dead_letter.number for each in page]
        after = page[-1].id
    assert found == sorted(range(10), reverse=newest_first)


async def send_to_dead_letters(cluster: Cluster, group: str, count: int) -> None:
    """Send `count` dead letters, a hand-written record, and a decision to discard the first dead letter."""
    topic = topic_names.dead_letters(group)
    async with Producer(cluster.grpc) as producer:
        for number in range(count):
            headers = dead_letter_headers([], ORIGIN._replace(offset=number), REASON)
            await producer.send_and_wait(topic, b"%d" % number, headers=headers)
        await producer.send_and_wait(topic, b"by hand")
        about = decision_headers(DeadLetterVerdict.DISCARDED, [0])
        await producer.send_and_wait(topic, None, headers=about)


class Copying:
    """Copies a group's dead letters, and waits until the table shows them."""

    def __init__(self, database: Database, cluster: Cluster, group: str) -> None:
        self._copier = Copier(database, group, cluster.grpc)
        self._dead_letters = DeadLetterTable(database)
        self._group = group

    async def until(self, position: int) -> None:
        """Copy until the table has reached `position`, then stop."""
        task = asyncio.get_running_loop().create_task(self._copier.run())
        while await self._dead_letters.position(self._group) != position:
            assert not task.done()
            await asyncio.sleep(0.01)
        task.cancel()
        await asyncio.wait([task])


def offsets(dead_letters: DeadLetterTable, group: str) -> list[int]:
    """Return the original offsets of the group's dead letters."""
    return [each.dead_letter.origin.offset for each in run(dead_letters.find(group=group, status=None))]


def test_a_copier_goes_on_where_another_was(
    dead_letters: DeadLetterTable, database: Database, ottla_cluster: Cluster
) -> None:
    group = ottla_cluster.group()
    ottla_cluster.topic(topic_names.dead_letters(group))

    async def work() -> None:
        for end in (7, 14):
            await send_to_dead_letters(ottla_cluster, group, 5)
            await Copying(database, ottla_cluster, group).until(end)

    run(work())
    assert offsets(dead_letters, group) == [*range(5), *range(5)]
    assert [each.dead_letter.number for each in run(dead_letters.find(status=DeadLetterStatus.DISCARDED))] == [0]


@pytest.mark.parametrize("count", [3, 12])
def test_a_topic_that_was_recreated_is_copied_again(
    dead_letters: DeadLetterTable, database: Database, ottla_cluster: Cluster, count: int
) -> None:
    group = ottla_cluster.group()
    topic = ottla_cluster.topic(topic_names.dead_letters(group))

    async def work() -> None:
        await send_to_dead_letters(ottla_cluster, group, 8)
        await Copying(database, ottla_cluster, group).until(10)
        async with Admin(ottla_cluster.grpc) as admin:
            await admin.delete_topic(topic)
        ottla_cluster.topic(topic)
        await send_to_dead_letters(ottla_cluster, group, count)
        copying = [Copying(database, ottla_cluster, group) for _ in range(2)]
        await asyncio.gather(*(each.until(count + 2) for each in copying))

    run(work())
    assert offsets(dead_letters, group) == list(range(count))


@pytest.mark.level("nightly")
@pytest.mark.needs("postgresql")
def test_a_database_that_stops_misses_nothing(ottla_cluster: Cluster) -> None:
    server = Postgres.found()
    server.start()
    database = Database(server.database())
    dead_letters = DeadLetterTable(database)
    group = ottla_cluster.group()
    ottla_cluster.topic(topic_names.dead_letters(group))

    async def work() -> None:
        copying = Copying(database, ottla_cluster, group)
        await send_to_dead_letters(ottla_cluster, group, 5)
        await copying.until(7)
        copier = asyncio.get_running_loop().create_task(Copier(database, group, ottla_cluster.grpc).run())
        server.stop()
        await send_to_dead_letters(ottla_cluster, group, 5)
        server.start()
        await copying.until(14)
        copier.cancel()
        await asyncio.wait([copier])

    try:
        run(work())
        assert offsets(dead_letters, group) == [*range(5), *range(5)]
        run(database.close())
    finally:
        server.remove()
