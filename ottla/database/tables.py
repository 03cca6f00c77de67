"""Ottla's tables in a user's database, with column types that migrations can name without importing Ottla."""

from sqlalchemy import (
    BigInteger,
    Column,
    Connection,
    DateTime,
    Index,
    Integer,
    LargeBinary,
    MetaData,
    String,
    Table,
    Text,
    UniqueConstraint,
)
from sqlalchemy.dialects import postgresql, sqlite

metadata = MetaData()

OUTBOX_NAME_MAX = 200

Number = BigInteger().with_variant(Integer, "sqlite")
"""SQLite generates ids only in columns of this type."""

inbox = Table(
    "ottla_inbox",
    metadata,
    Column("group_id", String(255), primary_key=True),
    Column("message_id", String(400), primary_key=True),
    Column("seen_at", DateTime(timezone=True), nullable=False),
    Index("ottla_inbox_by_age", "group_id", "seen_at"),
)
"""message_id: `ottla.Message.id`, which begins with the topic."""

outbox = Table(
    "ottla_outbox",
    metadata,
    Column("id", Number, primary_key=True, autoincrement=True),
    Column("name", String(OUTBOX_NAME_MAX), nullable=False, server_default="default"),
    Column("topic", String(255), nullable=False),
    Column("key", LargeBinary),
    Column("value", LargeBinary),
    Column("headers", Text, nullable=False),
    Column("added_at", DateTime(timezone=True), nullable=False),
    Column("deliver_at_ms", BigInteger),
    Column("error", Text),
)
"""name: that of the outbox. deliver_at_ms: when consumers get the record, in ms since the epoch, NULL for at once.

error: why the topic refused a record. Setting it to NULL sends the record again, and those of its key that wait.
"""

Index(
    "ottla_outbox_waiting",
    outbox.c.name,
    outbox.c.id,
    sqlite_where=outbox.c.error.is_(None),
    postgresql_where=outbox.c.error.is_(None),
)

leases = Table(
    "ottla_leases",
    metadata,
    Column("name", String(255), primary_key=True),
    Column("owner", String(32), nullable=False),
    Column("beat", BigInteger, nullable=False),
)

dead_letters = Table(
    "ottla_dead_letters",
    metadata,
    Column("id", Number, primary_key=True, autoincrement=True),
    Column("group_id", String(255), nullable=False),
    Column("number", BigInteger, nullable=False),
    Column("status", String(20), nullable=False),
    Column("died_at", DateTime(timezone=True), nullable=False),
    Column("exception", Text, nullable=False),
    Column("message", Text, nullable=False),
    Column("trace", Text, nullable=False),
    Column("attempts", Integer, nullable=False),
    Column("topic", Text, nullable=False),
    Column("partition", Integer, nullable=False),
    Column("record_offset", BigInteger, nullable=False),
    Column("timestamp_ms", BigInteger, nullable=False),
    Column("origin_group", Text, nullable=False),
    Column("key_text", Text),
    Column("value_text", Text),
    Column("key", LargeBinary),
    Column("value", LargeBinary),
    Column("headers", Text, nullable=False),
    UniqueConstraint("group_id", "number", name="ottla_dead_letters_number"),
)
"""number: the offset in the group's dead-letter topic. key_text, value_text: readable text, NULL if the data is not
text.
"""

copied = Table(
    "ottla_dead_letters_copied",
    metadata,
    Column("group_id", String(255), primary_key=True),
    Column("position", BigInteger, nullable=False),
)
"""position: the offset of the first record in the topic that is not copied yet."""


def add_new(connection: Connection, table: Table, **columns: object) -> bool:
    """Add a row if none has its key. Returns whether it was added; waits for concurrent transactions that add the same
    key.
    """
    kind = postgresql if connection.dialect.name == "postgresql" else sqlite
    added = kind.insert(table).values(**columns).on_conflict_do_nothing().returning(*table.primary_key.columns)
    return connection.execute(added).first() is not None
