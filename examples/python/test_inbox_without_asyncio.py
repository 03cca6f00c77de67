"""Uses the inbox and the outbox with a blocking session."""

import asyncio

from sqlalchemy import create_engine
from sqlalchemy.orm import Session

from ottla.client.records import ConsumerRecord
from ottla.database import Database, Inbox, Outbox


def test_without_asyncio(ottla_cluster, tmp_path):
    url = f"sqlite:///{tmp_path}/billing.db"
    topic = ottla_cluster.topic()
    database, engine = Database(url), create_engine(url)
    asyncio.run(database.create_tables())
    inbox, outbox = Inbox("billing"), Outbox(database, ottla_cluster.grpc)
    message = ConsumerRecord("orders", 0, 7, 0, b"ann", b"{}", ())
    for _ in range(2):
        with Session(engine) as session, session.begin():
            if inbox.first_time(session, message):
                outbox.add(session, topic, "paid", key="ann")
    asyncio.run(outbox.drain())
    assert len(ottla_cluster.read(topic)) == 1
