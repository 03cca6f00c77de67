"""Sends the records in a database's outbox, and deletes them there once the cluster has them."""

import asyncio
from contextlib import suppress

from ottla.client.producer import Producer
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.concurrency import run_until_first_ends
from ottla.database import lease
from ottla.database.database import Database
from ottla.database.outage import AWAY, repeat_until_cancelled
from ottla.database.outbox_batch import ClosedTopics, OutboxBatch
from ottla.database.waiting import is_empty, next_rows, settle

BATCH_SIZE = 1024 * 1024
"""Large enough for all rows that are sent at once, with the batch's overhead."""
PAUSE_S, PAUSE_MAX_S = 0.005, 0.08
"""The delays between two reads of an empty outbox."""
GRACE_S = 1.0
"""How long to wait at the end for records in flight, which would otherwise be sent twice."""
MAX_WAIT_S = 30.0


running: dict["Relay", asyncio.AbstractEventLoop] = {}
"""The relays of this process with their event loops. `ottla.testing` waits for them."""


class Relay:
    """Sends committed rows in the order of their ids, unless another relay of this database does so."""

    def __init__(self, database: Database, bootstrap: BootstrapOrConfig) -> None:
        self._database = database
        self._bootstrap = bootstrap
        self._lease = lease.Lease("outbox")

    async def run(self) -> None:
        """Send records until cancelled. Logs every error, and tries again."""
        running[self] = asyncio.get_running_loop()
        try:
            await repeat_until_cancelled(f"the outbox in {self._database} cannot be sent", self._relay_with_lease)
        finally:
            del running[self]

    async def drain(self) -> None:
        """Send records until none wait. Raises SQLAlchemyError or OSError when the database is unavailable."""
        await run_until_first_ends(self.run(), self.until_empty())

    async def until_empty(self) -> None:
        """Wait until no record waits, whoever sends them."""
        while True:
            if await self._database.run(is_empty):
                return
            await asyncio.sleep(PAUSE_S)

    async def _relay_with_lease(self) -> None:
        """Acquire the lease, and send records until it is lost."""
        loop = asyncio.get_running_loop()
        while True:
            asked_s = loop.time()
            if await self._database.run(self._lease.take, asked_s):
                break
            await asyncio.sleep(lease.BEAT_S)
        try:
            await run_until_first_ends(self._keep_lease(asked_s), self._send())
        finally:
            # Release it, so that other processes need not wait until it expires.
            with suppress(*AWAY):
                async with asyncio.timeout(GRACE_S):
                    await self._database.run(self._lease.release)

    async def _keep_lease(self, kept_s: float) -> None:
        """Renew the lease. Returns when another process has it, and raises TimeoutError before another process could
        take it.

        kept_s: when the last successful request for it began.
        """
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(lease.BEAT_S)
            asked_s = loop.time()
            async with asyncio.timeout_at(kept_s + lease.LASTS_S - 2 * GRACE_S):
                if not await self._database.run(self._lease.take, asked_s):
                    return
            kept_s = asked_s

    async def _send(self) -> None:
        """Send waiting rows repeatedly."""
        producer = Producer(
            self._bootstrap, linger_ms=0, batch_size=BATCH_SIZE, max_block_s=MAX_WAIT_S, delivery_timeout_s=MAX_WAIT_S
        )
        # `add` has done this.
        producer.is_traced = False
        await producer.start()
        loop = asyncio.get_running_loop()
        closed = ClosedTopics()
        pause_s = PAUSE_S
        try:
            while True:
                sending = loop.create_task(self._send_next(producer, closed))
                try:
                    found = await asyncio.shield(sending)
                except asyncio.CancelledError:
                    await asyncio.wait([sending], timeout=GRACE_S)
                    raise
                finally:
                    sending.cancel()
                pause_s = PAUSE_S if found else min(1.5 * pause_s, PAUSE_MAX_S)
                await asyncio.sleep(0 if found else pause_s)
        finally:
            await _abandon(producer)

    async def _send_next(self, producer: Producer, closed: ClosedTopics) -> bool:
        """Send the next rows. Returns whether there were any. Raises ClientError when the cluster is unavailable."""
        rows = await self._database.run(next_rows, closed.names())
        if not rows:
            return False
        shipment = OutboxBatch(producer, closed)
        await shipment.send(rows)
        await self._database.run(settle, shipment.sent, shipment.refused)
        if shipment.trouble is not None:
            raise shipment.trouble
        return True


async def _abandon(producer: Producer) -> None:
    """Stop the producer without waiting for undelivered records: they are still in the outbox."""
    producer.unreported.end()
    with suppress(*AWAY):
        async with asyncio.timeout(GRACE_S):
            await producer.stop()
