"""Dead letters and retries can be read without the right to write."""

import asyncio
from contextlib import asynccontextmanager

import pytest

import ottla
from ottla.console_worker.failures.failure_logs import reading_logs
from ottla.dead_letters.pending_retries import pending_retries
from ottla.kraft.metadata.acls import Operation
from tests.cluster.security.authorization.secured import BOOTSTRAP, EVERYTHING, TOPIC, allow, secured_node

pytestmark = pytest.mark.virtual_time


@asynccontextmanager
async def only_read():
    """The group shop has a dead letter and a record that waits for a retry."""
    app = ottla.App("shop", bootstrap=BOOTSTRAP)

    @app.listen("orders", retry=ottla.Retry(attempts=100, non_retryable=LookupError))
    async def charge(order: bytes) -> None:
        raise LookupError if order == b"dead" else ValueError

    async with secured_node() as node:
        await node.add_acls(*EVERYTHING)
        async with app:
            for order in (b"dead", b"waiting"):
                await app.send("orders", order, key=order)
            await asyncio.sleep(20)
        await node.set_acls([allow(Operation.READ, TOPIC, "*")])
        yield node


async def test_dead_letters_need_the_right_to_write_only_for_a_change():
    async with only_read() as node, ottla.DeadLetters("shop", bootstrap=BOOTSTRAP) as letters:
        (entry,) = await letters.find()
        assert (await letters.dead_letter(entry.number))[1].value == b"dead"
        with pytest.raises(ottla.OttlaError, match="may not WRITE"):
            await letters.discard([entry])
        await node.add_acls(*EVERYTHING)
        assert await letters.discard([entry]) == 1


async def test_retries_are_listed():
    async with only_read(), pending_retries("shop", BOOTSTRAP) as retries:
        assert b"waiting" in [(await retries.record(retry)).value for retry in await retries.find()]


async def test_the_console_reads_dead_letters():
    async with only_read(), reading_logs(BOOTSTRAP) as access:
        assert b"dead" in [record.value for record in await access.logs.read("shop.dead-letters", 0, 0)]
