"""The tables of early releases keep their rows."""

import asyncio
import re
from datetime import UTC, datetime

import pytest
from sqlalchemy import create_engine, inspect, select

from ottla import Message
from ottla.database import Database, Inbox, tables
from ottla.migrations.sql_tables import OldTablesError

OLD_TABLES = """
CREATE TABLE ottla_inbox (group_id VARCHAR(255) NOT NULL, topic VARCHAR(255) NOT NULL, partition INTEGER NOT NULL,
    record_offset BIGINT NOT NULL, seen_at TIMESTAMP NOT NULL, PRIMARY KEY (group_id, topic, partition, record_offset));
CREATE INDEX ottla_inbox_by_age ON ottla_inbox (group_id, seen_at);
INSERT INTO ottla_inbox VALUES ('shop', 'orders', 1, 7, CURRENT_TIMESTAMP), ('shop', 'orders', 1, 8, CURRENT_TIMESTAMP);
CREATE TABLE ottla_outbox (id INTEGER PRIMARY KEY, topic VARCHAR(255) NOT NULL, key BYTEA, value BYTEA,
    headers TEXT NOT NULL, added_at TIMESTAMP NOT NULL, error TEXT);
CREATE INDEX ottla_outbox_waiting ON ottla_outbox (id) WHERE error IS NULL;
INSERT INTO ottla_outbox (id, topic, headers, added_at) VALUES (5, 'orders', '[]', CURRENT_TIMESTAMP)
"""
LATER_MS = round(datetime.now(UTC).timestamp() * 1000) + 86_400_000


def execute(engine, statements):
    with engine.begin() as connection:
        for statement in filter(str.strip, statements.split(";")):
            connection.exec_driver_sql(statement)


@pytest.fixture
def old(url):
    engine = create_engine(url)
    execute(engine, OLD_TABLES)
    yield engine
    engine.dispose()


def first_time(engine, offset, *, group="shop", timestamp_ms=1, headers=()):
    with engine.begin() as connection:
        return Inbox(group).first_time(connection, Message("orders", 1, offset, None, None, headers, timestamp_ms, 1))


def check_rows(engine):
    assert not first_time(engine, 7)
    assert not first_time(engine, 8, headers=(("ottla-outbox-id", b"a1"),))
    assert [first_time(engine, 9), first_time(engine, 9), first_time(engine, 7, group="mail")] == [True, False, True]
    assert first_time(engine, 7, timestamp_ms=LATER_MS), "a record of a topic that was created again"
    with engine.begin() as connection:
        (row,) = connection.execute(select(tables.outbox))
    assert (row.id, row.name, row.topic, row.deliver_at_ms) == (5, "default", "orders", None)
    for table in (tables.inbox, tables.outbox):
        found = [index["column_names"] for index in inspect(engine).get_indexes(table.name)]
        assert found == [list(index.columns.keys()) for index in table.indexes]


@pytest.mark.parametrize("had_delays", [False, True])
async def test_processes_that_start_together_convert_the_tables(old, had_delays):
    if had_delays:
        execute(old, "ALTER TABLE ottla_outbox ADD COLUMN deliver_at_ms BIGINT")
    await asyncio.gather(*(Database(old).prepare() for _ in range(4)))
    check_rows(old)


async def test_tables_that_are_left_to_migrations_get_the_statements(old):
    database = Database(old, create_tables=False)
    with pytest.raises(OldTablesError, match="earlier release") as of_database:
        await database.prepare()
    with pytest.raises(OldTablesError, match="earlier release") as of_inbox:
        first_time(old, 7)
    assert str(of_inbox.value) == str(of_database.value)
    execute(old, str(of_database.value).partition("\n")[2])
    await database.prepare()
    check_rows(old)


async def test_a_refused_conversion_changes_nothing_and_gives_the_statements(old):
    execute(old, "DROP INDEX ottla_outbox_waiting; CREATE TABLE ottla_outbox_waiting (id INTEGER)")
    with pytest.raises(OldTablesError, match=re.escape("ALTER TABLE ottla_outbox ADD COLUMN deliver_at_ms BIGINT;")):
        await Database(old).prepare()
    assert "record_offset" in {column["name"] for column in inspect(old).get_columns("ottla_inbox")}
