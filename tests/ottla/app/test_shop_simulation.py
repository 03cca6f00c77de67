"""From an outbox through a topic to an inbox: each order is charged once, and in the order of its customer."""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Iterator
from functools import partial

import msgspec
import pytest

from ottla.app.app import App
from ottla.app.handlers.errors import DeadLetter
from ottla.app.handlers.message import Message
from ottla.client.records import OffsetAndMetadata, TopicPartition
from ottla.records.key_partition import partition_for_key
from ottla.retries import log_cleaner
from ottla.retries.core.policy import AfterExhaustion, Exponential, Retry
from tests.ottla.app.harness import Process
from tests.ottla.app.shop_database import Order, ShopDatabase
from tests.ottla.app.workers import Workers
from tests.support.app_history import play_and_check
from tests.support.seeds import seeds

PARTITIONS, ORDERS = 2, 25
CUSTOMERS = ("ann", "bob", "eve", "otto")
BATCH = 5
LIMIT_S = 300.0
HISTORIES, PARTS = 600, 60


class NewOrder(msgspec.Struct):
    """A bad release's schema: no order has a voucher."""

    customer: str
    number: int
    voucher: str


class ShopHistory(Workers):
    """A shop writes orders, and several processes charge them, while everything breaks."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.database = ShopDatabase(self.rng)
        self.after = self.rng.choice(tuple(AfterExhaustion))
        self.retry = Retry(attempts=6, backoff=Exponential("100ms", "2s"), after_exhaustion=self.after)
        self.wrong = {self.rng.randint(1, ORDERS) for _ in range(self.rng.randint(0, 2))}
        """Ids of orders that cannot be charged until they are redriven."""
        self.shaky = {self.rng.randint(1, ORDERS) for _ in range(5)}
        """Ids of orders whose handler fails after its commit, in the first attempt."""
        self.is_bad_release = False
        self.outages = 0
        self.shop = Process(self.harness)
        self._tasks: list[asyncio.Task[None]] = []

    def listen(self, app: App, process: Process) -> None:
        expected = NewOrder if self.is_bad_release else Order

        @app.listen("orders", retry=self.retry, concurrency=self.rng.choice((1, 4)))
        async def charge(order: expected, message: Message) -> None:
            await self._charge(process, order, message)

    async def _charge(self, process: Process, order: Order, message: Message) -> None:
        await asyncio.sleep(self.rng.random() * 0.05)
        await process.alive()
        order_id = 1 + self.database.orders.index(order)
        if order_id in self.wrong and (message.partition, message.offset) not in self.fixed:
            raise DeadLetter("it costs nothing")
        async with self.database.transaction(process) as transaction:
            if await transaction.first_time(message.id):
                transaction.add(partial(self.database.payments.append, order))
        if order_id in self.shaky and message.attempt == 1:
            raise ConnectionError("the mail server is down")

    async def play(self) -> None:
        """Inject faults for a while, then run without faults until all work is done."""
        self.harness.partition("orders", PARTITIONS - 1)
        self._open_shop()
        await self.begin()
        for _ in range(self.rng.randint(0, 10)):
            await asyncio.sleep(self.rng.random() * 3)
            await self._break()
        await self._calm()
        await self.end()

    def _open_shop(self) -> None:
        """Replace the process that places orders and sends the outbox."""
        self.shop.kill()
        self.shop = Process(self.harness)
        loop = asyncio.get_running_loop()
        self._tasks += [loop.create_task(self._sell(self.shop)), loop.create_task(self._relay(self.shop))]

    async def _sell(self, shop: Process) -> None:
        while len(self.database.orders) < ORDERS:
            await asyncio.sleep(self.rng.random() * 0.5)
            try:
                async with self.database.transaction(shop) as transaction:
                    transaction.add(partial(self.database.place, self.rng.choice(CUSTOMERS)))
            except ConnectionError:
                continue

    async def _relay(self, shop: Process) -> None:
        """Simulate `ottla.database.relay`, which sends rows again if it did not learn that they are deleted."""
        database = self.database
        while True:
            try:
                async with database.transaction(shop):
                    rows = database.outbox[:BATCH]
                if not rows:
                    await asyncio.sleep(0.2)
                    continue
                sent = [
                    await shop.send("orders", partition_for_key(each.record.key or b"", PARTITIONS), each.record)
                    for each in rows
                ]
                for each in sent:
                    await each
                # A crash seldom hits this moment.
                if self.rng.random() < 0.05:
                    raise ConnectionError("the connection broke before the rows were deleted")
                async with database.transaction(shop) as transaction:
                    transaction.add(partial(database.delete, rows))
            except ConnectionError:
                await asyncio.sleep(self.rng.random())

    async def _break(self) -> None:
        kind = self.rng.random()
        if kind < 0.25:
            self.outages += 1
            self.database.crash(self.rng.choice((0, 1, 30)) * self.rng.random())
        elif kind < 0.35:
            self._open_shop()
        elif kind < 0.5:
            await self._deploy(bad=not self.is_bad_release)
        else:
            await self.harm()

    async def _deploy(self, *, bad: bool) -> None:
        """Replace the processes one after the other."""
        self.is_bad_release = bad
        self.outages += bad
        for process, app in [each for each in self.processes if not each[0].dead]:
            await self.begin()
            if not process.dead:
                self.processes.remove((process, app))
                await self.stop(process, app)

    async def _calm(self) -> None:
        loop = asyncio.get_running_loop()
        ends_s = loop.time() + LIMIT_S
        await self._deploy(bad=False)
        while not self._is_done():
            assert loop.time() < ends_s, f"missing: {set(self.database.orders) - set(self.database.payments)}"
            if all(process.dead for process, _ in self.processes):
                await self.begin()
            await asyncio.sleep(5)
            await self.redrive(killed=False)
        for process, app in self.processes:
            if not process.dead:
                await self.stop(process, app)

    def _is_done(self) -> bool:
        """Whether everything was charged, and no record is left that might be charged again."""
        database = self.database
        if len(database.orders) < ORDERS or database.outbox or not set(database.orders) <= set(database.payments):
            return False
        committed = self.harness.committed
        return all(
            committed.get(TopicPartition("orders", number), OffsetAndMetadata(0)).offset == log.end
            for number, log in enumerate(self.harness.topics["orders"])
        )

    def check(self) -> None:
        """Each order has one payment, and those of a customer are in order, except for dead letters that later orders
        did not wait for.
        """
        database = self.database
        assert sorted(map(repr, database.payments)) == sorted(map(repr, database.orders)), "not one payment for each"
        given_up = self._given_up()
        numbers = defaultdict[str, list[int]](list)
        for each in database.payments:
            if self.after is not AfterExhaustion.SKIP or each not in given_up:
                numbers[each.customer].append(each.number)
        assert all(found == sorted(found) for found in numbers.values()), f"not in order: {dict(numbers)}"
        # An order that fails in two outages is given up if others succeeded in between
        # (docs/design/messaging.md#a-bad-record-or-an-outage). The failure of the mail server can be the first one
        # (seed 1859).
        if self.outages < 2:
            failing = self.wrong | self.shaky if self.outages else self.wrong
            wrong = {database.orders[each - 1] for each in failing}
            behind = {each.customer for each in wrong} if self.after is not AfterExhaustion.SKIP else set()
            assert all(each in wrong or each.customer in behind for each in given_up), f"given up: {given_up - wrong}"

    def _given_up(self) -> set[Order]:
        return {
            msgspec.json.decode(record.value, type=Order)
            for log in self.harness.topics.get("billing.dead-letters", ())
            for record in log.records
            if record.value
        }


@pytest.fixture(autouse=True)
def _cleans_often(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(log_cleaner, "CLEAN_MIN", 20)
    logging.getLogger("ottla").setLevel(logging.CRITICAL + 1)
    yield
    logging.getLogger("ottla").setLevel(logging.NOTSET)


@pytest.mark.level("ci")
@pytest.mark.parametrize("part", range(PARTS))
def test_each_order_is_charged_once_and_in_order(part: int) -> None:
    for seed in seeds(HISTORIES)[part::PARTS]:
        play_and_check(ShopHistory(seed), seed)
