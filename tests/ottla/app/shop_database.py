"""A model of a shop's database with an inbox and an outbox: transactions take effect as a whole, or not at all."""

import asyncio
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import NamedTuple

import msgspec

from ottla.retries.core.message_id import OUTBOX_ID
from ottla.retries.ports import NewRecord
from tests.ottla.app.harness import Process

DELAY_S = 0.02


class Order(msgspec.Struct, frozen=True):
    """number: the customer's first, second, third ... order."""

    customer: str
    number: int


class Row(NamedTuple):
    """A record in the outbox."""

    id: int
    record: NewRecord


class ShopDatabase:
    """The shop's tables, which only transactions change."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.orders: list[Order] = []
        self.payments: list[Order] = []
        self.outbox: list[Row] = []
        self.inbox: set[str] = set()
        self.locks: dict[str, Transaction] = {}
        """The transactions that have added a row to the inbox, and have not committed it yet."""
        self.crashes = 0
        self.back_s = 0.0

    def crash(self, away_s: float) -> None:
        """End all transactions, and accept new ones after some time."""
        self.crashes += 1
        self.back_s = asyncio.get_running_loop().time() + away_s

    @asynccontextmanager
    async def transaction(self, process: Process) -> AsyncIterator[Transaction]:
        """Commit at the end of the block. Raises ConnectionError; then the commit may have succeeded all the same."""
        made = Transaction(self, process)
        try:
            await made.ask()
            yield made
            await made.commit()
        finally:
            made.has_left_source = True

    def place(self, customer: str) -> None:
        """Add an order and its outbox record. Called when a transaction commits."""
        number = 1 + sum(each.customer == customer for each in self.orders)
        order = Order(customer, number)
        self.orders.append(order)
        row_id = len(self.orders)
        headers = ((OUTBOX_ID, b"%d" % row_id),)
        self.outbox.append(Row(row_id, NewRecord(customer.encode(), msgspec.json.encode(order), headers)))

    def delete(self, rows: list[Row]) -> None:
        """Delete outbox rows that were sent. Called when a transaction commits."""
        self.outbox = [each for each in self.outbox if each not in rows]


class Transaction:
    """A transaction of one process. It is rolled back when the process or the database crashes."""

    def __init__(self, database: ShopDatabase, process: Process) -> None:
        self._database = database
        self._process = process
        self._crashes = database.crashes
        self._commits = self.has_left_source = False
        self._changes: list[Callable[[], object]] = []

    def add(self, change: Callable[[], object]) -> None:
        """Register a change to apply on commit."""
        self._changes.append(change)

    async def ask(self) -> None:
        """Wait for the answer to a query."""
        await self._process.alive()
        await asyncio.sleep(self._database.rng.random() * DELAY_S)
        self._check()
        await self._process.alive()

    async def first_time(self, message_id: str) -> bool:
        database = self._database
        await self.ask()
        while (other := database.locks.get(message_id)) is not None and other._is_open:
            await self.ask()
        if message_id in database.inbox:
            return False
        database.locks[message_id] = self
        self.add(partial(database.inbox.add, message_id))
        return True

    async def commit(self) -> None:
        """Commit. The process may die while the request or the response is in flight."""
        await self._process.alive()
        self._commits = True
        await asyncio.sleep(self._database.rng.random() * DELAY_S)
        self._check()
        for change in self._changes:
            change()
        self.has_left_source = True
        await self.ask()

    @property
    def _is_open(self) -> bool:
        is_ours = self._commits or not self._process.dead
        return is_ours and not self.has_left_source and self._crashes == self._database.crashes

    def _check(self) -> None:
        now_s = asyncio.get_running_loop().time()
        if self._crashes != self._database.crashes or now_s < self._database.back_s:
            raise ConnectionError("the database is down")
