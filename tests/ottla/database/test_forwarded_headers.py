"""A new record inherits neither the outbox id nor a request's expiry from its cause; a copy keeps them."""

import asyncio
from contextlib import nullcontext
from pathlib import Path

import pytest
from sqlalchemy import create_engine

import ottla
import ottla.sync
from ottla.database import Database, Inbox, Outbox
from ottla.retries.core.expiry import EXPIRES_AT, expires_at_ms
from ottla.retries.core.forwarded_headers import REQUEST_EXPIRY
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
    assert (headers["lines"], headers["returned"], headers["produced"]) == ((TENANT,), (), (TENANT,))
    assert [name for name, _ in headers["added"]] == ["tenant", OUTBOX_ID]
    assert dict(headers["added"])[OUTBOX_ID] != outbox_id


@pytest.mark.parametrize("keeps", [False, True])
@pytest.mark.parametrize("transactional_id", [None, "relay"])
async def test_every_way_to_send_drops_them_unless_the_producer_is_a_relay(ottla_cluster, keeps, transactional_id):
    topic = ottla_cluster.topic()
    headers = ((OUTBOX_ID, b"a1"), TENANT, (EXPIRES_AT, b"5"), (REQUEST_EXPIRY, b"5"))
    settings = {"keep_ottla_headers": keeps, "transactional_id": transactional_id and f"{topic}-relay"}
    async with (
        ottla.Producer(ottla_cluster.grpc, **settings) as producer,
        producer.transaction() if transactional_id else nullcontext(producer) as sender,
    ):
        await sender.send(topic, b"", headers=headers)
    with (
        ottla.sync.Producer(ottla_cluster.grpc, **settings) as blocking,
        blocking.transaction() if transactional_id else nullcontext(blocking) as sender,
    ):
        sender.send(topic, b"", headers=headers)
    assert [record.headers for record in ottla_cluster.read(topic, 2)] == [headers if keeps else (TENANT,)] * 2


def test_only_an_expiry_that_the_program_has_set_passes_from_a_request():
    app, mails, expiries = ottla.App("shop"), [], []

    @app.listen("signups", reply=True, retry=ottla.Retry(in_memory=1, backoff=0))
    async def sign_up(name: str, message: ottla.Message) -> str:
        expiries.append(expires_at_ms(message.headers))
        if len(expiries) == 1:
            raise ConnectionError
        await app.send("mails", "forwarded", headers=message.headers, delay="2h")
        await app.send("mails", "with a ttl", headers=message.headers, ttl="1d")
        await app.send("mails", "replaced", headers=list((dict(message.headers) | {EXPIRES_AT: b"5"}).items()))
        return name

    @app.listen("mails")
    async def mail(text: str) -> None:
        mails.append(text)

    with TestApp(app) as test:
        assert test.run(app.request("signups", "ann", str, timeout="1h")) == "ann"
        test.settle("3h")
        counts = {each.value: [name for name, _ in each.headers].count(EXPIRES_AT) for each in test.read("mails")}
    assert expiries[0] == expiries[1] is not None
    assert mails == ["with a ttl", "forwarded"]
    assert counts == {b"forwarded": 0, b"with a ttl": 1, b"replaced": 1}
