"""Whoever reads up to the end gets the records behind an open transaction, or an error."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest

import ottla
from ottla.cli.reading import Filter, Reading
from ottla.client import open_transactions
from ottla.client.open_transactions import GRACE_S, LONGEST_TIMEOUT_S
from ottla.cluster.console.worker_protocol import WorkerSettings
from ottla.cluster.security.caller import THIS_BROKER
from ottla.cluster.services.producer_transaction import ProducerTransaction
from ottla.console_worker.messages.record_viewer import RecordViewer
from ottla.console_worker.messages.requests import MessageDownloadRequest
from ottla.console_worker.messages.search_operations import MessageSearchOperations
from ottla.simulator.cluster import SimCluster
from tests.simulation.sdk_transactions import clients as sdk
from tests.simulation.sdk_transactions.clients import SOURCE, Clients

pytestmark = pytest.mark.virtual_time

TIMEOUT_S = 25


async def until_end(clients: Clients, **settings: Any) -> list[Any]:
    async with ottla.Consumer(clients.addresses, **settings) as consumer:
        if consumer.in_group:
            await consumer.subscribe(SOURCE.topic)
        else:
            consumer.assign([SOURCE])
        return [record.value async for record in consumer.until_end()]


async def until_end_in_a_group(clients: Clients) -> list[Any]:
    return await until_end(clients, group_id="g")


async def command(clients: Clients, start: Any = "earliest", max_messages: int | None = None) -> list[Any]:
    shown: list[ottla.ConsumerRecord] = []
    reading = Reading(SOURCE.topic, "", (), start, Filter(), max_messages, True, "read_committed")
    await reading.show_records(",".join(clients.addresses), shown.extend)
    return [record.value for record in shown]


async def download(clients: Clients, **fields: Any) -> list[Any]:
    operations = MessageSearchOperations(clients.addresses, RecordViewer(WorkerSettings()), WorkerSettings())
    file = await operations.download_messages(THIS_BROKER, MessageDownloadRequest(topic=SOURCE.topic, **fields))
    lines = b"".join([chunk async for chunk in file.chunks]).splitlines()
    return [json.loads(line)["value"].encode() for line in lines]


type Reader = Callable[[Clients], Awaitable[list[Any]]]
every_reader = pytest.mark.parametrize("read", [until_end, until_end_in_a_group, command, download])


@asynccontextmanager
async def behind_a_transaction(*, hangs: bool = False) -> AsyncIterator[tuple[Clients, ottla.Transaction]]:
    async with sdk.running(SimCluster(1, 1)) as clients:
        plain = await clients.producer(None)
        await plain.send_and_wait(SOURCE.topic, b"before")
        producer = await clients.producer(transaction_timeout_ms=TIMEOUT_S * 1000)
        transaction = await producer.transaction().__aenter__()
        with pytest.MonkeyPatch.context() as patch:
            if hangs:
                patch.setattr(ProducerTransaction, "needs_verification", lambda *_: False)
                patch.setattr(ProducerTransaction, "check", lambda *_: None)
            await (await transaction.send(SOURCE.topic, b"open"))
        await plain.send_and_wait(SOURCE.topic, b"behind")
        yield clients, transaction


@every_reader
async def test_a_reader_waits_for_the_timeout_and_says_so(
    read: Reader, caplog: pytest.LogCaptureFixture, capsys: pytest.CaptureFixture[str]
) -> None:
    async with behind_a_transaction() as (clients, _):
        assert await read(clients) == [b"before", b"behind"]
    said = capsys.readouterr().err if read is command else caplog.text
    assert said.count("waiting for the open transaction at offset 1 of source-0") == 1


@every_reader
async def test_a_later_transaction_does_not_prolong_the_wait(read: Reader) -> None:
    async with behind_a_transaction() as (clients, transaction):

        async def commit_after_another_has_begun() -> None:
            await asyncio.sleep(5)
            later = await (await clients.producer("later")).transaction().__aenter__()
            await (await later.send(SOURCE.topic, b"later"))
            await transaction.__aexit__(None, None, None)

        async with asyncio.timeout(7):
            values, _ = await asyncio.gather(read(clients), commit_after_another_has_begun())
        assert values == [b"before", b"open", b"behind"]


@every_reader
async def test_a_reader_fails_at_a_transaction_that_hangs(read: Reader) -> None:
    async with behind_a_transaction(hangs=True) as (clients, _), asyncio.timeout(2 * GRACE_S):
        with pytest.raises(ottla.OpenTransactionError, match="offset 1 of source-0 does not end"):
            await read(clients)


@pytest.mark.level("ci")
async def test_without_the_right_to_ask_the_wait_ends_at_the_longest_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    async def denied(_: object) -> None:
        raise ottla.ClientError("denied")

    monkeypatch.setattr(open_transactions, "hanging_transactions", denied)
    monkeypatch.setattr(sdk, "LIMIT_S", 2 * LONGEST_TIMEOUT_S)
    async with behind_a_transaction(hangs=True) as (clients, _):
        now_s = asyncio.get_running_loop().time
        began_s = now_s()
        with pytest.raises(ottla.OpenTransactionError):
            await download(clients)
        assert LONGEST_TIMEOUT_S < now_s() - began_s < LONGEST_TIMEOUT_S + 3 * GRACE_S


async def test_nobody_waits_for_records_that_are_not_asked_for() -> None:
    async with behind_a_transaction() as (clients, _), asyncio.timeout(3):
        assert await command(clients, max_messages=1) == await download(clients, to_offset=0) == [b"before"]
        assert await until_end(clients, isolation_level="read_uncommitted") == [b"before", b"open", b"behind"]


@pytest.mark.parametrize("start", [-1, 2])
async def test_the_command_finds_a_start_behind_the_transaction(start: int) -> None:
    async with behind_a_transaction() as (clients, _):
        assert await command(clients, start) == [b"behind"]


@every_reader
async def test_a_reader_fails_if_its_topic_is_replaced(read: Reader) -> None:
    async with behind_a_transaction() as (clients, _):

        async def replace() -> None:
            await asyncio.sleep(5)
            await clients.admin.delete_topic(SOURCE.topic)
            await clients.admin.create_topic(SOURCE.topic, partitions=1)
            await clients.fill_source(b"a", b"b")

        outcomes = await asyncio.gather(read(clients), replace(), return_exceptions=True)
        assert isinstance(outcomes[0], ottla.ClientError)
        assert outcomes[1] is None
        assert "source" in str(outcomes[0])
