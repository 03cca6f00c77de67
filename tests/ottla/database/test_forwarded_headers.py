"""A new record does not inherit the outbox id of the record that caused it; a copy of a record keeps it."""

import asyncio
from pathlib import Path

from sqlalchemy import create_engine

import ottla
from ottla.database import Database, Inbox, Outbox
from ottla.retries.core.message_id import OUTBOX_ID
from ottla.testing import TestApp

TENANT = ("tenant", b"7")


def test_only_copies_keep_the_outbox_id(tmp_path: Path) -> None:
    url = f"sqlite:///{tmp_path}/shop.db"
    asyncio.run(Database(url).create_tables())
    engine, inbox, outbox, app = create_engine(url), Inbox("shop"), Outbox(Database(url)), ottla.App("shop")
    ids, shipped = list[bytes | None](), list[str]()

    @app.listen("orders", retry=ottla.Retry(in_memory=1), to="returned")
    async def split(lines: list[str], message: ottla.Message) -> str:
        ids.append(message.header(OUTBOX_ID))
        if len(ids) < 3:
            raise ConnectionError if len(ids) == 1 else ottla.DeadLetter
        for line in lines:
            await app.send("lines", line, headers=message.headers)
        with engine.begin() as connection:
            outbox.add(connection, "added", "", headers=message.headers)
        async with ottla.Producer() as producer:
            await producer.send_and_wait("produced", b"", headers=message.headers)
        return "done"

    @app.listen("lines")
    async def ship(line: str, message: ottla.Message) -> None:
        with engine.begin() as connection:
            if inbox.first_time(connection, message):
                shipped.append(line)

    with TestApp(app) as test:
        for topic in ("orders", "added", "produced"):
            test.topic(topic)
        with engine.begin() as connection:
            outbox.add(connection, "orders", ["apple", "pear", "plum"], headers=[TENANT])
        test.run(outbox.drain())
        test.settle()
        assert test.redrive() == 1
        test.settle()
        test.run(outbox.drain())
        headers = {topic: test.read(topic)[0].headers for topic in ("orders", "lines", "returned", "added", "produced")}
    engine.dispose()
    outbox_id = dict(headers["orders"])[OUTBOX_ID]
    assert ids == [outbox_id] * 3
    assert sorted(shipped) == ["apple", "pear", "plum"]
    assert (headers["lines"], headers["returned"], headers["produced"]) == ((TENANT,), (), headers["orders"])
    assert [name for name, _ in headers["added"]] == ["tenant", OUTBOX_ID]
    assert dict(headers["added"])[OUTBOX_ID] != outbox_id
