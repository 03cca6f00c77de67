"""The outbox sends committed records at least once and in order per key, whichever process dies."""

import asyncio
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import msgspec
import pytest
from sqlalchemy import Engine, create_engine, delete, inspect, select, update
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

from ottla.client.producer import Producer
from ottla.client.records import ConsumerRecord
from ottla.database import Database, Outbox, lease, relay, waiting
from ottla.database.errors import DatabaseError
from ottla.database.tables import outbox as table
from ottla.payloads.errors import PayloadError
from ottla.retries.core.message_id import OUTBOX_ID
from ottla.test_cluster.cluster import Cluster
from tests.ottla.database.postgres import Postgres
from tests.support.outbox import add, drain
from tests.support.timeouts import LIMIT_S
from tests.support.tracked import ROOT


@pytest.fixture
def outbox(database: Database, ottla_cluster: Cluster) -> Outbox:
    """An outbox for the test's database and cluster."""
    return Outbox(database, ottla_cluster.grpc)


def numbers_by_key(records: Sequence[ConsumerRecord]) -> dict[bytes | None, list[int]]:
    """Return each key's numbers in order of first arrival. Checks that different records have different ids."""
    found: defaultdict[bytes | None, list[int]] = defaultdict(list)
    ids: dict[bytes | None, int] = {}
    for each in records:
        number = msgspec.json.decode(each.value or b"")["number"]
        if ids.setdefault(dict(each.headers)[OUTBOX_ID], number) != number:
            raise AssertionError("two records have the same id")
        if number not in found[each.key]:
            found[each.key].append(number)
    return found


def in_order(count: int, keys: int = 5) -> dict[bytes | None, list[int]]:
    """The expected values."""
    return {f"key-{key}".encode(): list(range(key, count, keys)) for key in range(keys)}


def test_only_committed_records_are_sent(engine: Engine, outbox: Outbox, ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic()
    with Session(engine) as session:
        outbox.add(session, topic, "rolled back")
        session.flush()
        session.rollback()
        outbox.add(session, topic, "text", key="key", headers=[("name", b"value"), ("none", None)])
        session.commit()
    with engine.begin() as connection:
        outbox.add(connection, topic, b"\xff\x00", key=b"\xfe")
        outbox.add(connection, topic, None, key="gone")
    scoped = scoped_session(sessionmaker(engine))
    outbox.add(scoped, topic, "of a scoped session")
    scoped.commit()
    scoped.remove()
    with pytest.raises(PayloadError):
        outbox.add(session, topic, object())
    drain(outbox)
    text, data, tombstone, scoped_one = ottla_cluster.read(topic)
    assert scoped_one.value == b"of a scoped session"
    assert (text.key, text.value) == (b"key", b"text")
    assert text.headers[:2] == (("name", b"value"), ("none", None))
    assert (data.key, data.value) == (b"\xfe", b"\xff\x00")
    assert (tombstone.key, tombstone.value) == (b"gone", None)
    assert len({dict(each.headers)[OUTBOX_ID] for each in (text, data, tombstone)}) == 3


@pytest.mark.parametrize(
    ("topic", "headers", "reason"),
    [
        ("orders", [("kind", "gift")], "the value of the header kind: 'gift' is str, not bytes or None; use encode"),
        ("orders", {"kind": b"gift"}, "the header 'kind' is not a pair"),
        ("", [], "the topic '' has no name"),
    ],
    ids=["text", "mapping", "topic"],
)
def test_an_invalid_record_is_refused_when_it_is_added(
    engine: Engine, database: Database, topic: str, headers: Any, reason: str
) -> None:
    with engine.begin() as connection:
        with pytest.raises((TypeError, DatabaseError), match=reason):
            Outbox(database).add(connection, topic, "apple", headers=headers)
        assert not connection.execute(select(table)).all()


def test_asynchronous_sessions_and_connections(
    url: str, database: Database, outbox: Outbox, ottla_cluster: Cluster
) -> None:
    topic = ottla_cluster.topic()

    async def work() -> None:
        engine = create_async_engine(url.replace("sqlite:", "sqlite+aiosqlite:"))
        async with AsyncSession(engine) as session, session.begin():
            outbox.add(session, topic, "of a session")
        async with engine.begin() as connection:
            with pytest.raises(DatabaseError, match="run_sync"):
                outbox.add(connection, topic, "lost")
            await connection.run_sync(outbox.add, topic, "of a connection")
        await engine.dispose()

    asyncio.run(work())
    drain(outbox)
    assert [each.value for each in ottla_cluster.read(topic)] == [b"of a session", b"of a connection"]


@pytest.mark.level("nightly")
@pytest.mark.needs("postgresql")
def test_a_late_commit_is_not_passed_over(postgres: Postgres, ottla_cluster: Cluster) -> None:
    url = postgres.database()
    engine = create_engine(url)
    outbox = Outbox(Database(engine), ottla_cluster.grpc)
    topic = ottla_cluster.topic()
    Database.metadata.create_all(engine)
    with engine.connect() as slow:
        outbox.add(slow, topic, "first id")
        with engine.begin() as quick:
            outbox.add(quick, topic, "second id")
        drain(outbox)
        slow.commit()
    drain(outbox)
    engine.dispose()
    assert [each.value for each in ottla_cluster.read(topic)] == [b"second id", b"first id"]


def by_key(cluster: Cluster, topic: str) -> dict[bytes | None, bytes]:
    """Return the first character of each value, by key."""
    found = defaultdict(bytes)
    for record in cluster.read(topic):
        found[record.key] += record.value[:1]
    return found


@pytest.mark.parametrize("limit", [2000, 1_000_000])
def test_a_rejected_record_holds_back_its_key_and_nothing_else(engine, outbox, ottla_cluster, caplog, limit):
    topic = ottla_cluster.topic(configs={"cleanup.policy": "compact", "max.message.bytes": str(limit)})
    other = ottla_cluster.topic()
    with Session(engine) as session, session.begin():
        for key, value in (("a", "1"), (None, "no key"), ("b", "broken"), ("b", "2"), ("a", "2" * limit), ("a", "3")):
            outbox.add(session, topic, value, key=key)
        # More than the sender reads at once.
        for _ in range(waiting.ROWS_MAX):
            outbox.add(session, topic, "4", key="a")
        outbox.add(session, topic, "1", key="c")
        outbox.add(session, other, "1", key="a")
        session.execute(update(table).where(table.c.value == b"broken").values(headers="{"))
    # The second sender has not refused the rows itself.
    for _ in range(2):
        drain(outbox)
        assert (by_key(ottla_cluster, topic), by_key(ottla_cluster, other)) == ({b"a": b"1", b"c": b"1"}, {b"a": b"1"})
    assert "later records of its key wait for it; set its error to NULL" in caplog.text
    with engine.begin() as connection:
        assert waiting.oldest_row_age_s(connection, "default") is not None
        errors = dict(connection.execute(select(table.c.key, table.c.error).where(table.c.error.is_not(None))).all())
        assert "headers" in errors[b"b"]
        assert "max.message.bytes" in errors[b"a"]
        assert "only records with a key" in errors[None]
        connection.execute(update(table).where(table.c.error == errors[b"a"]).values(error=None, value=b"2"))
        connection.execute(delete(table).where(table.c.error == errors[b"b"]))
    drain(outbox)
    assert by_key(ottla_cluster, topic) == {b"a": b"123" + b"4" * waiting.ROWS_MAX, b"b": b"2", b"c": b"1"}


def test_a_running_sender_holds_a_key_until_its_row_is_deleted(engine, database, outbox, ottla_cluster):
    topic = ottla_cluster.topic(configs={"max.message.bytes": "2000"})

    async def sent_after(*records):
        with engine.begin() as connection:
            for key, value in records:
                outbox.add(connection, topic, value, key=key)
        await relay.Relay(database, None, "default").until_empty()
        return by_key(ottla_cluster, topic)

    async def work():
        async with asyncio.timeout(LIMIT_S), outbox.running():
            assert await sent_after(("a", "1" * 2000)) == {}
            assert await sent_after(("a", "2"), ("b", "1")) == {b"b": b"1"}
            with engine.begin() as connection:
                connection.execute(delete(table).where(table.c.error.is_not(None)))
            assert await sent_after(("a", "3")) == {b"a": b"23", b"b": b"1"}

    asyncio.run(work())


def test_a_batch_that_the_cluster_refuses_is_not_overtaken_by_the_next(engine, outbox, ottla_cluster):
    topic = ottla_cluster.topic(configs={"cleanup.policy": "compact", "max.message.bytes": "2000"})
    with engine.begin() as connection:
        outbox.add(connection, topic, "no key")
        for digit in "123456":
            outbox.add(connection, topic, digit * 600, key="a")
    drain(outbox)
    assert by_key(ottla_cluster, topic) == {b"a": b"123456"}


def test_the_rows_of_an_earlier_release_hold_nothing_and_keep_their_quotes(engine, outbox, ottla_cluster):
    topic = ottla_cluster.topic()
    with engine.begin() as connection:
        outbox.add(connection, topic, "1", key='"a"')
        connection.execute(update(table).values(error="a record of 2000000 bytes is larger than 1048588"))
        outbox.add(connection, topic, "2", key='"a"')
    drain(outbox)
    assert by_key(ottla_cluster, topic) == {b'"a"': b"2"}


def test_a_topic_that_is_missing_holds_up_no_other(
    engine: Engine, outbox: Outbox, ottla_cluster: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    topic, late = ottla_cluster.topic(), f"{ottla_cluster.name}-late"
    with Session(engine) as session, session.begin():
        outbox.add(session, late, "late")
        outbox.add(session, topic, "soon")

    async def work() -> None:
        async with outbox.running():
            await asyncio.to_thread(ottla_cluster.read, topic, 1, timeout=LIMIT_S)
            assert f"ottla topics create {late}" in caplog.text
            ottla_cluster.topic(late)
            await asyncio.to_thread(ottla_cluster.read, late, 1, timeout=LIMIT_S)

    asyncio.run(work())


def test_a_graceful_stop_sends_nothing_twice(
    engine: Engine, outbox: Outbox, ottla_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    # On a busy host, the records in flight can take longer than the second that a stop waits for them.
    monkeypatch.setattr(relay, "GRACE_S", LIMIT_S)
    monkeypatch.setattr(lease, "LASTS_S", 3 * LIMIT_S)
    topic = ottla_cluster.topic(partitions=2)
    add(engine, outbox, topic, range(3000))

    async def work() -> None:
        for count in (1, 600, 1200):
            async with outbox.running():
                await asyncio.to_thread(ottla_cluster.read, topic, count, timeout=LIMIT_S)

    asyncio.run(work())
    drain(outbox)
    records = ottla_cluster.read(topic)
    assert numbers_by_key(records) == in_order(3000)
    assert len(records) == 3000


def test_unacknowledged_records_stay_in_the_outbox(
    engine: Engine, outbox: Outbox, ottla_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    add(engine, outbox, ottla_cluster.topic(), range(10))

    async def work() -> None:
        sent = asyncio.Event()

        async def no_answer(*_: object, **__: object) -> None:
            sent.set()
            await asyncio.Event().wait()

        monkeypatch.setattr(Producer, "send_and_wait", no_answer)
        async with asyncio.timeout(LIMIT_S), outbox.running():
            await sent.wait()

    asyncio.run(work())
    with engine.begin() as connection:
        assert len(connection.execute(select(table)).all()) == 10


@contextmanager
def process(url: str, cluster: Cluster) -> Iterator[subprocess.Popen[bytes]]:
    """Run a process that sends the outbox, and kill it at the end."""
    words = [sys.executable, "-m", "tests.ottla.database.relay_process", url, cluster.grpc]
    with subprocess.Popen(words, cwd=ROOT) as made:
        try:
            yield made
        finally:
            made.kill()


@pytest.mark.level("nightly")
def test_another_relay_takes_over_from_a_killed_one(
    url: str, engine: Engine, outbox: Outbox, ottla_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lease, "LASTS_S", 4.0)
    monkeypatch.setattr(lease, "BEAT_S", 0.2)
    topic = ottla_cluster.topic(partitions=2)
    count = 5000
    add(engine, outbox, topic, range(count))
    with process(url, ottla_cluster) as first:
        ottla_cluster.read(topic, 1, timeout=LIMIT_S)
        first.kill()
    with engine.begin() as connection:
        assert connection.execute(select(table.c.id).limit(1)).first(), "killed too late"
    drain(outbox)
    assert numbers_by_key(ottla_cluster.read(topic)) == in_order(count)


@pytest.mark.level("nightly")
@pytest.mark.needs("postgresql")
def test_a_database_that_stops_is_waited_for(ottla_cluster: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    server = Postgres.found()
    server.start()
    url = server.database()
    topic = ottla_cluster.topic()

    async def work() -> None:
        database = Database(url)
        outbox = Outbox(database, ottla_cluster.grpc)
        engine = create_engine(url)
        async with outbox.running():
            await ottla_cluster.until(lambda: inspect(engine).has_table(table.name))
            add(engine, outbox, topic, range(10))
            server.stop()
            await ottla_cluster.until(lambda: "cannot be sent" in caplog.text, timeout=LIMIT_S)
            server.start()
            engine.dispose()
            add(engine, outbox, topic, range(10, 20))
            await ottla_cluster.until(
                lambda: numbers_by_key(ottla_cluster.read(topic)) == in_order(20), timeout=LIMIT_S
            )
        engine.dispose()
        await database.close()

    try:
        asyncio.run(work())
    finally:
        server.remove()


def test_a_leader_failure_loses_no_records(engine: Engine, outbox: Outbox, ottla_cluster: Cluster) -> None:
    topic = ottla_cluster.topic(partitions=2)
    add(engine, outbox, topic, range(2000))

    async def work() -> None:
        async with outbox.running():
            await asyncio.to_thread(ottla_cluster.read, topic, 1, timeout=LIMIT_S)
            async with ottla_cluster.kill_leader(topic):
                await asyncio.to_thread(ottla_cluster.read, topic, 2000, timeout=LIMIT_S)

    asyncio.run(work())
    assert numbers_by_key(ottla_cluster.read(topic)) == in_order(2000)


@pytest.mark.parametrize("is_refused", [False, True])
def test_a_replaced_sender_leaves_new_rows_alone(engine: Engine, outbox: Outbox, is_refused: bool) -> None:
    """SQLite gives the ids of deleted rows to new ones."""
    with engine.begin() as connection:
        outbox.add(connection, "orders", "same")
        (in_flight,) = waiting.next_rows(connection, "default", [])
        waiting.settle(connection, [in_flight], [])
        assert not waiting.next_rows(connection, "default", [])
        outbox.add(connection, "orders", "same")
        waiting.settle(connection, [] if is_refused else [in_flight], [(in_flight, "too large")] if is_refused else [])
        assert len(waiting.next_rows(connection, "default", [])) == 1
