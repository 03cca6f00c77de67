"""Sends the records in a database's outbox, and deletes them there once the cluster has them."""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress

from ottla.client.producer import Producer
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.common.backoff import Backoff
from ottla.common.concurrency import run_until_first_ends, wait_for_futures
from ottla.database import lease
from ottla.database.database import Database
from ottla.database.outage import OUTAGE_ERRORS, repeat_until_cancelled
from ottla.database.outbox_batch import ClosedTopics, OutboxBatch
from ottla.database.waiting import Waiting, find_last_holder, has_free_row, next_rows, oldest_row_age_s, settle
from ottla.retries import outbox_ages

BATCH_SIZE = 1024 * 1024
"""Large enough for all rows that are sent at once, with the batch's overhead."""
PAUSE_S, PAUSE_MAX_S = 0.005, 0.08
"""The delays between two reads of an empty outbox."""
GRACE_S = 1.0
"""How long to wait at the end for records in flight, which would otherwise be sent twice."""
MAX_WAIT_S = 30.0
REST_FACTOR = 4
"""After a search among refused and held rows, the database is left alone for this many times as long."""
TOPICS_MAX = 32
"""While rows of this many topics are in flight, no more are read."""
AGE_EVERY_S = 1.0


running: dict[Relay, asyncio.AbstractEventLoop] = {}
"""The relays of this process with their event loops. `ottla.testing` waits for them."""


class Relay:
    """Sends committed rows in the order of their ids, unless another relay of this outbox does so."""

    def __init__(self, database: Database, bootstrap: BootstrapOrConfig, name: str) -> None:
        self._database = database
        self._bootstrap = bootstrap
        self._name = name
        self._lease = lease.Lease(f"outbox {name}")
        self._last_holder = 0
        """No row with a higher id holds back a key; 0 if none does. Only the relay with the lease refuses rows."""

    async def run(self) -> None:
        """Send records until cancelled. Logs every error, and tries again."""
        running[self] = asyncio.get_running_loop()
        try:
            await run_until_first_ends(
                repeat_until_cancelled(f"the outbox in {self._database} cannot be sent", self._relay_with_lease),
                repeat_until_cancelled(f"the age of the outbox in {self._database} is unknown", self._measure_age),
            )
        finally:
            del running[self]
            outbox_ages.oldest_row_s.pop(self, None)

    async def _measure_age(self) -> None:
        await asyncio.sleep(AGE_EVERY_S)
        try:
            age_s = await self._database.run(oldest_row_age_s, self._name)
        except BaseException:
            # While the database is unavailable, the age is unknown.
            outbox_ages.oldest_row_s.pop(self, None)
            raise
        outbox_ages.oldest_row_s[self] = self._name, age_s or 0.0

    async def drain(self) -> None:
        """Send records until none wait. Raises SQLAlchemyError or OSError when the database is unavailable."""
        # A relay that is cancelled while it asks for the lease may get it, and the next one would have to wait.
        if await self._database.run(has_free_row, self._name):
            await run_until_first_ends(self.run(), self.until_empty())

    async def until_empty(self) -> None:
        """Wait until no record can be sent any more, whoever sends them. Refused rows stay, and those they hold."""
        loop = asyncio.get_running_loop()
        while True:
            began_s = loop.time()
            if not await self._database.run(has_free_row, self._name):
                return
            await asyncio.sleep(max(PAUSE_S, REST_FACTOR * (loop.time() - began_s)))

    async def _relay_with_lease(self) -> None:
        """Acquire the lease, and send records until it is lost."""
        loop = asyncio.get_running_loop()
        while True:
            requested_s = loop.time()
            if await self._database.run(self._lease.take, requested_s):
                break
            await asyncio.sleep(lease.BEAT_S)
        try:
            await run_until_first_ends(self._renew_lease(requested_s), self._send())
        finally:
            # Release it, so that other processes need not wait until it expires.
            with suppress(*OUTAGE_ERRORS):
                async with asyncio.timeout(GRACE_S):
                    await self._database.run(self._lease.release)

    async def _renew_lease(self, renewed_s: float) -> None:
        """Renew the lease.

        Returns when another process has it, and raises TimeoutError before another process could take it.

        Args:
            renewed_s: When the last successful request for it began.
        """
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(lease.BEAT_S)
            requested_s = loop.time()
            async with asyncio.timeout_at(renewed_s + lease.LASTS_S - 2 * GRACE_S):
                if not await self._database.run(self._lease.take, requested_s):
                    return
            renewed_s = requested_s

    async def _send(self) -> None:
        """Send waiting rows repeatedly. Each topic has its own task, so that it delays only its own rows."""
        producer = Producer(
            self._bootstrap,
            linger_ms=0,
            batch_size=BATCH_SIZE,
            max_block_s=MAX_WAIT_S,
            delivery_timeout_s=MAX_WAIT_S,
            keep_ottla_headers=True,
        )
        # `add` has done this.
        producer.is_traced = False
        await producer.start()
        sending: dict[str, asyncio.Task[None]] = {}
        try:
            await self._start_sends(producer, sending)
        except asyncio.CancelledError:
            if sending:
                await wait_for_futures(sending.values(), timeout_s=GRACE_S)
            raise
        finally:
            for task in sending.values():
                task.cancel()
            await asyncio.gather(*sending.values(), return_exceptions=True)
            await _abandon(producer)

    async def _start_sends(self, producer: Producer, sending: dict[str, asyncio.Task[None]]) -> None:
        """Start a task for the next rows of each topic that has none. Raises the errors of these tasks."""
        loop, closed, backoff = asyncio.get_running_loop(), ClosedTopics(), Backoff(PAUSE_S, PAUSE_MAX_S, growth=1.5)
        self._last_holder = await self._database.run(find_last_holder, self._name)
        while True:
            for topic in [topic for topic, task in sending.items() if task.done()]:
                sending.pop(topic).result()
            by_topic: defaultdict[str, list[Waiting]] = defaultdict(list)
            began_s = loop.time()
            if len(sending) < TOPICS_MAX:
                for row in await self._next_rows([*closed.names(), *sending]):
                    by_topic[row.topic].append(row)
            for topic, rows in by_topic.items():
                # No task group: it would cancel at once, but `_send` lets records in flight arrive first.
                sending[topic] = asyncio.create_task(self._send_rows(OutboxBatch(producer, closed), rows))  # noqa: TID251
            pause_s = backoff.after_round_s(was_in_vain=not by_topic)
            if self._last_holder:
                pause_s = max(pause_s, REST_FACTOR * (loop.time() - began_s))
            if sending:
                await wait_for_futures(sending.values(), timeout_s=pause_s, until_first=True)
            else:
                await asyncio.sleep(pause_s)

    async def _next_rows(self, skipped: Sequence[str]) -> Sequence[Waiting]:
        if known := self._last_holder:
            # Rows that are refused meanwhile raise it again.
            self._last_holder = 0
            found = await self._database.run(find_last_holder, self._name, known)
            self._last_holder = max(self._last_holder, found)
        return await self._database.run(next_rows, self._name, skipped, self._last_holder)

    async def _send_rows(self, batch: OutboxBatch, rows: Sequence[Waiting]) -> None:
        await batch.send(rows)
        await self._database.run(settle, batch.sent, batch.refused)
        self._last_holder = max([self._last_holder, *(row.id for row, _ in batch.refused if row.key is not None)])


async def _abandon(producer: Producer) -> None:
    """Stop the producer without waiting for undelivered records: they are still in the outbox."""
    producer.unreported.end()
    with suppress(*OUTAGE_ERRORS):
        async with asyncio.timeout(GRACE_S):
            await producer.stop()
