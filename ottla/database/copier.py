"""Keeps the database's copy of a dead-letter topic up to date."""

import logging
from collections.abc import Sequence

from ottla.client.consumer import FOREVER_S, Consumer
from ottla.client.records import ConsumerRecord
from ottla.client.security.client_config import BootstrapOrConfig
from ottla.database.database import Database
from ottla.database.dead_letters import DeadLetterTable
from ottla.database.outage import repeat_until_cancelled
from ottla.retries import topic_names
from ottla.retries.core.dead_letter_records import DeadLetterDecision, DeadLetterRecord, read

log = logging.getLogger("ottla")


class Copier:
    """Copies a group's dead letters, and the decisions about them, to a database. The topic remains the
    source of truth.
    """

    def __init__(self, database: Database, group: str, bootstrap: BootstrapOrConfig = None) -> None:
        self._database = database
        self._dead_letters = DeadLetterTable(database)
        self._group = group
        self._topic = topic_names.dead_letters(group)
        self._bootstrap = bootstrap

    async def run(self) -> None:
        """Copy until cancelled. Logs every error, and tries again."""
        what = f"the dead letters in {self._topic} cannot be copied to {self._database}"
        await repeat_until_cancelled(what, self._copy)

    async def _copy(self) -> None:
        position = await self._dead_letters.position(self._group)
        async with Consumer(self._bootstrap, resolve_claim_checks=False).with_placeholders() as consumer:
            consumer.assign([(self._topic, 0)], start=position)
            while True:
                records = await consumer.poll(FOREVER_S)
                if not records:
                    continue
                if records[0].offset < position:
                    log.warning("%s was recreated: the copy of its previous content is deleted", self._topic)
                    await self._dead_letters.forget(self._group, position)
                    position = 0
                end = records[-1].offset + 1
                await self._dead_letters.take(self._group, position, _entries(records), end)
                position = end


def _entries(records: Sequence[ConsumerRecord]) -> list[DeadLetterRecord | DeadLetterDecision]:
    """Parse the records, and leave out those that were written by hand."""
    entries = (read(record.offset, record.timestamp_ms, record.key, record.value, record.headers) for record in records)
    return [entry for entry in entries if entry is not None]
